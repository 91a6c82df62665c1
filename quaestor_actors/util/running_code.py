"""Keeps a copy of quaestor's own files, so that a running process survives an upgrade on disk.

A process may run for months. It imports many modules only when it needs them, and starts others as programs, and by
then pip may have replaced or removed their files. So it copies the package's files when it starts. If a file has
changed since, the process and its forks use the copy, so that all their code is of one version.
"""

from __future__ import annotations

import contextlib
import logging
import mmap
import os
import sys
import zlib
from collections.abc import Iterator, Sequence
from functools import cache
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import NamedTuple

from quaestor_actors.util import system_calls

PACKAGE_NAME = "quaestor_actors"
PACKAGE_DIRECTORY = str(Path(__file__).parents[1])
_TEMP_DIRECTORY = "/var/tmp"  # noqa: S108 - the file has no name
_RUN_ARCHIVE = (
    "import runpy, sys; sys.path.insert(0, sys.argv.pop(1)); "
    "runpy.run_module(sys.argv.pop(1), run_name='__main__', alter_sys=True)"
)

_Stamp = tuple[int, int, int]
"""A file's inode, size and ctime, which differ after any change of the file."""


class QuaestorInstallation(NamedTuple):
    """An installation of quaestor: the package's directory, with checksums of its files at one moment."""

    directory: str
    metadata_checksum: int
    """Of the files' stamps. It is quick to compare."""
    content_checksum: int
    """Of their names and contents. It stays the same if the same version is reinstalled."""

    def is_replaced(self) -> bool:
        """Return whether the package's files have been changed or removed since the checksums were taken."""
        try:
            stamps = _list_files(self.directory)
            if _hash_stamps(stamps) == self.metadata_checksum:
                return False
            return _hash_contents(_read_files(self.directory, stamps)) != self.content_checksum
        except PermissionError:
            # This user cannot tell.
            return False
        except OSError:
            return True


class _PackageCopy:
    """A private copy of the package's files, which also serves imports as a `sys.meta_path` finder."""

    def __init__(self) -> None:
        self.stamps = _list_files(PACKAGE_DIRECTORY)
        self._ranges: dict[str, slice] = {}
        try:
            # On a disk it takes no memory.
            content = self._copy_into(os.open(_TEMP_DIRECTORY, os.O_TMPFILE | os.O_RDWR | os.O_CLOEXEC, 0o600))
        except OSError:
            content = self._copy_into(system_calls.memfd_create("quaestor-code"))
        self.installation = QuaestorInstallation(PACKAGE_DIRECTORY, _hash_stamps(self.stamps), content)

    def _copy_into(self, descriptor: int) -> int:
        """Concatenate the package's files into one empty file, and return the checksum of their content."""
        with os.fdopen(descriptor, "r+b") as file:

            def copy() -> Iterator[tuple[str, bytes]]:
                end = 0
                for name, content in _read_files(PACKAGE_DIRECTORY, self.stamps):
                    self._ranges[name] = slice(end, end := end + file.write(content))
                    yield name, content

            checksum = _hash_contents(copy())
            file.flush()
            # A fork keeps the mapping, also if it closes all descriptors.
            self._content = mmap.mmap(descriptor, 0, access=mmap.ACCESS_READ)
        return checksum

    def read(self, name: str) -> bytes:
        return self._content[self._ranges[name]]

    def is_unchanged(self, name: str) -> bool:
        try:
            return _stamp(Path(PACKAGE_DIRECTORY, name).stat()) == self.stamps[name]
        except OSError:
            return False

    def find_spec(
        self, module: str, _path: Sequence[str] | None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if module.startswith(f"{PACKAGE_NAME}."):
            stem = module.removeprefix(f"{PACKAGE_NAME}.").replace(".", "/")
            for name in (f"{stem}/__init__.py", f"{stem}.py"):
                if name in self.stamps:
                    loader = _Loader(module, name, self)
                    return spec_from_file_location(module, loader.path, loader=loader)  # type: ignore[arg-type] # the stubs still ask for `load_module`
        return None


class _Loader(SourceFileLoader):
    """Loads a module from the package's private copy if its file has changed, and else as Python does.

    An unchanged file is loaded with its cached bytecode.
    """

    def __init__(self, module: str, name: str, copy: _PackageCopy) -> None:
        super().__init__(module, f"{PACKAGE_DIRECTORY}/{name}")
        self._name, self._copy = name, copy

    def get_code(self, fullname: str) -> CodeType | None:
        if self._copy.is_unchanged(self._name):
            # The file may be removed, or half written, a moment later.
            with contextlib.suppress(OSError, SyntaxError):
                code = super().get_code(fullname)
                if self._copy.is_unchanged(self._name):
                    return code
        return compile(self._copy.read(self._name), self.path, "exec", dont_inherit=True)


def keep_package_copy() -> None:
    """Copy the package's files for later imports, unless this process has a copy already."""
    if _find_copy() is None:
        try:
            sys.meta_path.insert(0, _PackageCopy())
        except OSError as error:
            logging.getLogger(__name__).warning(
                "cannot copy %s, so restart at once after an upgrade: %s", PACKAGE_DIRECTORY, error
            )


def drop_package_copy() -> None:
    """Use the installed files from now on."""
    if (copy := _find_copy()) is not None:
        sys.meta_path.remove(copy)
        # Its descriptor may have been closed, and its number used again: the mapping must not close that.
        _unused.append(copy)


_unused: list[_PackageCopy] = []


def get_running_installation() -> QuaestorInstallation | None:
    """Return the installation that this process runs, or None if it has made no copy of the package."""
    copy = _find_copy()
    return None if copy is None else copy.installation


def is_replaced() -> bool:
    """Return whether this process runs other code than is installed now."""
    installation = get_running_installation()
    return installation is not None and installation.is_replaced()


def read_files(directory: str) -> dict[str, bytes]:
    """Return the files in a directory of the package, such as `web/page`, by their names."""
    if (copy := _find_copy()) is None:
        return dict(_read_files(f"{PACKAGE_DIRECTORY}/{directory}", _list_files(f"{PACKAGE_DIRECTORY}/{directory}")))
    start = f"{directory}/"
    return {name.removeprefix(start): copy.read(name) for name in copy.stamps if name.startswith(start)}


def build_module_command(module: str) -> list[str]:
    """Return the command that runs a quaestor module as a program, with the same code version as this process.

    The program does not import from its current directory. After an upgrade it imports from an archive in this
    process's memory, so it must finish its imports before this process ends.
    """
    if (copy := _find_copy()) is not None and copy.installation.is_replaced():
        # Without memory or descriptors for the archive, the installed version is the best that there is.
        with contextlib.suppress(OSError):
            return [sys.executable, "-P", "-c", _RUN_ARCHIVE, _write_archive(copy, os.getpid()), module]
    return [sys.executable, "-P", "-m", module]


@cache
def _write_archive(copy: _PackageCopy, pid: int) -> str:
    """Write the package's copy to a ZIP file in memory, and return the path for child processes."""
    import zipfile  # noqa: PLC0415 - seldom needed

    descriptor = system_calls.memfd_create("quaestor-code.zip")
    with os.fdopen(descriptor, "w+b", closefd=False) as file, zipfile.ZipFile(file, "w") as archive:
        for name in copy.stamps:
            archive.writestr(zipfile.ZipInfo(f"{PACKAGE_NAME}/{name}"), copy.read(name))
    return f"/proc/{pid}/fd/{descriptor}"


def _find_copy() -> _PackageCopy | None:
    return next((each for each in sys.meta_path if isinstance(each, _PackageCopy)), None)


def _list_files(directory: str) -> dict[str, _Stamp]:
    """Return each source file below a directory, sorted by its relative name, without bytecode and editors' files."""
    found, waiting = {}, [""]
    while waiting:
        start = waiting.pop()
        with os.scandir(f"{directory}/{start}") as entries:
            for entry in entries:
                if entry.name.endswith((".py", ".json", ".html", ".css", ".js", ".svg")) and entry.name[0] != ".":
                    found[start + entry.name] = _stamp(entry.stat())
                elif entry.name != "__pycache__" and entry.is_dir():
                    waiting.append(f"{start}{entry.name}/")
    return dict(sorted(found.items()))


def _read_files(directory: str, names: dict[str, _Stamp]) -> Iterator[tuple[str, bytes]]:
    for name in names:
        with open(f"{directory}/{name}", "rb", buffering=0) as file:  # noqa: PTH123 - there are hundreds
            yield name, file.read()


def _stamp(status: os.stat_result) -> _Stamp:
    return status.st_ino, status.st_size, status.st_ctime_ns


def _hash_stamps(stamps: dict[str, _Stamp]) -> int:
    return zlib.crc32(ascii(stamps).encode())


def _hash_contents(files: Iterator[tuple[str, bytes]]) -> int:
    checksum = 0
    for name, content in files:
        checksum = zlib.crc32(content, zlib.crc32(os.fsencode(name), checksum))
    return checksum
