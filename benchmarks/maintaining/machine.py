"""A machine behind the manual's firewall: a network namespace, with its own directories and peers daemon."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import psutil
from balancing.children import ChildError
from testbed.cluster import QUAESTOR
from testbed.firewall import load_rules
from testbed.host_networks import HostNetworks
from testbed.waiting import wait_until

from maintaining.load import BALANCER_PORT

XDS_PORT = 18000
PROCESS_KINDS = {
    "trees": (": actor system",),
    "members": ("versioned_service.py", "load.py write"),
    "etcds": ("--initial-cluster",),
}
"""The words in a command line by which the processes are recognised whose restarts are counted."""


class Machine:
    """One machine, on which commands are typed."""

    def __init__(self, networks: HostNetworks, number: int, base: Path) -> None:
        """Prepare it, without a configuration. Numbers count from 0."""
        self._networks, self._number = networks, number
        self.name, self.address = f"a{number + 1}", networks.addresses[number]
        self.directory = base / self.name
        (self.directory / "conf").mkdir(parents=True)
        self.environment = {
            **os.environ,
            "QUAESTOR_RUNTIME_DIR": str(self.directory / "run"),
            "QUAESTOR_LOG_DIR": str(self.directory / "log"),
            "QUAESTOR_PEERS_DIR": str(self.directory / "peers"),
        }
        load_rules(networks, number, f"tcp dport {{ {BALANCER_PORT}, {XDS_PORT} }} accept")

    def spawn(self, *command: str | Path, **variables: str) -> subprocess.Popen[str]:
        """Start a program in the configuration's directory."""
        return subprocess.Popen(
            [*self._networks.prefix(self._number), *command],
            cwd=self.directory / "conf",
            env=self.environment | variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def run(self, *arguments: str) -> str:
        """Run a command that must succeed, and return its output."""
        process = self.spawn(QUAESTOR, *arguments)
        output = process.communicate()[0]
        if process.returncode:
            raise ChildError(f"`quaestor {arguments[0]}` on {self.name} exited with {process.returncode}: {output}")
        return output

    def _list_processes(self) -> dict[psutil.Process, str]:
        found = {}
        command = ["ip", "netns", "pids", self._networks.names[self._number]]
        for pid in subprocess.check_output(command).split():
            with suppress(psutil.NoSuchProcess):
                process = psutil.Process(int(pid))
                found[process] = " ".join(process.cmdline())
        return found

    def find_processes(self, words: Collection[str]) -> set[psutil.Process]:
        """Return the machine's processes with one of these words in their command lines."""
        return {process for process, line in self._list_processes().items() if any(word in line for word in words)}

    def _kill(self, *words: str) -> None:
        def are_all_gone() -> bool:
            found = self.find_processes(words)
            for process in sorted(found, key=lambda each: each.pid):
                with suppress(psutil.NoSuchProcess):
                    process.kill()
            return not found

        wait_until(are_all_gone, what=f"the processes of {self.name} to end")

    def kill_tree(self) -> None:
        """Kill the launcher and all actors."""
        self._kill("quaestor: shop:", " cluster ")

    def cut_power(self) -> None:
        """End everything without a word to other machines, and lose the runtime directory."""
        self._networks.pull(self._number)
        self._kill("")
        shutil.rmtree(self.directory / "run", ignore_errors=True)

    def boot(self) -> None:
        """Start the cluster, if the machine has been a host."""
        self._networks.plug(self._number)
        if (self.directory / "log" / "shop").exists():
            self.run("cluster", "--detach")
