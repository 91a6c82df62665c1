"""Messages of commands about the runtime folder of another user."""

from __future__ import annotations

import codecs
import multiprocessing
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from quaestor_actors.adapters.members import membership  # noqa: F401 - another user may not be able to import it
from quaestor_actors.cli.doctor.clusters import check_clusters
from quaestor_actors.errors import QuaestorError
from quaestor_actors.transport.running_clusters import find_cluster

NOBODY = 65534


@pytest.fixture
def base() -> Iterator[Path]:
    """Yield a folder with the cluster of another user; every user can reach it."""
    folder = Path(tempfile.mkdtemp())
    (folder / "demo" / "agents").mkdir(parents=True)
    yield folder
    shutil.rmtree(folder)


def as_nobody(look: Callable[[Path], str], base: Path) -> str:
    if os.geteuid() != 0:
        pytest.skip("only root can be another user")
    # The other user may not be able to import the codec.
    codecs.lookup("ascii")
    context = multiprocessing.get_context("fork")
    with ProcessPoolExecutor(1, mp_context=context, initializer=os.setuid, initargs=(NOBODY,)) as pool:
        return pool.submit(look, base).result(timeout=60)


def status(base: Path) -> str:
    try:
        return str(find_cluster(base, None))
    except QuaestorError as error:
        return str(error)


def doctor(base: Path) -> str:
    return " ".join(f"{one.what}; {one.remedy}" for one in check_clusters(base))


def test__folder_of_all_clusters__names_its_owner(base: Path) -> None:
    base.chmod(0o700)
    assert as_nobody(status, base).startswith(f"cannot read {base}: Permission denied; ask as root, ")
    assert "cannot read the runtime directory: Permission denied; ask as root, " in as_nobody(doctor, base)


def test__folder_of_one_cluster__names_its_owner(base: Path) -> None:
    base.chmod(0o755)
    (base / "demo").chmod(0o700)
    assert as_nobody(status, base).endswith("; demo is root's: ask as that user")
    assert as_nobody(doctor, base) == ""
