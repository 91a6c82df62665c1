"""Checks the file with the cookie that all hosts of a cluster share."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.private_file import SecretFileRequirement, read_private_file
from quaestor_actors.config.context import LoadContext
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.util.keyring_paths import find_keyring
from quaestor_actors.util.paths import exists_or_is_unresponsive, make_absolute
from quaestor_actors.util.secret_file import PRIVATE_FILE_RULES

if TYPE_CHECKING:
    from quaestor_actors.config.keys.sections import ConfigSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.core.keys.cluster import ClusterKeys

COOKIE_BYTES: Final = 32
"""The length of a cookie in bytes, which equals that of the key derived from it."""


def check_cookie_file(
    section: ConfigSection[ClusterKeys], context: LoadContext, *, host: str, is_needed: bool
) -> str | None:
    """Validate the cookie file and return its absolute path, or None if none is configured.

    An unusable file is reported.

    Args:
        section: the keys of `clusterConfig`.
        context: with a cookie in its environment, the file is not checked.
        host: the name of this host. If its keyring has the cookie, a release needs no file.
        is_needed: whether there are other hosts, which need the same cookie.
    """
    is_checked = COOKIE_VARIABLE not in context.environ and "cookieFile" not in section.invalid_keys
    if section.keys.cookie_file is None:
        if is_needed and is_checked:
            message = (
                f"needs cookieFile, which all hosts share; {_build_cookie_creation_hint('cookie')}, "
                "and copy it to the others, "
                f"or set {COOKIE_VARIABLE} in the environment"
            )
            context.report.add_error(section.locate_key("hosts"), message)
        return None
    path = make_absolute(context.directory / section.keys.cookie_file)
    keyring, link = find_keyring(Path(path), context.links, cluster=section.keys.name or "", host=host)
    is_kept = link is not None and exists_or_is_unresponsive(keyring)
    if is_checked and (not is_kept or exists_or_is_unresponsive(context.report.follow_links(path))):
        _check_cookie_size_and_access(path, place=section.locate_key("cookieFile"), report=context.report)
    return path


def _build_cookie_creation_hint(path: str) -> str:
    return f"make one on one host with: (umask 077; head -c {COOKIE_BYTES} /dev/urandom > {shlex.quote(path)})"


def _check_cookie_size_and_access(path: str, *, place: PlaceInFile, report: ConfigReport) -> None:
    to_make = f"{_build_cookie_creation_hint(path)}, and copy it to the others"
    file = read_private_file(
        path,
        PRIVATE_FILE_RULES,
        SecretFileRequirement.ALWAYS,
        creation_hint=to_make,
        place=place,
        report=report,
        max_bytes=COOKIE_BYTES,
    )
    if file is not None and (size := file.status.st_size) != COOKIE_BYTES:
        report.add_error(
            place, f"{path} has {size} bytes instead of {COOKIE_BYTES}; {_build_cookie_creation_hint(path)}"
        )
