"""A lock does not depend on the name server, or on one address of a name."""

from enter_network import ADDRESSES
from network import Network
from scene import (
    ROOMY_TTL_MS,
    Scene,
    needs_namespaces,
    scenario,
)


@scenario
@needs_namespaces
async def a_lock_outlives_a_failing_and_a_silent_name_server(s: Scene) -> None:
    network = await Network.start(s)
    for address in ADDRESSES:
        await network.serve(address)
    await network.client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    network.dns.state = "failing"
    await network.client.until_renewed()
    network.dns.state = "silent"
    # The second renewal finds the lookup of the first still under way.
    await network.client.until_renewed()
    await network.client.until_renewed()


@scenario
@needs_namespaces
async def a_dead_first_address_is_passed_over_and_a_new_one_is_found(s: Scene) -> None:
    dead, live, new = ADDRESSES
    network = await Network.start(s)
    network.drop_packets(dead)
    proxy = await network.serve(live)
    await network.client.ask("acquire", **s.ask(ttl_ms=ROOMY_TTL_MS))
    await network.client.until_renewed()
    await network.client.ask("release")

    proxy.server.close()
    moved = await network.serve(new)
    network.dns.addresses = [new]
    await network.client.ask("acquire", "b", **s.ask(wait_ms=20_000))
    assert moved.seen("acquire")
