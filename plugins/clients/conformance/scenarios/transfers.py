"""Workers in all languages move money among the same accounts."""

import asyncio
import itertools
import random

from progress import Progress
from scene import Scene, scenario, together
from stage import Driver

# A client that sorts these by UTF-16 or by a locale deadlocks with the others.
ACCOUNTS = [f"account/{letter}" for letter in "aZé\uff21\uff22\uff23💰💳💶🔒"]
OPENING_BALANCE = 1000
LARGEST_AMOUNT = 100
# They want twice as many locks as there are, so most of them wait.
WORKERS = 10
# Both outlast a failover on a busy machine, so no lock may be lost and no wait may end.
TTL_MS = 30_000
WAIT_MS = 60_000


class Ledger:
    """A fenced store without transactions: only the locks keep an update from being lost."""

    def __init__(self) -> None:
        self.balances = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
        self._last_tokens = dict.fromkeys(ACCOUNTS, 0)

    def read(self, account: str, token: int) -> int:
        self._seal(account, token)
        return self.balances[account]

    def write(self, account: str, token: int, balance: int) -> None:
        self._seal(account, token)
        self.balances[account] = balance

    def _seal(self, account: str, token: int) -> None:
        last = self._last_tokens[account]
        assert token >= last, f"the token {token} of {account} is stale after {last}"
        self._last_tokens[account] = token


async def transfer(client: Driver, id: str, ledger: Ledger, dice: random.Random) -> None:
    payer, payee = dice.sample(ACCOUNTS, 2)
    amount = dice.randint(1, LARGEST_AMOUNT)
    held = await client.ask("acquire", id, resources=[payer, payee], ttl_ms=TTL_MS, wait_ms=WAIT_MS)
    for account, change in ((payer, -amount), (payee, amount)):
        token = held["tokens"][account]
        balance = ledger.read(account, token)
        # The round trip lets other workers run between the read and the write.
        await client.ask("clock", f"{id} pauses")
        ledger.write(account, token, balance + change)
    await client.ask("release", id)


@scenario
@together
async def transfers_keep_the_sum_through_a_failover(s: Scene) -> None:
    async def work(number: int, language: str) -> None:
        dice = random.Random(number)
        while not progress.is_over:
            await transfer(clients[language], f"{language} {number}", ledger, dice)
            progress.count(language)

    transfers = 10_000 if s.is_full else 300
    nodes = await s.cluster(is_distant=False)
    clients = {language: await s.driver(*nodes, language=language) for language in s.commands}
    ledger = Ledger()
    progress = Progress(clients)
    languages = itertools.cycle(clients)
    async with asyncio.TaskGroup() as workers:
        for number in range(max(WORKERS, len(clients))):
            workers.create_task(work(number, next(languages)))
        await progress.until_more(transfers // 2)
        await s.kill_leader(nodes)
        await progress.until_more(transfers // 2)
        progress.is_over = True

    opening_sum = OPENING_BALANCE * len(ACCOUNTS)
    closing_sum = sum(ledger.balances.values())
    s.note = f"{progress.describe('transfers')}; the sum was {opening_sum} and is {closing_sum}"
    assert closing_sum == opening_sum
    assert (await s.node.call("/v1/stats"))["grants"] == 0
