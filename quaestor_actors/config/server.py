"""Reads the section of a built-in server, such as `api`, and checks its port and required packages."""

from __future__ import annotations

from importlib.metadata import PackageNotFoundError, distribution
from typing import TYPE_CHECKING, Any, TypeVar

from quaestor_actors.config.keys.sections import ConfigSection
from quaestor_actors.core.keys.declaration import SectionKeys
from quaestor_actors.util.installation import advise_missing_extra

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport

KeysT = TypeVar("KeysT", bound=SectionKeys)


def read_server_section(
    section: ConfigSection[Any],
    key: str,
    kind: type[KeysT],
    report: ConfigReport,
    *,
    port: int,
    packages: tuple[str, ...] = (),
) -> ConfigSection[KeysT] | None:
    """Read the section of a built-in server such as `api`, or return None if it is absent or unusable.

    An unusable section is reported.

    Args:
        section: the mapping that may have the key.
        key: the key of the server, and the name of the package's extra that brings what it needs.
        kind: the keys of its mapping, one of which is `port`.
        report: collects the errors.
        port: an example port for the error message.
        packages: the optional ones that the server needs.
    """
    if (inner := section.read_inner(key, kind, report)) is None:
        return None
    inner.require("port", f"write {{port: {port}}}, or another free port", report)
    if inner.invalid_keys:
        return None
    for package in packages:
        try:
            distribution(package)
        except PackageNotFoundError:
            # A start that tolerates this continues without the key.
            text = f"the package {package} is missing; {advise_missing_extra(key, package)}"
            report.add_missing_prerequisite(section.entries[key].key_place, text)
            return None
    return inner
