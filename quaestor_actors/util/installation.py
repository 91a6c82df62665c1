"""Finds out how this copy of quaestor was installed, and returns the command that adds packages to it.

quaestor is on no index, so its name alone could fetch a foreign package. No command here asks an index for it.
"""

from __future__ import annotations

import json
import platform
import re
import shlex
import site
import sys
from collections.abc import Iterator, Sequence
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

_NAME = "quaestor-actors"
_CLAUSE = re.compile(r"""(\w+) == ["']([^"']*)["']""")
"""A comparison in a requirement's marker. Those of pyproject.toml are only joined by `and`."""
_PIPX_GLOBAL_HOME = Path("/opt/pipx")


def advise_missing_extra(extra: str, package: str) -> str:
    """Return the advice for a missing extra, with a command that keeps the extras that are installed.

    `package` is one of the extra, for a copy that runs without metadata.
    """
    own = next(iter(metadata.distributions(name=_NAME)), None)
    requirements = list(list_extra_requirements((own and own.requires) or (), extra)) or [package]
    command = _uv_tool_command(extra) or _install_command(requirements)
    return f"add the extra `{extra}` with: {shlex.join(command)}"


def format_install_command(requirement: str) -> str:
    """Return the command line that installs a package, or upgrades it as needed, for the Python that runs quaestor."""
    return shlex.join(_install_command([requirement], is_upgrade=True))


def list_extra_requirements(requirements: Sequence[str], extra: str) -> Iterator[str]:
    """Yield those of a package's `Requires-Dist` that an extra brings on this machine, without their markers."""
    values = {"extra": extra, "platform_machine": platform.machine(), "sys_platform": sys.platform}
    for requirement, _, marker in (each.partition(";") for each in requirements):
        clauses = dict(_CLAUSE.findall(marker))
        if "extra" in clauses and clauses.items() <= values.items():
            yield requirement.strip()


def _install_command(requirements: Sequence[str], *, is_upgrade: bool = False) -> list[str]:
    prefix = Path(sys.prefix)
    if (prefix / "pipx_metadata.json").exists():
        scope = ["--global"] if prefix.is_relative_to(_PIPX_GLOBAL_HOME) else []
        # Without --force, pipx skips a package that is there in any version.
        return ["pipx", "inject", *scope, *(["--force"] if is_upgrade else []), prefix.name, *requirements]
    if _read_metadata("INSTALLER").strip() == "uv":
        return ["uv", "pip", "install", "--python", sys.executable, *requirements]
    if find_spec("pip") is None:
        return ["pip", "--python", sys.executable, "install", *requirements]
    is_in_home = site.ENABLE_USER_SITE and Path(__file__).is_relative_to(site.getusersitepackages())
    return [sys.executable, "-m", "pip", "install", *(["--user"] if is_in_home else []), *requirements]


def _uv_tool_command(extra: str) -> list[str] | None:
    """Return the `uv tool install` of this copy with one more extra, which uv then keeps over upgrades.

    It is None if this is no tool of uv, if its source is gone, or if its receipt has more than the command would keep.
    """
    import tomllib  # noqa: PLC0415 - each reading of a configuration imports this module

    try:
        receipt = tomllib.loads((Path(sys.prefix) / "uv-receipt.toml").read_text(encoding="utf-8"))["tool"]
        origin = json.loads(_read_metadata("direct_url.json"))
        own, *others = receipt["requirements"]
        url, source = urlsplit(origin["url"]), origin["url"]
    except OSError, ValueError, KeyError:
        return None
    if (
        own["name"] != _NAME
        or receipt.keys() - {"requirements", "entrypoints", "python", "options"}
        or any(each.keys() - {"name", "extras", "specifier"} for each in others)
        or "subdirectory" in origin
        or (url.scheme == "file" and not Path(unquote(url.path)).exists())
    ):
        return None
    if vcs := origin.get("vcs_info"):
        source = f"{vcs['vcs']}+{source}" + (f"@{vcs['requested_revision']}" if "requested_revision" in vcs else "")
    command = ["uv", "tool", "install", *(["--python", receipt["python"]] if "python" in receipt else [])]
    for each in others:
        command += ["--with", _append_extras(each["name"], each.get("extras", ())) + each.get("specifier", "")]
    if origin.get("dir_info", {}).get("editable"):
        command.append("--editable")
    return [*command, f"{_append_extras(_NAME, [*own.get('extras', ()), extra])} @ {source}"]


def _append_extras(name: str, extras: Sequence[str]) -> str:
    return f"{name}[{','.join(sorted(set(extras)))}]" if extras else name


def _read_metadata(file_name: str) -> str:
    """Return a file of quaestor's `.dist-info`, or "". A checkout's `.egg-info` may come first, and has none."""
    found = (each.read_text(file_name) for each in metadata.distributions(name=_NAME))
    return next(filter(None, found), "")
