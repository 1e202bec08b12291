"""Reads and checks a client's settings: servers, proxy, CA certificates, credential and durations.

An argument of `Client` takes precedence over its LEASEHOLD_* environment variable. No error here
shows a password or a credential, because errors end up in logs.
"""

import base64
import os
import re
import ssl
import stat
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from urllib.parse import SplitResult, quote, unquote_to_bytes, urlsplit

from ._clock import boot
from ._log import log

Duration = float | timedelta

DEFAULT_SERVER = "http://127.0.0.1:7070"
# A node prints its address without a scheme, so users paste it that way. We assume `http://` only
# for a loopback address, because plain HTTP to another machine could expose the credential.
LOOPBACK = re.compile(r"(localhost|127(\.[0-9]{1,3}){3}|\[::1\]):[0-9]+")
# Matches the URL of a dashboard page, copied from a browser. Group 1 is the node's URL. Behind a
# gateway, `/ui/prod` may be a node's own path prefix, so a name after `/ui/` counts as a page only
# if a query or a fragment follows it.
DASHBOARD = re.compile(r"(\w+://[^?#]+)/ui(/?|(/[^/?#]*)?[?#].*)")
# About 30 years in seconds. It stands in for `math.inf`, which cannot be rounded to milliseconds.
FOREVER = 1e9
# The credential's file is checked for a change after this many seconds, and not for each request.
CREDENTIAL_AGE_MAX = 5.0


def unless_blank[T](value: T) -> T | None:
    """None for a blank string, which is what a deployment template makes of an unset value."""
    return None if isinstance(value, str) and not value.strip() else value


def seconds(name: str, value: object, least: float = 0.001) -> float:
    """Converts the duration argument called `name` to seconds, or raises ValueError."""
    number = value.total_seconds() if isinstance(value, timedelta) else value
    if not (isinstance(number, (int, float)) and number >= least):
        raise ValueError(f"{name}={value!r} must be a number of seconds, at least {least}")
    return min(number, FOREVER)


@dataclass(frozen=True)
class Url:
    is_tls: bool
    host: str
    port: int
    path: str

    @property
    def authority(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def host_header(self) -> str:
        return self.authority.removesuffix(":443" if self.is_tls else ":80")

    def __str__(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.host_header}{self.path}"


@dataclass(frozen=True)
class Proxy:
    url: Url
    headers: dict[str, str] = field(repr=False)


def parse_servers(servers: str | Sequence[str] | None) -> list[Url]:
    """Parses a list of URLs, or a string of them with commas. None reads LEASEHOLD_SERVER."""
    if servers is None:
        variable = os.environ.get("LEASEHOLD_SERVER", "")
        servers = variable if variable.replace(",", "").strip() else DEFAULT_SERVER
    listed = servers if isinstance(servers, str) else ",".join(servers)
    urls = []
    for text in filter(None, map(str.strip, listed.split(","))):
        address = f"http://{text}" if LOOPBACK.fullmatch(text) else text
        page = DASHBOARD.fullmatch(address)
        url = _parse_url(page[1] if page else address)
        if url is None or "@" in urlsplit(address).netloc:
            # If a password has a comma, `text` may be a piece of it that cannot be recognised as
            # such. So we show the whole list, redacted.
            shown = _redacted(listed) if "@" in listed else text
            raise ValueError(
                f"the server address {shown!r} is not a single URL like {DEFAULT_SERVER}"
            )
        urls.append(url)
    if not urls:
        raise ValueError(f"the server list {servers!r} names no server")
    return urls


def parse_proxy(text: object) -> Proxy | None:
    if text is None:
        return None
    if not isinstance(text, str):
        # The value may hold a password.
        raise ValueError(f"proxy must be a URL like http://proxy:3128, not {type(text).__name__}")
    url = _parse_url(text)
    if url is None or url.is_tls or url.path:
        raise ValueError(f"proxy={_redacted(text)!r} is not a URL like http://proxy:3128")
    return Proxy(url, _proxy_headers(urlsplit(text)))


def _proxy_headers(parts: SplitResult) -> dict[str, str]:
    if parts.username is None:
        return {}
    login = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
    return {"Proxy-Authorization": f"Basic {base64.b64encode(login).decode()}"}


def _parse_url(text: str) -> Url | None:
    try:
        parts = urlsplit(text)
        host = (parts.hostname or "").encode("idna").decode()
        port = parts.port
    except ValueError:
        return None
    if parts.scheme not in ("http", "https") or not re.fullmatch("[!-~]+", host):
        return None
    if port == 0 or parts.query or parts.fragment or "://" in parts.path:
        return None
    is_tls = parts.scheme == "https"
    path = quote(parts.path.rstrip("/"), safe="/%:@!$&'()*+;=")
    return Url(is_tls, host, port or (443 if is_tls else 80), path)


def _redacted(url: str) -> str:
    """Hides everything between the scheme and the last `@`, where a password may be."""
    return re.sub(r"(?s)^(\w+://)?.*@", r"\1...@", url)


def read_ca(file: str | Path | None) -> str | None:
    """Returns the CA certificates as PEM, or None if the system's trust store is to be used."""
    file = unless_blank(file) or unless_blank(os.environ.get("LEASEHOLD_SERVER_CA"))
    if not file:
        return None
    # PEM is ASCII. Other bytes are a byte order mark or comments, and `ssl` refuses them.
    pem = Path(file).read_text("ascii", errors="ignore").strip()
    if not pem:
        raise ValueError(f"the file {file} is empty")
    try:
        ssl.create_default_context(cadata=pem)
    except ssl.SSLError as error:
        raise ssl.SSLError(error.errno, f"the file {file} holds no valid certificate") from error
    return pem


class Credential:
    """The bearer secret, as a fixed text or from a file that may be rotated. It may be empty."""

    def __init__(self, text: str | None, file: str | Path | None) -> None:
        if text is None and file is None:
            text = unless_blank(os.environ.get("LEASEHOLD_CREDENTIAL"))
            file = unless_blank(os.environ.get("LEASEHOLD_CREDENTIAL_FILE"))
        self._file = Path(file) if file and not text else None
        self._checked_at = boot()
        self._version = _version(self._file) if self._file else None
        self._text = _read_secret(self._file) if self._file else _clean_secret(text or "")

    def get(self, was_refused: bool = False) -> str:
        """The current secret. With `was_refused`, as after a 401, the file is read again at once.

        If the file cannot be read, as in the middle of a rotation, the last secret stays in use.
        """
        if self._file and (was_refused or boot() - self._checked_at > CREDENTIAL_AGE_MAX):
            self._checked_at = boot()
            try:
                # We read the file only if it has changed or its secret was refused. A `stat` gives
                # up the GIL once and a read many times, and each time can delay a renewal.
                version = _version(self._file)
                if version and (was_refused or version != self._version):
                    self._text = _read_secret(self._file)
                    self._version = version
            except (OSError, ValueError) as error:
                log.debug("the credential file cannot be read: %r", str(error))
        return self._text


def _version(file: Path) -> tuple[int, ...] | None:
    """A value that changes with the file. None for a pipe, which can be read only once."""
    status = file.stat()
    if not stat.S_ISREG(status.st_mode):
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _read_secret(file: Path) -> str:
    secret = _clean_secret(file.read_text("utf-8", errors="replace"))
    if not secret:
        raise ValueError(f"the file {file} is empty")
    return secret


def _clean_secret(text: str) -> str:
    text = text.lstrip("\ufeff").strip()
    if not re.fullmatch("[!-~]*", text):
        raise ValueError("the credential is not one word of printable ASCII")
    return text


@dataclass(frozen=True)
class Settings:
    servers: list[Url]
    credential: Credential
    tls: ssl.SSLContext | None
    ca: str | None
    proxy: Proxy | None

    def tls_context(self) -> ssl.SSLContext | None:
        """The TLS context, or None if no server uses TLS.

        It is created at the client's first use, and not with the settings, because gunicorn may let
        gevent patch `ssl` after the application has created its client.
        """
        if not any(url.is_tls for url in self.servers):
            return None
        return self.tls or ssl.create_default_context(cadata=self.ca)
