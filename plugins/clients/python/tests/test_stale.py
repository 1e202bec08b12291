"""The shapes in which drivers report a stale token."""

import pytest
from leasehold_client import is_stale_token

REDIS = 'STALETOKEN {"code":"stale_token","resource":"a","token":33,"highest_token":34}'


def error_with(**attributes: object) -> Exception:
    error = Exception()
    for name, value in attributes.items():
        setattr(error, name, value)
    return error


@pytest.mark.parametrize(
    "error",
    [
        error_with(sqlstate="LH001"),
        error_with(pgcode="LH001"),
        Exception({"C": "LH001"}),
        Exception(REDIS),
        Exception(f"Command # 1 (FCALL leasehold_set) of pipeline caused error: {REDIS}"),
    ],
)
def test_a_refusal_is_found_among_the_causes(error: Exception) -> None:
    assert is_stale_token(error)
    assert is_stale_token(error_with(__cause__=error_with(orig=error)))


@pytest.mark.parametrize(
    "error",
    [
        None,
        error_with(sqlstate="LH002"),
        error_with(__context__=error_with(sqlstate="LH001")),
        Exception("LH001"),
        Exception("STALETOKEN is no customer"),
        Exception(f"bad input: {REDIS}"),
        Exception(f"Command # 1 (SET a {REDIS}) of pipeline caused error: WRONGTYPE"),
    ],
)
def test_other_errors_are_not_stale(error: Exception | None) -> None:
    assert not is_stale_token(error)


def test_a_cycle_of_causes_ends() -> None:
    error = Exception()
    error.__cause__ = error
    assert not is_stale_token(error)


def test_a_refusal_is_found_in_groups() -> None:
    others = [OSError() for _ in range(1000)]
    wrapped = error_with(__cause__=OSError(), orig=error_with(sqlstate="LH001"))
    group = BaseExceptionGroup("outer", [*others, ExceptionGroup("inner", [wrapped])])
    assert is_stale_token(group)
    assert is_stale_token(error_with(__cause__=group))
    assert not is_stale_token(ExceptionGroup("others", others))
