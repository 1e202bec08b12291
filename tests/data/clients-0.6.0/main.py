"""A program written against the Python client of release 0.6.0.

Never edit it: if it does not run, the client has broken its users.
It uses what that release added. The programs of earlier releases use the rest.
"""

import time

from leasehold_client.testing import FakeClient

HOUR_S = 3_600


def first_token_of(fake: FakeClient) -> int:
    with fake, fake.lock("python/invoice") as guard:
        return guard.token


def clock_tokens() -> None:
    first = first_token_of(FakeClient(clock_tokens=True))
    second = first_token_of(FakeClient(clock_tokens=True))
    assert abs(first / 1_000_000 - time.time()) < HOUR_S
    assert second > first
    assert first_token_of(FakeClient(clock_tokens=False)) == 1


def main() -> None:
    clock_tokens()
    print("done")


if __name__ == "__main__":
    main()
