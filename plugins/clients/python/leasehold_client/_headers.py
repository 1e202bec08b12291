"""Checks and produces the headers that the application adds with `Client(headers=...)`.

They are either a fixed mapping, such as a gateway's key, or a function that fills a dict for each
call, for example with a trace context. Header values may be secrets, so no error or log line here
shows one.
"""

import inspect
import re
from collections.abc import Callable, Mapping

from ._log import log
from ._process import Process
from ._settings import Settings
from ._steps import Flag, Steps, Wait, as_steps

Headers = Mapping[str, str]
AddHeaders = Callable[[dict[str, str]], None]

NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
VALUE = re.compile(r"[\t -~]*")
# The limit on the size of all added headers. Gateways commonly refuse more.
BYTES_MAX = 16 * 1024
# The client sets these, or they would change how a request is framed or what it means.
RESERVED = re.compile(
    "accept-encoding|connection|content-(encoding|length|type)|expect|host|if-(none-)?match"
    "|keep-alive|leasehold-.*|te|trailer|transfer-encoding|upgrade|user-agent|work-(outcome|exit-code)"
)


class ExtraHeaders:
    """The `headers` option of one client."""

    def __init__(self, source: Headers | AddHeaders | None, settings: Settings) -> None:
        #: The headers of a mapping, which are the same for all calls. Empty for a function.
        self.fixed: Headers = {}
        self._add: AddHeaders | None = None
        self._has_warned = False
        # The client sets these headers only if it has a credential or a proxy. Otherwise the
        # application may set them, for example for an identity proxy in front of the service. Each
        # value names the conflicting option for the error message.
        self._taken_by_option = {
            "authorization": "a credential" if settings.credential.get() else None,
            "proxy-authorization": "a proxy" if settings.proxy else None,
        }
        if isinstance(source, Mapping):
            self.fixed = _checked(source, self._taken_by_option)
        elif callable(source):
            _check_function(source)
            self._add = source
        elif source is not None:
            # The value may hold a secret.
            raise ValueError(
                f"headers must be a mapping or a function, not {type(source).__name__}"
            )

    def for_caller(self) -> Headers:
        """The headers of one call.

        This must run in the caller's thread and task, where the caller's trace context is.
        """
        if self._add is None:
            return self.fixed
        headers: dict[str, str] = {}
        result: object = self._add(headers)
        if result is not None and result is not headers:
            raise ValueError(
                "the function in headers must add to the dict that it gets, "
                f"but has returned a {type(result).__name__}"
            )
        return _checked(headers, self._taken_by_option)

    def for_caller_or_none(self) -> Headers:
        """Like `for_caller`, but returns no headers if the application's function fails.

        It serves requests that must be sent in any case, such as a release.
        """
        try:
            return self.for_caller()
        except Exception as error:
            self._note_failure(f"has raised {type(error).__name__}")
            return {}

    def for_background(self, process: Process, deadline: float) -> Steps[Headers]:
        """The headers of a request without a caller, such as a renewal, which a gateway checks too.

        The application's function runs on the background thread `process.calls`, which has no
        caller's context. If the function blocks there, the thread that renews locks and reports
        their loss keeps running, and the request goes without the headers at `deadline`. The result
        is a generator that yields while it waits (see `_steps.py`).
        """
        if self._add is None:
            return self.fixed
        headers: dict[str, str] = {}
        made = Flag()

        def make() -> None:
            headers.update(self.for_caller_or_none())
            made.set()

        process.calls.spawn_urgent(as_steps(make))
        yield Wait(deadline, (made,))
        if made.is_set:
            return headers
        self._note_failure("is late")
        return {}

    def _note_failure(self, what: str) -> None:
        """Warns only the first time, because a broken function would fail for every renewal."""
        write = log.debug if self._has_warned else log.warning
        self._has_warned = True
        write("the function in headers %s, so a renewal or release goes without them", what)


def _check_function(function: AddHeaders) -> None:
    """Raises ValueError unless the function is synchronous and can take one argument."""
    # The repr of a partial or of a bound method may show a key.
    name = getattr(function, "__qualname__", type(function).__name__)
    if inspect.iscoroutinefunction(function):
        raise ValueError(f"headers={name} is an `async def`, and must be a plain function")
    try:
        inspect.signature(function).bind({})
    except TypeError:
        raise ValueError(
            f"headers={name} must take one argument: the dict to add the headers to"
        ) from None
    except ValueError:
        # Some built-in functions have no signature.
        pass


def _checked(headers: Headers, taken_by_option: Mapping[str, str | None]) -> Headers:
    """Returns a copy without the blank values, or raises ValueError for a forbidden header."""
    copy = {}
    for name, given in headers.items():
        if not isinstance(name, str) or not NAME.fullmatch(name):
            # A whole line such as "X-Key: secret" may have been given as the name, so we hide what
            # follows the colon.
            shown = re.sub("(?s):.+", ":...", name) if isinstance(name, str) else name
            raise ValueError(f"headers has the key {shown!r}, which is not the name of a header")
        if not isinstance(given, str) or not VALUE.fullmatch(value := given.strip()):
            raise ValueError(
                f"the value of the header {name!r} is not one line of printable ASCII in a str"
            )
        if RESERVED.fullmatch(name.lower()):
            raise ValueError(f"headers has {name!r}, which only the client itself may set")
        if not value:
            continue
        if option := taken_by_option.get(name.lower()):
            raise ValueError(f"headers has {name!r}, which a client with {option} sets itself")
        copy[name] = value
    size = sum(len(name) + len(value) for name, value in copy.items())
    if size > BYTES_MAX:
        raise ValueError(f"headers has {size} bytes, and may have at most {BYTES_MAX}")
    return copy
