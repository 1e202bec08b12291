"""A single node on a free port."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from rig import start, stop, until


@contextlib.contextmanager
def local_node(binary: str, home: Path, *flags: object) -> Iterator[str]:
    """Gives its URL as soon as it listens. Its data directory is `home/data`."""
    log = home / "node.log"
    flags += ("--data-dir", home / "data", "--listen", "127.0.0.1:0")
    # The gate must not take a busy machine for a slow disk.
    flags += ("--propose-delay-max-ms", "1h")
    announcement = re.compile(r"listening on (https?://\S+)\s")
    process = start(log, binary, "serve", *flags)
    try:
        yield until("the node listens", lambda: announcement.findall(log.read_text()))[0]
    finally:
        stop(process)
