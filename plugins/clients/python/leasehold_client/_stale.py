"""Recognises a fence's refusal in the errors of database drivers, without importing any."""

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
# A group has an error for each of its tasks, and hardly any has this many.
ERRORS_MAX = 10_000


def is_stale_token(error: BaseException | None) -> bool:
    """Whether the error is `stale_token` from the PostgreSQL or Redis fence.

    Its causes count too, and so do the members of an exception group.
    """
    unseen: deque[object] = deque([error])
    # Causes can form a cycle. The errors are kept, so that no other gets the id of one.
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
    # Python 3.10 has groups only from a library, so they are known by their shape.
    members = getattr(error, "exceptions", None)
    if isinstance(members, tuple | list):
        behind.extend(members)
    return behind


def _is_refusal(error: BaseException) -> bool:
    # psycopg and asyncpg use the first name, and psycopg2 the second.
    if SQLSTATE in (getattr(error, "sqlstate", None), getattr(error, "pgcode", None)):
        return True
    message = error.args[0] if error.args else None
    # pg8000 passes on the fields of PostgreSQL's message.
    if isinstance(message, dict):
        return message.get("C") == SQLSTATE
    return isinstance(message, str) and REDIS_ERROR.fullmatch(message) is not None
