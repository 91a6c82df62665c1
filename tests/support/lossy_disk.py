"""A directory that keeps through a power cut only what `os.fsync` has seen. Its syncs can be slow, hang and fail."""

import errno
import json
import os
import threading
import time
from contextlib import suppress
from pathlib import Path


class LossyDisk:
    def __init__(self, directory, shadow):
        """`shadow` gets the synced content of each inode, and the synced names."""
        self.directory, self._shadow, self._lock = Path(directory), Path(shadow), threading.Lock()
        self._shadow.mkdir(parents=True, exist_ok=True)

    @property
    def code(self):
        """What another process runs, to write to this disk."""
        disk = f"runpy.run_path({__file__!r})['LossyDisk']({str(self.directory)!r}, {str(self._shadow)!r})"
        return f"import os, runpy; os.fsync = {disk}.fsync\n"

    def set(self, **faults):
        """Replace `delay_s`, `hangs` and `fails_with`. A directory with a name that ends so cannot be synced."""
        self._store("faults", faults)

    def fsync(self, descriptor):
        time.sleep(self._load("faults").get("delay_s", 0))
        while self._load("faults").get("hangs"):
            time.sleep(0.02)
        path = Path(f"/proc/self/fd/{descriptor}")
        with self._lock:
            if path.is_file():
                (self._shadow / str(self._pin(path.readlink()))).write_bytes(path.read_bytes())
            elif path.readlink() == self.directory:
                self._sync_names()

    def cut_power(self):
        for each in self.directory.iterdir():
            each.unlink()
        for name, content in self.read_synced().items():
            (self.directory / name).write_bytes(content)
            (self._shadow / str(self._pin(self.directory / name))).write_bytes(content)
        self._sync_names()

    def read_synced(self):
        files = {name: self._shadow / str(inode) for name, inode in self._load("names").items()}
        return {name: each.read_bytes() if each.exists() else b"" for name, each in files.items()}

    def _sync_names(self):
        names = {each.name: inode for each in self.directory.iterdir() if (inode := self._pin(each))}
        if (ending := self._load("faults").get("fails_with")) and any(each.endswith(ending) for each in names):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        self._store("names", names)

    def _pin(self, path):
        """Return a file's inode, which no other file gets from now on."""
        with suppress(FileNotFoundError):
            inode = path.stat().st_ino
            with suppress(FileExistsError):
                os.link(path, self._shadow / f"{inode}.pin")
            return inode
        return None

    def _load(self, name):
        return json.loads(file.read_text()) if (file := self._shadow / name).exists() else {}

    def _store(self, name, value):
        (new := self._shadow / f"{name}.new").write_text(json.dumps(value))
        new.replace(self._shadow / name)
