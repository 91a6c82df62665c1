"""A real cluster for a test, with the `quaestor` command, real workers, real ports and folders of its own."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import threading
from dataclasses import dataclass, field
from itertools import filterfalse
from pathlib import Path
from tempfile import TemporaryDirectory
from textwrap import dedent, indent
from typing import Any

import psutil

from quaestor_actors.adapters.members.membership import NO_MEMBER_TAG, read_rlimit_tag
from testbed.command_line import quaestor
from testbed.ports import free_port
from testbed.processes import is_alive
from testbed.waiting import wait_until
from testbed.warm_start import WarmProcess

ROOT = Path(__file__).parents[2]
QUAESTOR = Path(sys.executable).with_name("quaestor")
WORKER = ROOT / "examples" / "hello_world" / "worker.py"

NEED_A_PROCESS = {"cluster", "load-balancer", "chaos", "registry", "apply", "plan", "check", "doctor"}
"""Commands that fork, or use gRPC on an event loop. Beside the gRPC threads of other tests they may deadlock."""

START_TIMEOUT_S = 60.0
COMMAND_TIMEOUT_S = 100.0
STOP_TIMEOUT_S = 60.0


@dataclass
class Cluster:
    """One cluster of sample workers and a balancer, started by the command line."""

    directory: Path
    worker_ports: tuple[int, ...]
    balancer_port: int
    name: str = "test"
    launcher: subprocess.Popen[bytes] | WarmProcess | None = None
    environment_extra: dict[str, str] = field(default_factory=dict)
    prefix: tuple[str, ...] = ()
    """A prefix for each command: `env`, or a program that runs it in a network of its own.

    With a prefix each command runs in a new process, without preloaded imports.
    """
    program: Path = QUAESTOR
    """The command that runs after a prefix."""

    @property
    def environment(self) -> dict[str, str]:
        """The environment of every command of this test."""
        return {
            **os.environ,
            "QUAESTOR_RUNTIME_DIR": str(self.directory / "run"),
            "QUAESTOR_LOG_DIR": str(self.directory / "log"),
            **self.environment_extra,
        }

    @property
    def output(self) -> str:
        """The output of the launcher so far."""
        return (self.directory / "launcher.out").read_text()

    def configure(self, *, shutdown_action: str = "Kill", agent_extra: str = "", cluster_extra: str = "") -> None:
        """Write the configuration files."""
        (self.directory / "quaestor.cluster.config.yml").write_text(
            f"""
clusterConfig:
  name: {self.name}
{cluster_extra}
agents:
  - agentType: Worker
    executablePath: {WORKER}
    commandLineArguments: "Worker {{Port}}"
    processCount: {len(self.worker_ports)}
    ports: {list(self.worker_ports)}
    serviceNames: [Worker]
    clusterShutdownAction: {shutdown_action}
{agent_extra}
  - agentType: LoadBalancer
"""
        )
        self.configure_balancer()

    def write(self, agents: str, *, cluster_extra: str = "") -> None:
        """Write a configuration with these agents, without a balancer."""
        text = f"clusterConfig:\n  name: {self.name}\n{indent(dedent(cluster_extra), '  ')}\nagents:\n{dedent(agents)}"
        replacement = self.directory / "new.yml"
        replacement.write_text(text)
        replacement.rename(self.directory / "quaestor.cluster.config.yml")

    def configure_balancer(self) -> None:
        """Write the balancer's file, which lists the workers."""
        (self.directory / "quaestor.loadbalancer.config.yml").write_text(
            f"""
loadBalancerConfig:
  hostName: 127.0.0.1
  port: {self.balancer_port}
agents:
  - agentType: Worker
    ports: {list(self.worker_ports)}
    serviceNames: [Worker]
"""
        )

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command, if possible in this process, as the start of a process takes most of the time."""
        # Only the main thread may change the environment.
        is_alone = threading.current_thread() is threading.main_thread()
        if self.prefix or not arguments or not is_alone or "--detach" in arguments:
            return self.run_process(*arguments)
        if arguments[0] in NEED_A_PROCESS:
            return self.run_warm(*arguments)
        answer = quaestor(*arguments, environment=self.environment)
        return subprocess.CompletedProcess(arguments, answer.code, answer.out, answer.err)

    def run_process(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a process of its own."""
        return subprocess.run(
            [*self.prefix, self.program, *arguments],
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )

    def run_warm(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a fork of a process that has imported quaestor."""
        with TemporaryDirectory() as folder:
            output, errors = Path(folder) / "output", Path(folder) / "errors"
            process = WarmProcess(arguments, environment=self.environment, output=output, errors=errors)
            code = process.wait(COMMAND_TIMEOUT_S)
            return subprocess.CompletedProcess(arguments, code, output.read_text(), errors.read_text())

    def launch(self, verb: str = "cluster", *, wait_for: str | None = "members serve") -> None:
        """Start the launcher, and wait for a text in its output."""
        (self.directory / "launcher.out").write_text("")
        self.start_launcher(verb, "-c", self.directory)
        if wait_for is not None:
            self.wait_for_output(wait_for)

    def start_launcher(self, *arguments: object) -> None:
        """Start `quaestor` with these arguments, and append its output to the launcher's."""
        output = self.directory / "launcher.out"
        if not self.prefix:
            self.launcher = WarmProcess(arguments, environment=self.environment, output=output)
            return
        with output.open("ab") as file:
            command = [*self.prefix, self.program, *map(str, arguments)]
            self.launcher = subprocess.Popen(command, env=self.environment, stdout=file, stderr=file)

    def wait_for_output(self, text: str) -> None:
        """Wait for a text in the launcher's output."""
        assert self.launcher is not None
        launcher = self.launcher

        def is_there() -> bool:
            assert launcher.poll() is None, f"the launcher ended: {self.output}"
            return text in self.output

        wait_until(is_there, timeout_s=START_TIMEOUT_S, what=f"{text!r} in the launcher's output")

    def status(self) -> dict[str, Any]:
        """Return the document of `quaestor status -o json`."""
        answer = self.run("status", "-o", "json", "--cluster", self.name)
        assert answer.returncode == 0, answer.stderr
        document: dict[str, Any] = json.loads(answer.stdout)
        return document

    def status_or_none(self) -> dict[str, Any] | None:
        """Return the status, or None while the tree does not answer."""
        answer = self.run("status", "-o", "json", "--cluster", self.name)
        return json.loads(answer.stdout) if answer.returncode == 0 else None

    def member(self, name: str) -> dict[str, Any]:
        """Return one member of the status."""
        return next(member for member in self.status()["members"] if member["member"] == name)

    def actor_pid(self, name: str) -> int:
        """Return the pid of one actor, as soon as it has one."""

        def found() -> int | None:
            actors = (self.status_or_none() or {"actors": []})["actors"]
            return next((actor["pid"] for actor in actors if actor["name"] == name), None)

        return wait_until(found, what=f"{name} to run") or 0

    def wait_for_member(self, name: str, state: str) -> dict[str, Any]:
        """Wait until a member is in a state, and return it."""

        def found() -> dict[str, Any] | None:
            members: list[dict[str, Any]] = self.status()["members"]
            return next((one for one in members if one["member"] == name and one["state"] == state), None)

        return wait_until(found, timeout_s=START_TIMEOUT_S, what=f"{name} to be {state}") or {}

    def wait_for_end(self) -> int:
        """Wait until the launcher ends by itself, and return its exit code."""
        assert self.launcher is not None
        return self.launcher.wait(STOP_TIMEOUT_S)

    def told(self, name: str) -> list[str]:
        """Return the launcher's lines about a member or agent, without the times."""
        lines = (line.partition(" ")[2] for line in self.output.splitlines())
        return [line.removeprefix(name).strip() for line in lines if line.split()[:1] == [name]]

    def actor_is_replaced(self, name: str, former: int) -> bool:
        """Return whether an actor runs under another pid than its former one."""
        actors = (self.status_or_none() or {"actors": []})["actors"]
        return any(each["name"] == name and each["state"] == "running" and each["pid"] != former for each in actors)

    def processes(self) -> list[psutil.Process]:
        """Return the launcher, every actor and every member, but not the members' output relays."""
        assert self.launcher is not None
        launcher = psutil.Process(self.launcher.pid)
        return [launcher, *filterfalse(is_output_relay, launcher.children(recursive=True))]

    def stop(self, number: signal.Signals = signal.SIGTERM, *, timeout_s: float = STOP_TIMEOUT_S) -> int:
        """End the launcher with a signal and return its exit code."""
        assert self.launcher is not None
        self.launcher.send_signal(number)
        return self.launcher.wait(timeout_s)

    def clean_up(self) -> None:
        """Kill all remaining processes by pid. A test of an orderly stop stops the cluster itself."""
        if self.launcher is None:
            return
        if self.launcher.poll() is None:
            # It would restart the others.
            self.launcher.kill()
            self.launcher.wait()
        # An actor may just be starting a member.
        while left := self.relatives():
            for process in left:
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()
            wait_until(lambda left=left: not any(map(is_alive, left)), what="all processes to end")

    def relatives(self) -> list[psutil.Process]:
        """Return every live process of this test: members by their environment, actors by their parents.

        An actor's own environment cannot be read from outside, because its title is written over it.
        """
        mark = self.environment["QUAESTOR_RUNTIME_DIR"]
        found = {
            process
            for process in psutil.process_iter()
            if process.pid != os.getpid() and _environment(process).get("QUAESTOR_RUNTIME_DIR") == mark
        }
        if self.launcher is not None and self.launcher.poll() is None:
            with contextlib.suppress(psutil.NoSuchProcess):
                found.add(psutil.Process(self.launcher.pid))
        for file in Path(mark).glob("*/admin.pid"):
            with contextlib.suppress(psutil.NoSuchProcess, FileNotFoundError, ValueError, IndexError):
                admin = psutil.Process(int(file.read_text().split()[0]))
                found |= {admin, *filterfalse(is_output_relay, admin.children(recursive=True))}
        return sorted(filter(is_alive, found), key=lambda process: process.pid)


def is_output_relay(process: psutil.Process) -> bool:
    """Return whether a process copies a member's output. It ends by itself after the member."""
    return read_rlimit_tag(process.pid) == NO_MEMBER_TAG


def _environment(process: psutil.Process) -> dict[str, str]:
    try:
        return process.environ()
    except psutil.NoSuchProcess, psutil.AccessDenied:
        return {}


def make_cluster(directory: Path, *, workers: int = 2) -> Cluster:
    """Return a configured cluster on free ports, without starting it."""
    cluster = Cluster(
        directory=directory,
        worker_ports=tuple(free_port() for _ in range(workers)),
        balancer_port=free_port(),
    )
    cluster.configure()
    return cluster
