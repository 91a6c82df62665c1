"""Says where a host's keyring is: beside the cookie file, or beside the link to the release that has that file."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from quaestor_actors.util import paths


def find_keyring(cookie_file: Path, links: Iterable[str], *, cluster: str, host: str) -> tuple[Path, Path | None]:
    """Return the path of the keyring, and the link beside which it is, if any.

    `links` are those in the path of the configuration, the deepest first.
    """
    name = ".".join(filter(None, (cookie_file.name, cluster, host, "keyring")))
    link = next(map(Path, links), None)
    if link is not None and cookie_file.is_relative_to(link):
        # Whoever reads the cookie file reports a file system that does not answer.
        with suppress(OSError):
            is_inside = Path(paths.resolve_symlinks(cookie_file.parent)).is_relative_to(paths.resolve_symlinks(link))
            path = link.parent / f".{link.name}.{name}"
            if is_inside and (paths.exists(path) or os.access(link.parent, os.W_OK)):
                return path, link
    return cookie_file.parent / name, None
