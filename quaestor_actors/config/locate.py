"""Finds the configuration files in the named directory, the current one or the installed defaults.

A file name may be in upper or lower case, and may end in `.yaml`. A file with a misspelt name is not read, but the "not
found" error points to it.

Old releases of the .NET Quaestor used one combined file for the cluster and the balancer. That file is read if the
separate files are missing.
"""

from __future__ import annotations

import os
import re
import sysconfig
from contextlib import suppress
from difflib import SequenceMatcher
from pathlib import Path
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.yaml.report import PlaceInFile, escape_unprintable
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE, normalize_file_name
from quaestor_actors.errors import ConfigError, ConfigFault, ConfigFaultKind, ConfigNotFoundError
from quaestor_actors.util.paths import is_file, require_answer

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport

LEGACY_COMBINED_FILE = "quaestor.config.yml"
"""The .NET Quaestor, which this project derives from, had this file for cluster and balancer before version 0.9."""

_TYPO_SIMILARITY: Final = 0.8
"""`quaestor.cluster.yml` is that similar to the name of the cluster's file, but the balancer's file is not."""

_STEM_AND_SUFFIX: Final = re.compile(r"(.*?)((?:\.?ya?ml)*(?:\.txt)?)")

_OVERLAY_FILE: Final = re.compile(r"quaestor\.config\.\w+\.yml", re.IGNORECASE)
"""The .NET Quaestor read files such as `quaestor.config.Production.yml` before version 0.9."""

_COPY_SUFFIX: Final = re.compile(r"\(\d+\)|\b(copy|kopie)\b")


def find_default_config_directory() -> Path:
    """Return the directory of the default configuration files that are installed with the project.

    In a source checkout or an editable install, this is `conf` beside the package. Otherwise it is
    `share/quaestor-actors/conf` (see setup.cfg) in the data directory of the Python installation: the system's, a
    virtual environment's or the user's. The directory need not exist.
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
    """Return the first searched directory that has `CLUSTER_FILE` or `LOAD_BALANCER_FILE`, as `file_name` says.

    If the user has named a directory, or the file in it, only that is searched. Otherwise `cwd` and `defaults` are.

    Raises:
        ConfigError: no directory has the file. The error names all searched directories, and a file with a similar
            name.
    """
    if explicit is not None and is_file(explicit):
        return _check_named_file(explicit, file_name)
    searched = _list_searched(explicit, cwd, defaults)
    alike: list[Path] = []
    for directory in searched:
        # A dangling link and a directory of that name count, too. The loader then reports what is wrong with them.
        if find_files_in_any_spelling(directory, file_name) or find_files_in_any_spelling(
            directory, LEGACY_COMBINED_FILE
        ):
            return directory
        alike = _find_misnamed(directory, file_name)
        # A directory with the other file, or with this one under a wrong name, is the user's choice, not the defaults.
        if alike or any(find_files_in_any_spelling(directory, name) for name in (CLUSTER_FILE, LOAD_BALANCER_FILE)):
            searched = searched[: searched.index(directory) + 1]
            break
    places = " or ".join(str(directory) for directory in searched)
    remedy = f"rename {alike[0]} to that" if alike else "name its directory with --config-dir"
    message = escape_unprintable(f"not found in {places}; {remedy}")
    fault = ConfigFault(file=file_name, line=0, column=0, path="", message=message, kind=ConfigFaultKind.NO_FILE)
    raise ConfigError((fault,)) if alike else ConfigNotFoundError((fault,))


def find_main_config_file(explicit: Path | None, *, cwd: Path, defaults: Path | None = None) -> tuple[Path, str]:
    """Search like `find_config_directory` for the cluster's file or else the balancer's, and also return its name.

    Raises:
        ConfigError: there is neither file.
    """
    for place in _list_searched(explicit, cwd, defaults):
        for file_name in (CLUSTER_FILE, LOAD_BALANCER_FILE):
            with suppress(ConfigError):
                return find_config_directory(place, file_name, cwd=cwd), file_name
        if alike := [name for name in (CLUSTER_FILE, LOAD_BALANCER_FILE) if _find_misnamed(place, name)]:
            # Raises the error that says how to rename the file.
            return find_config_directory(place, alike[0], cwd=cwd), alike[0]
    return find_config_directory(explicit, CLUSTER_FILE, cwd=cwd, defaults=defaults), CLUSTER_FILE


def _list_searched(explicit: Path | None, cwd: Path, defaults: Path | None) -> list[Path]:
    if explicit is not None:
        return [explicit]
    return list(dict.fromkeys([cwd, defaults or find_default_config_directory()]))


def _check_named_file(file: Path, file_name: str) -> Path:
    """Return the file's directory, unless the loader would ignore the file."""
    if not _is_spelling_of(file.name, file_name) and not _is_spelling_of(file.name, LEGACY_COMBINED_FILE):
        remedy = "rename it to" if _is_misspelt(file.name, file_name) else "name the directory that contains"
        raise _build_error(str(file), f"is not read; {remedy} {file_name}")
    counts = select_main_config_file(file.parent, file_name)
    if not counts.samefile(file):
        raise _build_error(str(file), f"is not read, because {counts.name} takes precedence; remove one of them")
    return file.parent


def find_files_in_any_spelling(directory: Path, file_name: str) -> list[Path]:
    """Return the files that are named `file_name`, in any case or with `.yaml`. The usual spelling comes first."""
    require_answer(directory.absolute())
    usual = directory / file_name
    found = [usual] if os.path.lexists(usual) else []
    for name in _list_names(directory):
        # One file may have several names: links, or any case on some file systems.
        other = directory / name
        if _is_spelling_of(name, file_name) and not any(_is_same_file(other, known) for known in found):
            found.append(other)
    return found


def select_config_file(directory: Path, file_name: str) -> Path:
    """Return the file of this name in any spelling. If several match, or none does, return the usual path.

    Raises:
        ConfigError: there are several files, and none has the usual name.
    """
    usual = directory / file_name
    found = find_files_in_any_spelling(directory, file_name) or [usual]
    if len(found) > 1 and found[0] != usual:
        names = " and ".join(path.name for path in found)
        raise _build_error(str(usual), f"found {names}; keep only one of them")
    return found[0]


def select_main_config_file(directory: Path, file_name: str) -> Path:
    """As `select_config_file`, but return the legacy combined file if only that exists."""
    is_combined = not find_files_in_any_spelling(directory, file_name) and bool(
        find_files_in_any_spelling(directory, LEGACY_COMBINED_FILE)
    )
    return select_config_file(directory, LEGACY_COMBINED_FILE if is_combined else file_name)


def warn_of_unread(file: Path, file_name: str, report: ConfigReport) -> None:
    """Warn of files that a user may confuse with `file`, which need not exist. `file_name` is its usual name."""
    if not os.path.lexists(file):
        for other in _find_misnamed(file.parent, file_name):
            _warn(report, f"not found; rename {other.name} if that is the file")
        return
    is_combined = _is_spelling_of(file.name, LEGACY_COMBINED_FILE)
    rivals = find_files_in_any_spelling(file.parent, LEGACY_COMBINED_FILE if is_combined else file_name)
    # The warning about the old file comes once, with the main file.
    if not is_combined and (file_name == CLUSTER_FILE or not find_files_in_any_spelling(file.parent, CLUSTER_FILE)):
        rivals += find_files_in_any_spelling(file.parent, LEGACY_COMBINED_FILE)
    for other in rivals:
        if other != file:
            _warn(report, f"{other.name} is not read, because this file takes precedence; remove one of them")
    for name in _list_names(file.parent) if is_combined else ():
        if _OVERLAY_FILE.fullmatch(name):
            _warn(report, f"{name} is not read; move its contents into this file")


def _warn(report: ConfigReport, message: str) -> None:
    report.warn(PlaceInFile(), escape_unprintable(message))


def list_files_to_watch(files: tuple[Path, ...], *file_names: str) -> tuple[Path, ...]:
    """Return the files to watch for changes, including configuration files that do not exist yet."""
    directory = files[0].parent
    not_yet_there = [directory / name for usual in file_names for name in (usual, usual.replace(".yml", ".yaml"))]
    return tuple(dict.fromkeys((*files, *not_yet_there)))


def _build_error(file: str, message: str) -> ConfigError:
    return ConfigError((ConfigFault(file=file, line=0, column=0, path="", message=escape_unprintable(message)),))


def _list_names(directory: Path) -> list[str]:
    # A directory without read permission cannot be listed. Files with the usual names are found there all the same.
    with suppress(OSError):
        return sorted(os.listdir(directory))  # noqa: PTH208 - names are what is compared
    return []


def _is_spelling_of(name: str, file_name: str) -> bool:
    return normalize_file_name(name) == file_name


def _is_same_file(one: Path, other: Path) -> bool:
    with suppress(OSError):
        return one == other or one.samefile(other)
    return False


def _find_misnamed(place: Path, file_name: str) -> list[Path]:
    """Notepad, browsers and typing errors produce such names. Backups of editors and package managers do not count."""
    files = [place] if is_file(place) else [place / name for name in _list_names(place)]
    return [file for file in files if _is_misspelt(file.name, file_name)]


def _is_misspelt(name: str, file_name: str) -> bool:
    stem, wanted = _normalize_stem(name), _normalize_stem(file_name)
    # A longer name is deliberate, like that of an example.
    if len(stem) > len(wanted) or _is_spelling_of(name, file_name):
        return False
    return SequenceMatcher(None, stem, wanted).ratio() >= _TYPO_SIMILARITY


def _normalize_stem(name: str) -> str:
    """Return the letters and digits of a name without its suffix, or "" for a file of another type."""
    parts = _STEM_AND_SUFFIX.fullmatch(name.strip().lower())
    stem, ending = parts.groups() if parts else ("", "")
    if name.startswith((".", "#")) or not (ending or stem.endswith("config")):
        return ""
    return re.sub("[^a-z0-9]", "", _COPY_SUFFIX.sub("", stem))
