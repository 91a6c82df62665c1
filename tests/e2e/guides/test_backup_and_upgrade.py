"""A reader follows the guide to backups and upgrades, with the real earlier releases."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from typing import Any

import pytest
from support.followed_page import Shell, follow, read_sections, read_status, type_in
from support.programs import one_daemon
from support.project_files import build_release_prefix, unpack_release
from testbed.cluster import ROOT
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster

pytestmark = pytest.mark.long

GUIDE = ROOT / "docs" / "guides" / "backup-and-upgrade.md"
VERSION = metadata.version("quaestor-actors")

CONFIGURATION = """
clusterConfig: {name: shop}
agents:
  Lasting: {executablePath: /bin/sleep, commandLineArguments: "1000", probe: none, processCount: 2}
  Stopping: {executablePath: /bin/sleep, commandLineArguments: "1001", probe: none, clusterShutdownAction: Kill}
"""
STORING_AGENTS = f"""\
  Report: {{executablePath: /bin/echo, schedule: manual}}
  Billing:
    executablePath: {sys.executable}
    commandLineArguments: billing.py
    workingDirectory: .
    probe: none
    environmentVariables: {{PYTHONPATH: SDK}}
"""
BILLING = """
import time
from quaestor_actors.cluster import Cluster

with Cluster("billing", "service", lease_s=30) as cluster:
    cluster.state("bills").change("starts", lambda starts: starts + 1, default=0)
    print("stored", flush=True)
    time.sleep(1000)
"""
SYSTEM_CALLS = """
import ctypes, os

def call(name, *arguments):
    if (result := getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments)) < 0:
        raise OSError(ctypes.get_errno(), name)
    return result

vars(os).setdefault("MFD_CLOEXEC", 1)
vars(os).setdefault("memfd_create", lambda name, flags=1: call("memfd_create", name.encode(), flags))
vars(os).setdefault("pidfd_open", lambda pid, flags=0: call("syscall", 434, pid, flags))
"""
"""The service keeps its Python while its SDK changes. The peers daemon of 0.2.0 needs calls that some builds lack."""


@pytest.fixture
def groups(tmp_path: Path) -> Iterator[Groups]:
    """Yield the peers daemon of the test. Request it before `reader`, whose shell then has it, too."""
    with one_daemon(tmp_path) as found:
        yield found


def members(reader: Shell) -> dict[str, Any]:
    status = read_status(reader)
    return {member["member"]: member for member in status["members"]}


def pids(reader: Shell) -> dict[str, int]:
    return {name: member["pid"] for name, member in members(reader).items() if member["pid"]}


def list_kept(reader: Shell, before: dict[str, int]) -> set[str]:
    """Return the members that still have their processes."""
    return {name for name, pid in pids(reader).items() if before[name] == pid}


def start_storing(reader: Shell, folder: Path, quaestor: str, *, sdk: Path) -> None:
    """Start a cluster whose service has a shared state, and whose job has run and is paused."""
    (folder / "billing.py").write_text(BILLING)
    (folder / "quaestor.cluster.config.yml").write_text(CONFIGURATION + STORING_AGENTS.replace("SDK", str(sdk)))
    for command in ("cluster -c . --detach", "run-now Report", "stop Report"):
        type_in(reader, f"{quaestor} {command}")
    wait_until(lambda: "stored" in type_in(reader, f"{quaestor} logs Billing"), what="the write")


def read_stored(reader: Shell) -> tuple[dict[str, Any], bool, int]:
    """Return the shared state, whether the job is paused, and the number of its runs."""
    job = members(reader)["Report/1"]["job"]
    with Cluster("billing", standby=True) as cluster:
        return cluster.state("bills").copy(), job["paused"], len(job["runs"])


def await_leader(groups: Groups, version: str) -> int:
    """Wait until the service leads through a daemon of this version, and return its token."""
    wait_until(lambda: (groups.show() or {}).get("version") == version, what=f"a daemon of {version}")
    wait_until(lambda: any(peer["is_here"] for peer in groups.group("billing").get("peers", [])), what="the service")
    return int(wait_until(lambda: groups.group("billing").get("leader"), what="the leader")["token"])


def build_command(released: Path) -> str:
    return shlex.join([*build_release_prefix(released), f"{sys.prefix}/bin/quaestor"])


def build_given(folder: Path, old: str) -> dict[str, str]:
    # The environment of the tests is the new one. The test of the first service installs from git.
    return {
        "python3 -m venv": "true",
        "~/quaestor-2/bin/pip": "true",
        "~/quaestor-2": sys.prefix,
        "~/quaestor-1/bin/quaestor": old,
        "current": str(folder),
    }


def test__backup_and_restore__bring_the_data_back_after_a_total_loss(
    groups: Groups, reader: Shell, tmp_path: Path
) -> None:
    start_storing(reader, tmp_path, "quaestor", sdk=ROOT)
    token = await_leader(groups, VERSION)
    with Cluster("billing", standby=True) as cluster:
        cluster.state("bills")["starts"] = 7
    # The output has the date, so it is compared here.
    section = read_sections(GUIDE, "Back up")
    [(_, output)] = follow(section.partition("\n```\nshop.backup")[0], reader, folder=tmp_path, given={})
    assert re.sub(r"\d+-\d+-\d+ [\d:]+", "2026-12-20 02:30:00", output) in section

    type_in(reader, "quaestor down --members")
    groups.end()
    for directory in (groups.folder, tmp_path / "log", tmp_path / "run"):
        shutil.rmtree(directory)
    type_in(reader, "quaestor cluster --detach")
    wait_until(lambda: "stored" in type_in(reader, "quaestor logs Billing"), what="the write")
    assert read_stored(reader) == ({"starts": 1}, False, 0)

    follow(read_sections(GUIDE, "Restore"), reader, folder=tmp_path, given={})

    assert read_stored(reader) == ({"starts": 7}, True, 1)
    assert await_leader(groups, VERSION) > token


@pytest.mark.parametrize("version", [pytest.param("0.2.0", marks=pytest.mark.before_release), "0.4.0"])
def test__upgrade_and_downgrade__keep_members_leader_and_data(
    version: str, groups: Groups, reader: Shell, tmp_path: Path
) -> None:
    released, sdk = unpack_release(version, tmp_path / "released"), tmp_path / "sdk"
    sdk.symlink_to(released)
    if version == "0.2.0":
        (released / "sitecustomize.py").write_text(SYSTEM_CALLS)
    old = build_command(released)
    start_storing(reader, tmp_path, old, sdk=sdk)
    before, token, given = pids(reader), await_leader(groups, version), build_given(tmp_path, old)
    newer = ("signal CONT Lasting", "silence Lasting --for 1h", "exec Lasting -- true", "hosts rotate-cookie")
    for command in newer if version == "0.2.0" else ():
        code, output = reader.run(f"quaestor {command}")
        assert (code, "was launched by an earlier version" in output) == (5, True), output
    lasting, stored = {"Lasting/1", "Lasting/2", "Billing/1"}, ({"starts": 1}, True, 1)

    follow(read_sections(GUIDE, "Upgrade"), reader, folder=tmp_path, given=given)
    code, output = reader.run(f"ln -sfn {ROOT} sdk && quaestor doctor")
    assert (code, f"the peers daemon is quaestor {version}, and {VERSION} is installed" in output) == (3, True)
    type_in(reader, "kill " + re.findall(r"pid (\d+)", output)[0])

    assert await_leader(groups, VERSION) == token
    assert (list_kept(reader, before), read_stored(reader)) == (lasting, stored)

    follow(read_sections(GUIDE, "Downgrade"), reader, folder=tmp_path, given=given)
    type_in(reader, f"ln -sfn {released} sdk && kill {groups.daemon()}")

    assert await_leader(groups, version) == token
    assert (list_kept(reader, before), read_stored(reader)) == (lasting, stored)


@pytest.mark.before_release
def test__upgrade_from_0_1_0_and_downgrade__keep_the_members(reader: Shell, tmp_path: Path) -> None:
    old = build_command(unpack_release("0.1.0", tmp_path / "released"))
    (tmp_path / "quaestor.cluster.config.yml").write_text(CONFIGURATION)
    assert reader.run(f"{old} down")[0] == 2, "the first release has no such command"
    type_in(reader, f"{old} cluster -c . --detach")
    before = pids(reader)
    # The first release stores nothing that a backup has.
    given = {"~/quaestor-2/bin/quaestor backup": "true"} | build_given(tmp_path, old)

    follow(read_sections(GUIDE, "Upgrade"), reader, folder=tmp_path, given=given)
    assert list_kept(reader, before) == {"Lasting/1", "Lasting/2"}

    follow(read_sections(GUIDE, "Downgrade"), reader, folder=tmp_path, given=given)
    assert list_kept(reader, before) == {"Lasting/1", "Lasting/2"}
