"""A task runs only while its instance leads, and anybody can ask who that is."""

import asyncio

from proxy import BAD_GATEWAY, Call, hang_up, page, pass_on, problem
from scene import HOUR_MS, ROOMY_TTL_MS, Scene, scenario
from stage import Json, until

METADATA = {"zone": "Zürich 1"}
ELECTION_MARK = {"leasehold.election": "true"}
NOT_FOUND = page(404, "<h1>Not Found</h1>")
FROZEN = problem(403, "policy_denied")
# Backoff sends some dozens of requests during the outage, and a busy loop thousands.
MOST_TRIES_IN_AN_OUTAGE = 200


@scenario
async def a_leader_stops_in_an_outage_and_leads_again_after_it(s: Scene) -> None:
    def candidacies() -> int:
        return len({call.body["request_id"] for call in proxy.seen("acquire")})

    proxy = await s.proxy()
    time_out = 1.5
    client = await s.driver(proxy, TIMEOUT_MS=int(time_out * 1000))
    client.tell("lead", **s.ask())
    first = await client.hear(event="leading")
    earlier = candidacies()
    proxy.otherwise = hang_up
    await client.hear(event="stopped")
    await until("it stands again", lambda: candidacies() > earlier)
    # An ordinary call would give up in this time.
    await asyncio.sleep(time_out + 0.5)
    assert len(proxy.seen("acquire")) < MOST_TRIES_IN_AN_OUTAGE
    proxy.otherwise = pass_on
    assert (await client.hear(event="leading"))["token"] > first["token"]


@scenario
async def a_leader_stops_at_a_loss_and_stands_again(s: Scene) -> None:
    _, client = await s.begin()
    client.tell("lead", **s.ask(ttl_ms=ROOMY_TTL_MS))
    first = await client.hear(event="leading")
    standby = asyncio.create_task(s.rival(wait_ms=60_000))
    await s.until_in_line(1)
    await s.free({"resource": s.resource, "token": first["token"]})
    rival = await standby
    await client.hear(event="stopped")
    await s.until_in_line(1)
    assert not client.has_answered()
    await s.free(rival)
    assert (await client.hear(event="leading"))["token"] > rival["token"]


@scenario
async def only_a_lasting_error_ends_a_candidacy(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.next("acquire", problem(403, "policy_denied"))
    client.tell("lead", "denied", **s.ask())
    await client.hear("denied", kind="denied")
    client.tell("lead", "invalid", **s.ask(ttl_ms=1))
    await client.hear("invalid", kind="invalid")

    proxy.next("acquire", problem(429, "shed", retry_after_ms=20))
    proxy.next("acquire", problem(409, "wait_timeout"))
    client.tell("lead", **s.ask(ttl_ms=HOUR_MS))
    await client.hear(event="leading")


@scenario
async def a_leader_outlasts_a_freeze(s: Scene) -> None:
    def has_warned() -> bool:
        lines = client.log().splitlines()
        return any("standing for election again" in line and "denied" in line for line in lines)

    proxy = await s.proxy()
    client = await s.driver(proxy, LOG=1, TIMEOUT_MS=HOUR_MS)
    client.tell("lead", **s.ask(ttl_ms=ROOMY_TTL_MS))
    first = await client.hear(event="leading")
    proxy.next("acquire", FROZEN, times=2)
    await s.free({"resource": s.resource, "token": first["token"]})
    await client.hear(event="stopped")
    await client.hear(event="leading")
    assert has_warned()


@scenario
async def a_standby_outlasts_a_freeze_that_begins_after_its_start(s: Scene) -> None:
    async def deny_later(call: Call) -> Json | None:
        await asyncio.sleep(time_out + 0.5)
        return await FROZEN(call)

    proxy = await s.proxy()
    time_out = 2
    client = await s.driver(proxy, TIMEOUT_MS=time_out * 1000)
    proxy.next("acquire", deny_later)
    proxy.next("acquire", FROZEN)
    client.tell("lead", **s.ask(ttl_ms=HOUR_MS))
    await client.hear(event="leading")


@scenario
async def a_foreign_answer_ends_a_candidacy_only_at_the_start(s: Scene) -> None:
    proxy, client = await s.begin()
    proxy.otherwise = NOT_FOUND
    client.tell("lead", "misdirected", **s.ask())
    await client.hear("misdirected", kind="unavailable")

    proxy.otherwise = pass_on
    await client.ask("leader", "read", resource=s.resource)
    proxy.next("acquire", NOT_FOUND, times=3)
    client.tell("lead", **s.ask(ttl_ms=HOUR_MS))
    await client.hear(event="leading")


@scenario
async def a_standby_outlasts_the_restart_of_a_gateway_in_its_first_wait(s: Scene) -> None:
    def names_the_cause() -> bool:
        lines = client.log().splitlines()
        return any("standing for election again" in line and "404" in line for line in lines)

    # A wait is silent, so this client has had no answer from Leasehold.
    proxy = await s.proxy()
    client = await s.driver(proxy, LOG=1)
    proxy.next("acquire", hang_up)
    proxy.otherwise = NOT_FOUND
    client.tell("lead", **s.ask(ttl_ms=HOUR_MS))
    await until("the log names the cause", names_the_cause)
    proxy.otherwise = pass_on
    await client.hear(event="leading")


@scenario
async def a_shutdown_hands_the_lead_over_at_once(s: Scene) -> None:
    proxy, old = await s.begin()
    new = await s.driver(proxy)
    request = s.ask(ttl_ms=HOUR_MS, metadata=METADATA)
    old.tell("lead", **request)
    await old.hear(event="leading")
    new.tell("lead", **request)
    await s.until_in_line(1)
    old.tell("lead", "standby", **request)
    await s.until_in_line(2)
    assert all(call.body["metadata"] == METADATA | ELECTION_MARK for call in proxy.seen("acquire"))

    assert (await old.ask("close", "close", timeout_ms=60_000))["freed"]
    await old.hear(event="stopped")
    await old.hear(event="ended")
    await old.hear("standby", event="ended")
    await new.hear(event="leading")
    await s.until_in_line(0)
    assert await s.ends() == ["held", "released"]


@scenario
async def anybody_can_ask_who_leads_under_any_name(s: Scene) -> None:
    async def leader() -> object:
        return (await client.ask("leader", "read", resource=s.resource))["leader"]

    _, client = await s.begin()
    s.resource += "/a b+c%2F&limit=1#?\"'\\é🔒"
    assert await leader() is None

    reader = await s.rival(mode="shared")
    assert await leader() is None
    await s.free(reader)

    rival = await s.rival()
    client.tell("lead", **s.ask(ttl_ms=HOUR_MS, metadata=METADATA))
    await s.until_in_line(1)
    assert await leader() == {"client_id": "rival", "token": rival["token"], "metadata": {}}

    await s.free(rival)
    term = (await client.hear(event="leading"))["token"]
    (holder,) = (await s.lock())["holders"]
    assert await leader() == {"client_id": holder["client_id"], "token": term, "metadata": METADATA}


@scenario
async def an_error_never_means_that_nobody_leads(s: Scene) -> None:
    proxy, client = await s.begin()
    another_free_lock = await s.lock() | {"resource": "another"}
    rival = await s.rival()
    for wrong_answer in (BAD_GATEWAY, page(200, another_free_lock)):
        proxy.next("lock", wrong_answer)
        answer = await client.ask("leader", resource=s.resource)
        assert answer["leader"] and answer["leader"]["token"] == rival["token"]

    proxy.otherwise = problem(403, "forbidden")
    client.tell("leader", resource=s.resource)
    await client.hear(event="failed")
    proxy.otherwise = NOT_FOUND
    client.tell("leader", resource=s.resource)
    await client.hear(event="failed")
