"""The choice of the etcd that opens a data directory. The data is real; the other etcds only tell their version."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from testbed.etcd import program, run_etcd
from testbed.etcd_programs import install
from testbed.waiting import wait_until

from quaestor_actors.adapters.etcd.program import inspect_data_directory, select_program
from quaestor_actors.core.etcd.choice import NoSuitableEtcdError
from quaestor_actors.util.etcd_program import detect_etcd_version


def install_all(directory: Path, versions: str) -> str:
    """Install etcds, and return a search path with them in this order."""
    return os.pathsep.join(str(Path(install(directory / each, each)).parent) for each in versions.split())


@pytest.mark.parametrize(
    ("installed", "data", "chosen"),
    [
        ("", (), (3, 5, 1)),
        ("3.4.23", (), (3, 4, 23)),
        ("3.4.16 3.6.4", (), (3, 4, 16)),
        ("3.3.25", (), (3, 5, 1)),
        ("unknown", (), (3, 5, 1)),
        ("3.4.23", (3, 5), (3, 5, 1)),
        ("3.6.4", (3, 5), (3, 5, 1)),
        ("3.6.4 3.5.21", (3, 5), (3, 5, 21)),
        ("3.5.21 3.4.23", (3, 4), (3, 4, 23)),
    ],
)
def test__the_machines_own_etcd_comes_first_within_the_minor_version_of_the_data(
    tmp_path: Path, installed: str, data: tuple[int, ...], chosen: tuple[int, ...]
) -> None:
    assert select_program(tmp_path / "data", search_path=install_all(tmp_path, installed), joins=data).version == chosen


@pytest.mark.parametrize("line", ["echo etcd Version: 3.4.23 >&2", "printf 'Gr\\374n\\netcd Version: 3.4.23\\n'"])
def test__a_wrapper__tells_its_version_in_either_stream_and_any_encoding(tmp_path: Path, line: str) -> None:
    wrapper = Path(install(tmp_path, ""))
    wrapper.write_text(f"#!/bin/sh\n{line}\n")
    assert detect_etcd_version(str(wrapper)) == (3, 4, 23)


def test__scripts_that_lead_to_the_package_are_not_the_machines_own(tmp_path: Path) -> None:
    search_path = f"{Path(sys.executable).parent}:{install_all(tmp_path, '3.5.1')}"
    assert select_program(tmp_path / "data", search_path=search_path).is_packaged


@pytest.mark.parametrize(
    ("data", "remedy"),
    [
        ((3, 6), "an older etcd cannot open it; install etcd 3.6"),
        ((3, 3), "one minor version at a time; install etcd 3.3 or 3.4"),
    ],
)
@pytest.mark.parametrize("is_named", [False, True])
def test__an_older_etcd_and_a_jump_are_refused_whatever_the_user_asks(
    tmp_path: Path, data: tuple[int, ...], remedy: str, *, is_named: bool
) -> None:
    named = install(tmp_path / "bin", "3.5.21") if is_named else None
    (tmp_path / "upgrade-to-3.5").touch()
    with pytest.raises(NoSuitableEtcdError, match=remedy):
        select_program(tmp_path, search_path="", named=named, joins=data)


def test__the_command_of_the_refusal_moves_the_data_and_can_be_withdrawn(tmp_path: Path) -> None:
    data = tmp_path / "my data"
    with pytest.raises(NoSuitableEtcdError, match=r"is of etcd 3\.4, and .* is 3\.5\.1") as refusal:
        select_program(data, search_path="", joins=(3, 4))
    subprocess.run(["sh", "-c", str(refusal.value).split("`")[1]], check=True)
    search_path = install_all(tmp_path, "3.4.23")
    assert select_program(data, search_path=search_path, joins=(3, 4)).minor_version == (3, 5)
    (data / "upgrade-to-3.5").unlink()
    assert select_program(data, search_path=search_path, joins=(3, 4)).minor_version == (3, 4)


@pytest.mark.parametrize(("has_run", "chosen"), [(True, (3, 6)), (False, (3, 5))])
def test__only_a_founder_keeps_its_etcd_in_a_cluster_with_older_members(
    tmp_path: Path, chosen: tuple[int, ...], *, has_run: bool
) -> None:
    search_path = install_all(tmp_path, "3.6.4")
    select_program(tmp_path / "data", search_path=search_path)
    if has_run:
        (tmp_path / "data" / "member").mkdir()
    assert select_program(tmp_path / "data", search_path=search_path, joins=(3, 5)).minor_version == chosen


def test__the_etcd_of_the_last_start_is_found_with_another_search_path(tmp_path: Path) -> None:
    first = select_program(tmp_path / "data", search_path=install_all(tmp_path, "3.4.16"))
    assert select_program(tmp_path / "data", search_path="", joins=(3, 4)) == first


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to another user")
def test__a_program_in_the_record_of_another_user_is_not_run(tmp_path: Path) -> None:
    select_program(tmp_path / "data", search_path=install_all(tmp_path, "3.4.16"))
    os.chown(tmp_path / "data" / "last-start.json", 12345, 12345)
    assert select_program(tmp_path / "data", search_path="").is_packaged


def test__naming_a_newer_etcd_moves_the_data_and_an_upgrade_in_its_place_does_not(tmp_path: Path) -> None:
    def start(named: str) -> tuple[int, ...]:
        return select_program(tmp_path / "data", search_path="", named=named, joins=(3, 5)).version

    assert start(install(tmp_path / "usr", "3.5.16")) == (3, 5, 16)
    assert start(install(tmp_path / "usr", "3.5.21")) == (3, 5, 21)
    for _ in range(2):
        with pytest.raises(NoSuitableEtcdError, match=r"first run 3\.5\.26"):
            start(install(tmp_path / "usr", "3.6.4"))
    for _ in range(2):
        assert start(install(tmp_path / "opt", "3.6.4")) == (3, 6, 4)


def test__a_program_without_a_version_opens_data_only_if_it_is_named_and_never_had_one(tmp_path: Path) -> None:
    def start(named: str | None) -> tuple[int, ...]:
        return select_program(tmp_path / "data", search_path=str(tmp_path / "usr"), named=named, joins=(3, 6)).version

    script = install(tmp_path / "usr", "unknown")
    with pytest.raises(NoSuitableEtcdError, match="unknown version"):
        start(None)
    assert start(script) == start(script) == ()
    assert start(install(tmp_path / "usr", "3.6.4")) == (3, 6, 4)
    with pytest.raises(NoSuitableEtcdError, match="unknown version"):
        start(install(tmp_path / "usr", "unknown"))


@pytest.mark.skipif(
    detect_etcd_version(str(program("etcd")))[:2] != (3, 4), reason="it needs etcd 3.4: make test-debian-etcd"
)
def test__data_of_an_older_etcd_moves_whole_at_the_users_request_and_never_back(tmp_path: Path) -> None:
    older = program("etcd")
    with run_etcd(tmp_path) as etcd:
        (node,) = etcd.nodes
        etcd.ctl("put", "key", "value")
        node.process.terminate()
        node.process.wait()
        data = node.plan.folder / "data"
        with pytest.raises(NoSuitableEtcdError, match=r"upgrade-to-3\.5"):
            select_program(data, search_path="")
        assert select_program(data, search_path=str(older.parent)).path == str(older)
        (data / "upgrade-to-3.5").touch()
        newer = select_program(data, search_path=str(older.parent))
        node.process = subprocess.Popen([newer.path, *node.plan.command[1:]])
        node.expect_ready()
        assert etcd.ctl("get", "key", "--print-value-only") == "value\n"
        wait_until(lambda: inspect_data_directory(data).minor_version == (3, 5), what="the data to move")
    with pytest.raises(NoSuitableEtcdError, match="an older etcd cannot open it"):
        select_program(data, search_path="", named=str(older))


def test__the_version_of_data_is_read_from_the_log_and_from_the_database(tmp_path: Path) -> None:
    minor = detect_etcd_version(str(program("etcd")))[:2]
    with run_etcd(tmp_path) as etcd:
        (node,) = etcd.nodes
        # The request with which etcd sets its version.
        etcd.ctl("put", "key", '\x12\x03PUT\x1a\x0a/0/version"\x053.9.0')
        data = node.plan.folder / "data"
        assert inspect_data_directory(data).minor_version == minor
        node.process.terminate()
        node.process.wait()
    database = data / "member" / "snap" / "db"
    whole = database.read_bytes()
    for damaged in (b"", whole[:9000], whole[:8192] + b"\xff" * len(whole), whole[:8192] + b"\1\0" * len(whole)):
        database.write_bytes(damaged)
        assert inspect_data_directory(data).minor_version == minor
    database.write_bytes(whole)
    shutil.rmtree(data / "member" / "wal")
    assert inspect_data_directory(data).minor_version == minor
