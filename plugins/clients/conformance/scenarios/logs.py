"""What an operator finds in the log."""

from proxy import (
    BAD_GATEWAY,
    problem,
)
from scene import (
    HOUR_MS,
    Scene,
    scenario,
)
from stage import until


@scenario
async def failures_are_logged_and_the_credential_is_not(s: Scene) -> None:
    proxy = await s.proxy()
    credential = "not-for-the-log"
    client = await s.driver(proxy, LOG=1, LEASEHOLD_CREDENTIAL=credential)

    async def until_logged(*words: str) -> None:
        def has_line() -> bool:
            # The warning of an uncertain lock must not pass for the report of its loss.
            lines = client.log().lower().replace("is lost unless", "").splitlines()
            return any(all(word in line for word in words) for line in lines)

        await until(f"a line of the log has {words}", has_line, within=20)

    proxy.next("acquire", BAD_GATEWAY)
    unreleased = f"{s.home.name}/stays"
    await client.ask("acquire", "b", resource=unreleased, ttl_ms=HOUR_MS)
    await until_logged(f"127.0.0.1:{proxy.port}", "502")

    proxy.next("release", problem(403, "forbidden"))
    client.tell("release", "b")
    # A client that gives the error to its caller need not log it too.
    if (await client.hear("b"))["event"] == "released":
        await until_logged(unreleased, "releas")

    proxy.next("renew", BAD_GATEWAY, 1000)
    await client.ask("acquire", **s.ask())
    await until_logged("uncertain")
    await until_logged(s.resource, "lost")
    assert credential not in client.log()
