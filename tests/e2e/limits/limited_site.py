"""A cluster whose members have limits, with what the kernel says about them. The members are shell scripts."""

from __future__ import annotations

import importlib
import json
import os
import pwd
import re
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from uuid import uuid4

import psutil
import pytest
from testbed.cluster import QUAESTOR
from testbed.command_line import quaestor
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks

GROUPS = Path("/sys/fs/cgroup")
HAS_SYSTEMD = Path("/run/systemd/system").is_dir()
USER = "nobody"
PATIENCE_S = 240.0
"""An emulated processor is twenty times as slow."""
PRELOADED = (
    *("config", "cli.doctor.clusters", "cli.doctor.configuration"),
    *(f"cli.commands.{verb}" for verb in ("apply", "check", "doctor", "install_service", "status")),
)
KILLED = "killed for memory at 30 MB: it has reached its memoryLimitMegabytes"

MEMBER = """\
#!/bin/sh
read -r group < /proc/self/cgroup
echo "$$ $group" >> starts/$1
if [ $1 = Busy ]; then
  read -r first _ < starts/Busy
  if [ $first != $$ ] && kill -0 $first; then touch beside; fi
  while :; do :; done &
fi
until rm starts/$1.grow 2> /dev/null; do sleep 1; done
head -c 100000000 /dev/zero | tail > /dev/null
exec sleep 100000
"""
"""Notes its group first, and whether it runs beside the first process. Only its children take the processor and,
on request, 100 MB."""


def _has_controllers() -> bool:
    file = GROUPS / "cgroup.controllers"
    return file.exists() and {"cpu", "memory"} <= set(file.read_text().split())


needs_cgroup_v2 = pytest.mark.skipif(
    os.geteuid() != 0 or not _has_controllers(),
    reason="needs root, and cgroup v2 with the controllers cpu and memory: `make limits` has a machine with both",
)


@dataclass
class Site:
    """The folder of a cluster, and the user that runs it."""

    folder: Path
    user: str
    name: str
    variables: dict[str, str]
    launchers: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def as_user(self) -> list[str]:
        """The beginning of a command that runs as the cluster's user."""
        entry = pwd.getpwnam(self.user)
        ids = (f"--reuid={entry.pw_uid}", f"--regid={entry.pw_gid}", "--clear-groups")
        return ["setpriv", *ids, "env", *(f"{name}={value}" for name, value in self.variables.items())]

    @property
    def launching(self) -> list[str]:
        return [str(QUAESTOR), "cluster", "-c", str(self.folder)]

    @property
    def output(self) -> str:
        """What the launchers that `launch` has started have printed."""
        return (self.folder / "output").read_text()

    def configure(self, **agents: str) -> None:
        """Write a configuration with these agents, each with its further keys."""
        lines = []
        for name, keys in agents.items():
            of_service = "" if "schedule" in keys else "probe: none, settleSeconds: 1, "
            common = f"executablePath: ./member, commandLineArguments: {name}, stopSignal: SIGKILL"
            lines.append(f"  {name}: {{{common}, {of_service}{keys}}}\n")
        (self.folder / "new").write_text(
            f"clusterConfig: {{name: {self.name}, applyChanges: manual}}\nagents:\n{''.join(lines)}"
        )
        (self.folder / "new").rename(self.folder / "quaestor.cluster.config.yml")

    def run(self, *command: object) -> str:
        """Run a command as the cluster's user, and return all its output."""
        words = [*self.as_user, *map(str, command)]
        done = subprocess.run(
            words, cwd=self.folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def quaestor(self, *arguments: object, as_root: bool = False) -> str:
        """Run a command as the cluster's user, and return all its output.

        It runs in a fork of this process: an emulated processor needs ten seconds for the imports of a new one.
        """
        entry = pwd.getpwnam("root" if as_root else self.user)
        with TemporaryFile("w+") as output:
            if (pid := os.fork()) == 0:
                try:
                    os.chdir(self.folder)
                    os.setgid(entry.pw_gid)
                    os.setuid(entry.pw_uid)
                    answer = quaestor(*map(str, arguments), environment={**os.environ, **self.variables})
                    output.write(answer.out + answer.err)
                finally:
                    output.write(traceback.format_exc() if sys.exception() else "")
                    output.flush()
                    os._exit(0)
            os.waitpid(pid, 0)
            output.seek(0)
            text = output.read()
        sys.stdout.write(f"\n$ quaestor {' '.join(map(str, arguments))}\n{'' if 'json' in arguments else text}")
        return text

    def limit_findings(self) -> list[dict[str, str]]:
        """Return what `doctor` finds about limits."""
        output = self.quaestor("doctor", "-o", "json")
        document, _ = json.JSONDecoder().raw_decode(output[output.index("{") :])
        return [each for each in document["findings"] if each["check"] == "limits"]

    def launch(self, *command: str) -> None:
        """Start a launcher, and wait until its members serve."""
        with (self.folder / "output").open("wb") as output:
            launcher = subprocess.Popen(command, cwd=self.folder, stdout=output, stderr=output)
        self.launchers.append(launcher)

        def serves() -> bool:
            assert launcher.poll() is None, self.output
            return bool(re.search(r"members? serves?", self.output))

        wait_until(serves, PATIENCE_S, "the members to serve")

    def starts(self, agent: str, count: int) -> list[tuple[int, Path]]:
        """Wait until an agent has started so many processes; return the pid and the first group of each."""
        file = self.folder / "starts" / agent
        wait_until(lambda: file.exists() and file.read_text().count("\n") >= count, PATIENCE_S, f"starts of {agent}")
        found = [line.split(" 0::/") for line in file.read_text().splitlines()]
        assert len(found) == count
        return [(int(pid), GROUPS / group) for pid, group in found]

    def grow(self, agent: str) -> None:
        """Have a member of the agent take 100 MB."""
        (self.folder / "starts" / f"{agent}.grow").touch()

    def see_kill(self, agent: str, count: int) -> None:
        """Have a member of an agent with 30 MB grow, and see it killed for that; `count` processes were started."""
        _, group = self.starts(agent, count)[-1]
        self.grow(agent)
        self.starts(agent, count + 1)
        wait_until(lambda: not group.exists(), PATIENCE_S, "the removal of the group")
        wait_until(lambda: self.last_failure(f"{agent}/1").startswith(KILLED), PATIENCE_S, "the reason")

    def last_failure(self, member: str) -> str:
        members = json.loads(self.quaestor("status", "-o", "json"))["members"]
        return next(each["last_failure"] or "" for each in members if each["member"] == member)


def processor_share(group: Path, seconds: float = 5.0) -> float:
    """Return how many processors a group keeps busy during some seconds."""

    def used_s() -> float:
        return int((group / "cpu.stat").read_text().split()[1]) / 1_000_000

    began, before = time.monotonic(), used_s()
    time.sleep(seconds)
    return (used_s() - before) / (time.monotonic() - began)


def is_alive(pid: int) -> bool:
    return read_start_ticks(pid) is not None


def command_in(message: str, word: str) -> str:
    """Return the first command of a message that has a word."""
    return str(next(each for each in re.findall(r"`([^`]+)`", message) if word in each))


@contextmanager
def site_of(user: str) -> Iterator[Site]:
    """Make the folder of a cluster; at the end, stop its launchers and members."""
    for module in PRELOADED:
        importlib.import_module(f"quaestor_actors.{module}")
    with TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "member").write_text(MEMBER)
        (folder / "member").chmod(0o755)
        (folder / "starts").mkdir()
        (folder / "starts").chmod(0o777)
        folder.chmod(0o755)
        os.chown(folder, pwd.getpwnam(user).pw_uid, -1)
        variables = {"HOME": name, "QUAESTOR_RUNTIME_DIR": f"{name}/run", "QUAESTOR_LOG_DIR": f"{name}/log"}
        site = Site(folder, user, f"limits-{uuid4().hex[:8]}", variables)
        try:
            yield site
        finally:
            for launcher in site.launchers:
                launcher.terminate()
                launcher.wait(PATIENCE_S)
            for file in (folder / "starts").iterdir():
                for line in file.read_text().splitlines():
                    _kill_member(int(line.split()[0]), folder)


def _kill_member(pid: int, folder: Path) -> None:
    with suppress(psutil.NoSuchProcess, ProcessLookupError):
        if psutil.Process(pid).cwd() == str(folder):
            os.killpg(pid, signal.SIGKILL)
