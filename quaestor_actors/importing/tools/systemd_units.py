"""Finds and reads systemd unit files, with their drop-ins, timers and template instances."""

from __future__ import annotations

import os
import platform
import pwd
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quaestor_actors.importing.agents import ImportResult
from quaestor_actors.importing.formats.unit_file import read_unit_file
from quaestor_actors.importing.references import UntranslatableError
from quaestor_actors.importing.settings import SettingNode
from quaestor_actors.importing.source import SourceLine

_SUFFIXES: Final = (".service", ".timer", ".socket", ".target", ".path", ".mount", ".slice")

DIRECTORY_SETTINGS: Final = {
    "RuntimeDirectory": ("RUNTIME_DIRECTORY", "t"),
    "StateDirectory": ("STATE_DIRECTORY", "S"),
    "CacheDirectory": ("CACHE_DIRECTORY", "C"),
    "LogsDirectory": ("LOGS_DIRECTORY", "L"),
    "ConfigurationDirectory": ("CONFIGURATION_DIRECTORY", "E"),
}
"""For each setting that names directories: the variable with their paths, and the specifier of their base."""

_SYSTEM_DIRECTORIES: Final = {"t": "/run", "S": "/var/lib", "C": "/var/cache", "L": "/var/log", "E": "/etc"}
_USER_DIRECTORIES: Final = {"S": ".local/state", "C": ".cache", "L": ".local/state/log", "E": ".config"}


@dataclass(frozen=True, slots=True)
class SystemdUnit:
    """The parsed settings of a systemd unit, merged with its drop-in files."""

    name: str
    """Such as `web@1.service`."""
    file: Path
    sections: dict[str, SettingNode]

    @property
    def stem(self) -> str:
        return self.name.rpartition(".")[0]

    @property
    def is_user_unit(self) -> bool:
        """Whether the unit belongs to `systemd --user`."""
        return self.is_guessed or self._find_manager() == "user"

    @property
    def is_guessed(self) -> bool:
        """Whether only its target suggests `systemd --user`. Units of the system may name that target too."""
        targets = self.iter_values("Install", "WantedBy", r"default\.target|graphical-session\.target")
        return self._find_manager() is None and any(targets)

    def _find_manager(self) -> str | None:
        """Return `system` or `user` if the unit's directory or its settings tell, else None."""
        if (directory := self.file.parent.name.partition(".")[0]) in {"system", "user"}:
            return directory
        has_user = any(any(self.iter_values("Service", name)) for name in ("User", "Group", "DynamicUser"))
        return "system" if has_user or any(self.iter_values("Install", "WantedBy", r"multi-user\.target")) else None

    def get_section(self, name: str) -> SettingNode:
        return self.sections.get(name, SettingNode(None, SourceLine(self.file, 1)))

    def iter_values(self, section: str, name: str, pattern: str = r"\S+") -> Iterator[str]:
        """Yield the words in a setting's value that match `pattern`, without expanding them."""
        settings = self.get_section(section).value
        node = settings.get(name) if isinstance(settings, dict) else None
        for item in [] if node is None else node.value if isinstance(node.value, list) else [node]:
            yield from (word for word in str(item.value).split() if re.fullmatch(pattern, word))

    def expand(self, text: str, _: SourceLine | None = None) -> str:
        """Replace specifiers such as `%i`. Raise `UntranslatableError` if only systemd knows one."""
        if "%" not in text:
            return text
        prefix, _at, instance = self.stem.partition("@")
        user, home = (pwd.getpwuid(os.getuid()).pw_name, Path.home()) if self.is_user_unit else ("root", Path("/root"))
        known = {"%": "%", "n": self.name, "N": self.stem, "p": prefix, "P": _unescape(prefix), "i": instance}
        known |= {"I": _unescape(instance), "f": f"/{_unescape(instance or prefix)}", "j": prefix.rpartition("-")[2]}
        known |= {"H": platform.node(), "l": platform.node().partition(".")[0], "h": str(home), "u": user, "T": "/tmp"}  # noqa: S108 - its meaning
        known |= {"U": str(os.getuid() if self.is_user_unit else 0), "V": "/var/tmp"}  # noqa: S108 - its meaning
        known |= _SYSTEM_DIRECTORIES
        if self.is_user_unit:
            known |= {
                "t": f"/run/user/{os.getuid()}",
                **{key: str(home / path) for key, path in _USER_DIRECTORIES.items()},
            }

        def fill(match: re.Match[str]) -> str:
            if match[1] not in known:
                raise UntranslatableError(f"only systemd knows {match[0]}; write the value")
            return known[match[1]]

        return re.sub(r"%([%A-Za-z])", fill, text)


def _unescape(text: str) -> str:
    return re.sub(r"\\x([2-7][0-9a-f])", lambda match: chr(int(match[1], 16)), text.replace("-", "/"))


def find_unit_file(file: Path) -> Path:
    """Return the path of a unit's own file if it exists, or else the path of its template."""
    return file if file.exists() else file.with_name(re.sub(r"@.+(?=\.)", "@", file.name))


def read_units(paths: Sequence[Path], result: ImportResult) -> list[SystemdUnit]:
    """The timer of a service is read too, and so is the service of a timer."""
    files: dict[str, Path] = {}
    for path in paths:
        for file in _iter_files(path, result) if path.is_dir() else [path]:
            files.setdefault(file.name if file.suffix in _SUFFIXES else f"{file.stem}.service", file)
    units: dict[str, SystemdUnit] = {}
    while name := next((name for name in files if name not in units), ""):
        unit = units[name] = _read_unit(name, files[name], result)
        for other in _iter_related(unit):
            if find_unit_file(files[name].with_name(other)).is_file():
                files.setdefault(other, files[name].with_name(other))
    for name, unit in list(units.items()):
        if not unit.sections:
            del units[name]
            result.add_warning(SourceLine(unit.file), "", "not imported: the unit is empty, which masks it")
        elif unit.stem.endswith("@"):
            del units[name]
            if not any(other.startswith(unit.stem) for other in units):
                example = name.replace("@", "@1")
                result.add_warning(
                    SourceLine(unit.file), "", f"a template without instances; import them by name: {example}"
                )
    return list(units.values())


def _iter_files(directory: Path, result: ImportResult) -> Iterator[Path]:
    for file in sorted(directory.iterdir()):
        if file.suffix in _SUFFIXES and file.is_file():
            is_alias = file.is_symlink() and "@" not in file.name and file.resolve().name != file.name
            if is_alias:
                result.add_warning(SourceLine(file), "", "is another name of a unit")
            else:
                yield file
        elif file.suffix in _SUFFIXES:
            result.add_warning(SourceLine(file), "", "is masked, or its file is missing")
    # Links and drop-ins reveal the instances of templates.
    for link in sorted([*directory.glob("*.wants/*@?*.*"), *directory.glob("*@?*.*.d")]):
        if find_unit_file(instance := directory / link.name.removesuffix(".d")).is_file():
            yield instance


def _read_unit(name: str, file: Path, result: ImportResult) -> SystemdUnit:
    stem, _, kind = name.rpartition(".")
    prefix = stem.partition("@")[0]
    families = [f"{prefix[: dash.end()]}.{kind}" for dash in re.finditer("-", prefix)]
    drop_ins: dict[str, Path] = {}
    for directory in (kind, *families, f"{prefix}@.{kind}" if "@" in stem else name, name):
        drop_ins |= {each.name: each for each in (file.parent / f"{directory}.d").glob("*.conf") if each.is_file()}
    files = [find_unit_file(file), *(drop_ins[each] for each in sorted(drop_ins))]
    return SystemdUnit(name, files[0], read_unit_file(result.sources.read(each) for each in files))


def find_timer_service(timer: SystemdUnit) -> str:
    return timer.expand(next(timer.iter_values("Timer", "Unit"), f"{timer.stem}.service"))


def _iter_related(unit: SystemdUnit) -> Iterator[str]:
    """Yield the names of the units that belong to a unit, such as its timer or its instances."""
    if unit.stem.endswith("@"):
        yield from (
            unit.name.replace("@", f"@{each}") for each in unit.iter_values("Install", "DefaultInstance", r"[\w.-]+")
        )
    elif unit.name.endswith(".timer"):
        yield find_timer_service(unit)
    elif unit.name.endswith(".service"):
        yield from (f"{unit.stem}.timer", f"{unit.stem}.socket")
    for setting in ("Wants", "Requires"):
        yield from unit.iter_values("Unit", setting, r"[\w.-]+@[\w.-]+\.service")
