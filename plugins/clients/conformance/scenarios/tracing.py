"""Each call carries the trace context of its caller, and of nobody else."""

from proxy import BAD_GATEWAY, Call, page, pass_on
from scene import HOUR_MS, ROOMY_TTL_MS, Scene, scenario
from stage import header, until

FIRST = f"00-{'1' * 32}-{'1' * 16}-01"
SECOND = f"00-{'2' * 32}-{'2' * 16}-01"


def traces(calls: list[Call]) -> set[str]:
    return {header(call.head, "traceparent") for call in calls}


@scenario
async def every_attempt_has_the_trace_of_its_caller_and_a_renewal_has_none(s: Scene) -> None:
    def calls_for(resource: str) -> list[Call]:
        calls = proxy.seen("acquire") + proxy.seen("release")
        return [call for call in calls if call.body["resource"] == resource]

    proxy, client = await s.begin()
    first = f"{s.resource}/first"
    untraced = f"{s.resource}/untraced"
    rival = await s.rival()
    proxy.next("acquire", BAD_GATEWAY, times=2)
    await client.ask("acquire", **s.ask(resource=first, ttl_ms=ROOMY_TTL_MS, trace=FIRST))
    proxy.next("acquire", BAD_GATEWAY)
    client.tell("acquire", "second", **s.ask(ttl_ms=HOUR_MS, wait_ms=HOUR_MS, trace=SECOND))
    await s.until_in_line(1)
    await client.ask("acquire", "untraced", **s.ask(resource=untraced, ttl_ms=HOUR_MS))
    await s.free(rival)
    await client.hear("second", event="acquired")
    await client.until_renewed()
    proxy.next("release", BAD_GATEWAY)
    for id in ("a", "second", "untraced"):
        await client.ask("release", id)

    assert traces(calls_for(first)) == {FIRST}
    assert traces(calls_for(s.resource)) == {SECOND}
    assert traces(calls_for(untraced)) == {""}
    assert traces(proxy.seen("renew")) == {""}


@scenario
async def the_repeat_of_a_release_has_no_trace(s: Scene) -> None:
    proxy, client = await s.begin()
    await client.ask("acquire", **s.ask(ttl_ms=HOUR_MS, trace=FIRST))
    proxy.otherwise = page(404, "<h1>Not Found</h1>")
    client.tell("release")
    await client.hear()
    proxy.otherwise = pass_on
    repeats = await until("it has released", lambda: proxy.answered("release"), within=20)
    assert traces(repeats) == {""}
