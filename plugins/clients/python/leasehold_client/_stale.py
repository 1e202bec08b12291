"""Recognises a fence's refusal in the errors of database drivers, without importing any."""

import re

SQLSTATE = "LH001"
# redis-py puts the command before an error in a pipeline, and some versions print it as a tuple.
REDIS_ERROR = re.compile(
    r"(Command # \d+ \(.*\) of pipeline caused error: (\(')?)?"
    r'STALETOKEN \{"code":"stale_token",.*"highest_token":\d+\}'
    r"(',\))?",
    re.DOTALL,
)
# A chain of causes can be a cycle, and no real one is this long.
CAUSES_MAX = 32


def is_stale_token(error: BaseException | None) -> bool:
    """Whether the error, or a cause of it, is `stale_token` from the PostgreSQL or Redis fence."""
    for _ in range(CAUSES_MAX):
        if not isinstance(error, BaseException):
            return False
        if _is_refusal(error):
            return True
        # ORMs keep the driver's error in `orig`.
        error = error.__cause__ or getattr(error, "orig", None)
    return False


def _is_refusal(error: BaseException) -> bool:
    # psycopg and asyncpg use the first name, and psycopg2 the second.
    if SQLSTATE in (getattr(error, "sqlstate", None), getattr(error, "pgcode", None)):
        return True
    message = error.args[0] if error.args else None
    # pg8000 passes on the fields of PostgreSQL's message.
    if isinstance(message, dict):
        return message.get("C") == SQLSTATE
    return isinstance(message, str) and REDIS_ERROR.fullmatch(message) is not None
