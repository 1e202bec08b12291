"""Every recipe keeps each write that it accepts, and never refuses the newest holder."""

import itertools
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from recipes import Recipe
from servers import TIMEOUT_S

pytestmark = pytest.mark.parametrize("name", ["mysql", "mariadb", "sqlite", "mongodb", "s3"])

# The page states these two counts.
RACERS = 8
ROUNDS = 100
# Tokens are this large after a token floor, and no longer fit in 32 bits.
FLOOR = 2**40


def play(store: Recipe, key: int, order: tuple[int, ...]) -> None:
    """A token seals at its first turn, and adds itself to the balance at its second."""
    read: dict[int, int] = {}
    deposited = 0
    for turn, token in enumerate(order):
        earlier = order[:turn]
        is_stale = token < max(earlier, default=0)
        try:
            if token not in earlier:
                read[token] = store.seal(key, token)
            elif token in read:
                store.write(key, token, read[token] + token)
                deposited += token
            else:
                # A holder whose seal was refused has given up.
                continue
        except store.stale:
            assert is_stale, f"turn {turn} of {order} was refused"
        else:
            assert not is_stale, f"turn {turn} of {order} was accepted"
    assert store.balance(key) == deposited, order


def test_holders_that_pause_in_any_order_lose_no_update(store: Recipe) -> None:
    # As text, these tokens would sort the other way round.
    orders = set(itertools.permutations([9, 80, 700] * 2))
    for key, order in enumerate(sorted(orders)):
        store.create(key)
        play(store, key, order)


def test_racing_holders_lose_no_update(store: Recipe) -> None:
    store.create(1)
    start = threading.Barrier(RACERS, timeout=TIMEOUT_S)

    def deposit(token: int) -> bool:
        start.wait()
        try:
            balance = store.seal(1, token)
            store.write(1, token, balance + 1)
        except store.stale:
            return False
        return True

    deposited = 0
    with ThreadPoolExecutor(RACERS) as pool:
        for first in range(FLOOR, FLOOR + ROUNDS * RACERS, RACERS):
            tokens = list(range(first, first + RACERS))
            random.shuffle(tokens)
            accepted = list(itertools.compress(tokens, pool.map(deposit, tokens)))
            deposited += len(accepted)
            assert max(tokens) in accepted
            assert store.balance(1) == deposited
    assert deposited < ROUNDS * RACERS, "no holder was ever stale"


def test_a_holder_may_repeat_its_seal_and_its_writes(store: Recipe) -> None:
    store.create(1)
    store.seal(1, 33)
    store.seal(1, 33)
    for balance in [5, 5, 6]:
        store.write(1, 33, balance)
        assert store.balance(1) == balance


def test_the_highest_token_counts_seals_of_all_records(store: Recipe) -> None:
    assert store.highest_token() == 0
    for key, token in enumerate([9, FLOOR, 34]):
        store.create(key)
        store.seal(key, token)
    assert store.highest_token() == FLOOR
