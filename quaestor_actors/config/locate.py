"""Finds the configuration files: in the folder that the user names, else the current one, else the installed defaults.

A file name may be in any case, and end in `.yaml`. Files with a similar name are not read; if the right one is missing,
the message names them. Older releases of the original project have one file for both programs. It is read if the files
of this project are missing.
"""

from __future__ import annotations

import os
import re
import sysconfig
from contextlib import suppress
from difflib import SequenceMatcher
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.yaml.report import Place, one_line
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE, usual_name
from quaestor_actors.errors import ConfigError, ConfigFault
from quaestor_actors.util.paths import is_file, require_answer

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import Report

FILE_OF_BOTH = "quaestor.config.yml"
"""The file of the original project's releases before 0.9."""

_LOOKS_ALIKE: Final = 0.8
"""The share of equal letters, from 0 to 1. `quaestor.cluster.yml` is above it, the name of the other file below."""

_PARTS: Final = re.compile(r"(.*?)((?:\.?ya?ml)*(?:\.txt)?)")
"""Splits a name in small letters into its stem and the endings of a YAML or text file."""

_OF_ENVIRONMENT: Final = re.compile(r"quaestor\.config\.\w+\.yml", re.IGNORECASE)
"""The overlays that the same releases read on top of it, e.g. `quaestor.config.Production.yml`."""

_COPY: Final = re.compile(r"\(\d+\)|\b(copy|kopie)\b")


def default_config_directory() -> Path:
    """Return the folder of the files that come with the project.

    In a checkout, or an editable install of one, this is `conf` beside the package. Else setup.cfg names it, below the
    data folder of the package's installation: the system's, a virtual environment's or the user's. It need not exist.
    """
    site = Path(__file__).resolve().parents[2]
    checkout = site / "conf"
    if (checkout / CLUSTER_FILE).is_file():
        return checkout
    user = sysconfig.get_preferred_scheme("user")
    is_users = Path(sysconfig.get_path("purelib", user)).resolve() == site
    data = sysconfig.get_path("data", user) if is_users else sysconfig.get_path("data")
    return Path(data) / "share" / "quaestor-actors" / "conf"


def find_config_directory(explicit: Path | None, file_name: str, *, cwd: Path, defaults: Path | None = None) -> Path:
    """Return the first folder that contains the file.

    Args:
        explicit: the folder that the user named, or the file in it; no other folder is searched then.
        file_name: `CLUSTER_FILE` or `LOAD_BALANCER_FILE`.
        cwd: the current folder, searched first.
        defaults: the folder of the installed defaults; None means `default_config_directory()`.

    Raises:
        ConfigError: no folder has the file. The fault names all searched folders, and a file with a similar name.
    """
    if explicit is not None and is_file(explicit):
        return _folder_of(explicit, file_name)
    searched = _folders(explicit, cwd, defaults)
    alike: list[Path] = []
    for folder in searched:
        # A dangling link and a folder of that name count, too. The loader then reports what is wrong with them.
        if spellings(folder, file_name) or spellings(folder, FILE_OF_BOTH):
            return folder
        alike = _lookalikes(folder, file_name)
        # A folder with the other file, or with this one under a wrong name, is the user's choice, not the defaults.
        if alike or any(spellings(folder, name) for name in (CLUSTER_FILE, LOAD_BALANCER_FILE)):
            searched = searched[: searched.index(folder) + 1]
            break
    places = " or ".join(str(folder) for folder in searched)
    remedy = f"rename {alike[0]} to that" if alike else "name its directory with --configDir"
    raise _error(file_name, f"not found in {places}; {remedy}")


def find_leading_file(explicit: Path | None, *, cwd: Path, defaults: Path | None = None) -> tuple[Path, str]:
    """Return the folder of a configuration, and the name of its leading file. A balancer alone has only its own file.

    Args:
        explicit: the folder that the user named, or the file in it.
        cwd: the current folder, searched first if the user named none.
        defaults: the folder of the installed defaults; None means `default_config_directory()`.

    Raises:
        ConfigError: there is neither file.
    """
    for place in _folders(explicit, cwd, defaults):
        for file_name in (CLUSTER_FILE, LOAD_BALANCER_FILE):
            with suppress(ConfigError):
                return find_config_directory(place, file_name, cwd=cwd), file_name
        if alike := [name for name in (CLUSTER_FILE, LOAD_BALANCER_FILE) if _lookalikes(place, name)]:
            # Raises the error that says how to rename the file.
            return find_config_directory(place, alike[0], cwd=cwd), alike[0]
    return find_config_directory(explicit, CLUSTER_FILE, cwd=cwd, defaults=defaults), CLUSTER_FILE


def _folders(explicit: Path | None, cwd: Path, defaults: Path | None) -> list[Path]:
    """Return the folders to search, in this order."""
    if explicit is not None:
        return [explicit]
    return list(dict.fromkeys([cwd, defaults or default_config_directory()]))


def _folder_of(file: Path, file_name: str) -> Path:
    """Return the folder of a file that the user named, if that folder's configuration is this file."""
    if not _is_spelling(file.name, file_name) and not _is_spelling(file.name, FILE_OF_BOTH):
        remedy = "rename it to" if _is_alike(file.name, file_name) else "name the directory that contains"
        raise _error(str(file), f"is not read; {remedy} {file_name}")
    counts = leading_file(file.parent, file_name)
    if not counts.samefile(file):
        raise _error(str(file), f"is not read, because {counts.name} takes precedence; remove one of them")
    return file.parent


def spellings(folder: Path, file_name: str) -> list[Path]:
    """Return the files of a folder that have this name in any spelling, the usual spelling first."""
    require_answer(folder.absolute())
    usual = folder / file_name
    found = [usual] if os.path.lexists(usual) else []
    for name in _names_in(folder):
        # One file may have several names: links, or any case on some file systems.
        other = folder / name
        if _is_spelling(name, file_name) and not any(_is_same(other, known) for known in found):
            found.append(other)
    return found


def configuration_file(folder: Path, file_name: str) -> Path:
    """Return the file of this name, in any spelling. With several files, or none, it is the one with the usual name.

    Raises:
        ConfigError: there are several files, and none has the usual name.
    """
    usual = folder / file_name
    found = spellings(folder, file_name) or [usual]
    if len(found) > 1 and found[0] != usual:
        names = " and ".join(path.name for path in found)
        raise _error(str(usual), f"found {names}; keep only one of them")
    return found[0]


def leading_file(folder: Path, file_name: str) -> Path:
    """Return the file of a cluster, or of a balancer alone: the one with this name, else the old file for both.

    Raises:
        ConfigError: as `configuration_file` does.
    """
    is_one_for_both = not spellings(folder, file_name) and bool(spellings(folder, FILE_OF_BOTH))
    return configuration_file(folder, FILE_OF_BOTH if is_one_for_both else file_name)


def warn_of_unread(file: Path, file_name: str, report: Report) -> None:
    """Warn of unread files that a user may take for the configuration file.

    Args:
        file: the configuration file; it need not exist.
        file_name: `CLUSTER_FILE` or `LOAD_BALANCER_FILE`.
        report: takes the warnings.
    """
    if not os.path.lexists(file):
        for other in _lookalikes(file.parent, file_name):
            _warn(report, f"not found; rename {other.name} if that is the file")
        return
    is_of_both = _is_spelling(file.name, FILE_OF_BOTH)
    rivals = spellings(file.parent, FILE_OF_BOTH if is_of_both else file_name)
    # The warning about the old file comes once, with the leading file.
    if not is_of_both and (file_name == CLUSTER_FILE or not spellings(file.parent, CLUSTER_FILE)):
        rivals += spellings(file.parent, FILE_OF_BOTH)
    for other in rivals:
        if other != file:
            _warn(report, f"{other.name} is not read, because this file takes precedence; remove one of them")
    for name in _names_in(file.parent) if is_of_both else ():
        if _OF_ENVIRONMENT.fullmatch(name):
            _warn(report, f"{name} is not read; move its contents into this file")


def _warn(report: Report, message: str) -> None:
    """Add a warning about the file as a whole."""
    report.warn(Place(), one_line(message))


def files_to_watch(files: tuple[Path, ...], *file_names: str) -> tuple[Path, ...]:
    """Return the files that were read, and the names of files that would count if they were created."""
    folder = files[0].parent
    not_yet_there = [folder / name for usual in file_names for name in (usual, usual.replace(".yml", ".yaml"))]
    return tuple(dict.fromkeys((*files, *not_yet_there)))


def _error(file: str, message: str) -> ConfigError:
    return ConfigError((ConfigFault(file=file, line=0, column=0, path="", message=one_line(message)),))


def _names_in(folder: Path) -> list[str]:
    # A folder without read permission cannot be listed. Files with the usual names are found there all the same.
    with suppress(OSError):
        return sorted(os.listdir(folder))  # noqa: PTH208 - names are what is compared
    return []


def _is_spelling(name: str, file_name: str) -> bool:
    return usual_name(name) == file_name


def _is_same(one: Path, other: Path) -> bool:
    with suppress(OSError):
        return one == other or one.samefile(other)
    return False


def _lookalikes(place: Path, file_name: str) -> list[Path]:
    """Return files whose names look like a misspelt `file_name`, as Notepad, browsers and typing errors make them.

    Backup files of editors and package managers do not count.
    """
    files = [place] if is_file(place) else [place / name for name in _names_in(place)]
    return [file for file in files if _is_alike(file.name, file_name)]


def _is_alike(name: str, file_name: str) -> bool:
    letters, wanted = _letters(name), _letters(file_name)
    # A longer name is deliberate, like that of an example.
    if len(letters) > len(wanted) or _is_spelling(name, file_name):
        return False
    return SequenceMatcher(None, letters, wanted).ratio() >= _LOOKS_ALIKE


def _letters(name: str) -> str:
    """Return the letters and digits of a name without its ending; empty: it is a file of another kind."""
    parts = _PARTS.fullmatch(name.strip().lower())
    stem, ending = parts.groups() if parts else ("", "")
    if name.startswith((".", "#")) or not (ending or stem.endswith("config")):
        return ""
    return re.sub("[^a-z0-9]", "", _COPY.sub("", stem))
