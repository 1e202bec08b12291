"""Recognises the error with which a database refuses a stale fencing token.

A *fence* is a check in the storage that refuses a token lower than the highest that it has seen, so
that an earlier holder of a lock cannot write. Leasehold's fence for PostgreSQL fails with the
SQLSTATE LH001, and its fence for Redis with a STALETOKEN error. We recognise the drivers'
exceptions by their attributes, so the package need not import any driver.
"""

import re
from collections import deque

SQLSTATE = "LH001"
# redis-py puts the command before an error in a pipeline, and some versions print it as a tuple.
REDIS_ERROR = re.compile(
    r"(Command # \d+ \(.*\) of pipeline caused error: (\(')?)?"
    r'STALETOKEN \{"code":"stale_token",.*"highest_token":\d+\}'
    r"(',\))?",
    re.DOTALL,
)
# Bounds the search. An exception group has an error for each failed task, but rarely this many.
ERRORS_MAX = 10_000


def is_stale_token(error: BaseException | None) -> bool:
    """Whether the PostgreSQL or Redis fence has refused the token because a newer holder exists.

    It also looks at the error's causes, and at the members of an exception group.
    """
    unseen: deque[object] = deque([error])
    # Causes can form a cycle, so we remember the id of each error. We keep the error too, because a
    # new object could get the id of one that was freed.
    seen: dict[int, BaseException] = {}
    while unseen and len(seen) < ERRORS_MAX:
        candidate = unseen.popleft()
        if not isinstance(candidate, BaseException) or id(candidate) in seen:
            continue
        if _is_refusal(candidate):
            return True
        seen[id(candidate)] = candidate
        unseen.extend(_errors_behind(candidate))
    return False


def _errors_behind(error: BaseException) -> list[object]:
    # ORMs keep the driver's error in `orig`.
    behind: list[object] = [error.__cause__, getattr(error, "orig", None)]
    # Some libraries have exception groups of their own, so we recognise a group by this attribute.
    members = getattr(error, "exceptions", None)
    if isinstance(members, tuple | list):
        behind.extend(members)
    return behind


def _is_refusal(error: BaseException) -> bool:
    # psycopg 3 and asyncpg have the code in `sqlstate`, and psycopg2 in `pgcode`.
    if SQLSTATE in (getattr(error, "sqlstate", None), getattr(error, "pgcode", None)):
        return True
    message = error.args[0] if error.args else None
    # pg8000 passes on the fields of PostgreSQL's error message, where "C" is the SQLSTATE.
    if isinstance(message, dict):
        return message.get("C") == SQLSTATE
    return isinstance(message, str) and REDIS_ERROR.fullmatch(message) is not None
