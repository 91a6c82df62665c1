"""examples/remote_actor as documented: two hosts on this machine, an actor on one of them, a client on the other."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import psutil
import pytest
from testbed.cluster import QUAESTOR, ROOT
from testbed.ports import free_port
from testbed.waiting import wait_until

EXAMPLE = ROOT / "examples" / "remote_actor"
PATIENCE_S = 60.0

pytestmark = pytest.mark.timeout(400)


@dataclass
class Station:
    """A copy of the example in a folder of its own."""

    folder: Path
    environment: dict[str, str] = field(default_factory=dict)
    pids: dict[str, int] = field(default_factory=dict)

    def run(self, *command: str, host: str = "a1") -> subprocess.CompletedProcess[str]:
        """Run a command on a host, and wait for its end."""
        of_host = {"QUAESTOR_RUNTIME_DIR": f"{self.folder}/{host}", "QUAESTOR_LOG_DIR": f"{self.folder}/{host}/log"}
        return subprocess.run(
            command,
            cwd=self.folder,
            env=self.environment | of_host,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )

    def ask(self, *arguments: str, host: str = "a1") -> str:
        """Run the client, and return its output."""
        answer = self.run(sys.executable, "client.py", *arguments, host=host)
        return answer.stdout + answer.stderr

    def states(self, host: str = "a1") -> dict[str, str]:
        """Return the states of the hosts, as one of them reports them."""
        answer = self.run(str(QUAESTOR), "hosts", "-o", "json", host=host)
        hosts = json.loads(answer.stdout)["hosts"] if answer.returncode == 0 else []
        return {each["name"]: each["state"] for each in hosts}

    def end(self, host: str, number: signal.Signals = signal.SIGTERM) -> None:
        """End a host through its launcher. If the launcher is killed, kill all of its descendants, too."""
        launcher = psutil.Process(self.pids.pop(host))
        below = launcher.children(recursive=True)
        for process in [launcher, *(below if number is signal.SIGKILL else [])]:
            process.send_signal(number)
        psutil.wait_procs([launcher, *below], timeout=PATIENCE_S)


def blocks(folder: Path) -> list[str]:
    """Return the commands of the README in their order, with the folders of this test."""
    page = (EXAMPLE / "README.md").read_text().replace("/tmp/station", str(folder))  # noqa: S108 - from the README
    return re.findall(r"^```sh\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="module")
def station(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Station]:
    """Yield both hosts, started as documented, but on free ports."""
    folder = tmp_path_factory.mktemp("station")
    shutil.copytree(EXAMPLE, folder, dirs_exist_ok=True)
    file = folder / "quaestor.cluster.config.yml"
    file.write_text(re.sub(r"(address: [0-9.]+)", rf"\1, adminPort: {free_port()}", file.read_text()))
    path = os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"]))
    made = Station(folder=folder, environment={**os.environ, "PATH": path})
    try:
        started = made.run("bash", "-ec", blocks(folder)[0])
        found = re.findall(r"in the background \(pid (\d+)\)", started.stderr + started.stdout)
        made.pids = dict(zip(("a2", "a1"), map(int, found), strict=False))
        assert started.returncode == 0, started.stderr
        wait_until(lambda: made.states() == {"a1": "here", "a2": "joined"}, PATIENCE_S, "the hosts to join each other")
        yield made
    finally:
        for host in list(made.pids):
            made.end(host)


@pytest.mark.long
def test__client__gets_an_answer_from_the_other_host(station: Station) -> None:
    first, second, third = blocks(station.folder)[1].splitlines()
    for command in (first, second):
        answer = station.run("bash", "-ec", command)
        assert 20 < float(answer.stdout) < 23, answer.stderr
    answer = station.run("bash", "-c", third)
    assert (answer.returncode, answer.stdout) == (1, "")
    assert answer.stderr == ("NoSuchActorError: Thermometer@a1: there is no actor Thermometer@a1; there are: none\n")


@pytest.mark.long
def test__crash__is_reported_and_followed_by_a_restart_on_its_host(station: Station) -> None:
    crash, how_often, tree, explain = blocks(station.folder)[2].splitlines()
    error = station.run("bash", "-c", crash).stderr
    assert error.startswith(
        "ActorFailedError: Thermometer: Thermometer@a2 crashed: ValueError: a program sent 'nonsense'"
    )
    # The next incarnation has measured only once.
    assert station.run("bash", "-ec", how_often).stdout == "1\n"
    wait_until(
        lambda: re.search(r"actor/Thermometer +running .*1 restarts", station.run("bash", "-ec", tree).stdout),
        PATIENCE_S,
        "the tree to show it",
    )
    explained = station.run("bash", "-ec", explain).stdout
    assert explained.startswith("actor Thermometer@a2: running")
    assert "ValueError: a program sent 'nonsense'" in explained
    events = station.run(str(QUAESTOR), "events", "Thermometer@a2", "-o", "json").stdout
    assert {event["subject"] for event in json.loads(events)["events"]} == {"actor/Thermometer"}
