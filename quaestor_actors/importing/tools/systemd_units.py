"""Finds the units that files and folders name: with their drop-ins, their timers, and the instances of templates."""

from __future__ import annotations

import os
import platform
import pwd
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quaestor_actors.importing.agents import Import
from quaestor_actors.importing.formats.unit_file import read_unit
from quaestor_actors.importing.references import NoCounterpartError
from quaestor_actors.importing.settings import Node
from quaestor_actors.importing.source import Origin

KINDS: Final = (".service", ".timer", ".socket", ".target", ".path", ".mount", ".slice")

_OF_SYSTEM: Final = {"t": "/run", "S": "/var/lib", "C": "/var/cache", "L": "/var/log", "E": "/etc"}
_OF_USER: Final = {"S": ".local/state", "C": ".cache", "L": ".local/state/log", "E": ".config"}


@dataclass(frozen=True, slots=True)
class Unit:
    """A unit with its drop-ins."""

    name: str
    """With its instance and its ending: `web@1.service`."""
    file: Path
    sections: dict[str, Node]

    @property
    def stem(self) -> str:
        """The name without its ending."""
        return self.name.rpartition(".")[0]

    @property
    def is_of_user(self) -> bool:
        """Whether it belongs to `systemd --user`."""
        return self.file.parent.name == "user" or any(self.values("Install", "WantedBy", "default.target"))

    def section(self, name: str) -> Node:
        """Return a section, which may be empty."""
        return self.sections.get(name, Node(None, Origin(self.file, 1)))

    def values(self, section: str, name: str, pattern: str = r"\S+") -> Iterator[str]:
        """Yield the words of a setting that match a pattern, as they are written."""
        settings = self.section(section).value
        node = settings.get(name) if isinstance(settings, dict) else None
        for item in [] if node is None else node.value if isinstance(node.value, list) else [node]:
            yield from (word for word in str(item.value).split() if re.fullmatch(pattern, word))

    def expanded(self, text: str, _: Origin | None = None) -> str:
        """Return a text with the values of its specifiers, such as `%i`.

        Raises:
            NoCounterpartError: only systemd knows one of them.
        """
        if "%" not in text:
            return text
        prefix, _at, instance = self.stem.partition("@")
        user, home = (pwd.getpwuid(os.getuid()).pw_name, Path.home()) if self.is_of_user else ("root", Path("/root"))
        known = {"%": "%", "n": self.name, "N": self.stem, "p": prefix, "P": _unescaped(prefix), "i": instance}
        known |= {"I": _unescaped(instance), "f": f"/{_unescaped(instance or prefix)}", "j": prefix.rpartition("-")[2]}
        known |= {"H": platform.node(), "l": platform.node().partition(".")[0], "h": str(home), "u": user, "T": "/tmp"}  # noqa: S108 - its meaning
        known |= _OF_SYSTEM
        if self.is_of_user:
            known |= {"t": f"/run/user/{os.getuid()}", **{key: str(home / path) for key, path in _OF_USER.items()}}

        def value(found: re.Match[str]) -> str:
            if found[1] not in known:
                raise NoCounterpartError(f"only systemd knows {found[0]}; write the value")
            return known[found[1]]

        return re.sub(r"%([%A-Za-z])", value, text)


def _unescaped(text: str) -> str:
    return re.sub(r"\\x([2-7][0-9a-f])", lambda found: chr(int(found[1], 16)), text.replace("-", "/"))


def template_of(file: Path) -> Path:
    """Return the file with the settings of a unit: its own, else that of its template."""
    return file if file.exists() else file.with_name(re.sub(r"@.+(?=\.)", "@", file.name))


def units_of(paths: Sequence[Path], found: Import) -> list[Unit]:
    """Return the units of files and folders. A service brings its timer along, and a timer its service."""
    files: dict[str, Path] = {}
    for path in paths:
        for file in _in_folder(path, found) if path.is_dir() else [path]:
            files.setdefault(file.name if file.suffix in KINDS else f"{file.stem}.service", file)
    units: dict[str, Unit] = {}
    while name := next((name for name in files if name not in units), ""):
        unit = units[name] = _read(name, files[name], found)
        for other in _related(unit):
            if template_of(files[name].with_name(other)).is_file():
                files.setdefault(other, files[name].with_name(other))
    for name, unit in list(units.items()):
        if not unit.sections:
            del units[name]
            found.note(Origin(unit.file), "", "not imported: the unit is empty, which masks it")
        elif unit.stem.endswith("@"):
            del units[name]
            if not any(other.startswith(unit.stem) for other in units):
                example = name.replace("@", "@1")
                found.note(Origin(unit.file), "", f"a template without instances; import them by name: {example}")
    return list(units.values())


def _in_folder(folder: Path, found: Import) -> Iterator[Path]:
    for file in sorted(folder.iterdir()):
        if file.suffix in KINDS and file.is_file():
            is_alias = file.is_symlink() and "@" not in file.name and file.resolve().name != file.name
            if is_alias:
                found.note(Origin(file), "", "is another name of a unit")
            else:
                yield file
        elif file.suffix in KINDS:
            found.note(Origin(file), "", "is masked, or its file is missing")
    # Links and drop-ins tell of the instances of templates.
    for link in sorted([*folder.glob("*.wants/*@?*.*"), *folder.glob("*@?*.*.d")]):
        if template_of(instance := folder / link.name.removesuffix(".d")).is_file():
            yield instance


def _read(name: str, file: Path, found: Import) -> Unit:
    stem, _, kind = name.rpartition(".")
    prefix = stem.partition("@")[0]
    families = [f"{prefix[: dash.end()]}.{kind}" for dash in re.finditer("-", prefix)]
    drop_ins: dict[str, Path] = {}
    for folder in (kind, *families, f"{prefix}@.{kind}" if "@" in stem else name, name):
        drop_ins |= {each.name: each for each in (file.parent / f"{folder}.d").glob("*.conf") if each.is_file()}
    files = [template_of(file), *(drop_ins[each] for each in sorted(drop_ins))]
    return Unit(name, files[0], read_unit(found.sources.read(each) for each in files))


def service_of(timer: Unit) -> str:
    """Return the name of the service that a timer starts."""
    return timer.expanded(next(timer.values("Timer", "Unit"), f"{timer.stem}.service"))


def _related(unit: Unit) -> Iterator[str]:
    """Yield the names of the units that belong to one."""
    if unit.stem.endswith("@"):
        yield from (
            unit.name.replace("@", f"@{each}") for each in unit.values("Install", "DefaultInstance", r"[\w.-]+")
        )
    elif unit.name.endswith(".timer"):
        yield service_of(unit)
    elif unit.name.endswith(".service"):
        yield from (f"{unit.stem}.timer", f"{unit.stem}.socket")
    for setting in ("Wants", "Requires"):
        yield from unit.values("Unit", setting, r"[\w.-]+@[\w.-]+\.service")
