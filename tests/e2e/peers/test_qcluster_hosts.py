"""QCluster's programs on several machines, with their files as they are and a cookie."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from testbed.peer_hosts import PeerHost, PeerHosts
from testbed.waiting import wait_until

EXAMPLES = Path(__file__).parents[3] / "examples" / "peers"
WITH_NAMES = ("sh", "-c", 'mount --bind "$1" /etc/hosts && shift && exec "$@"', "sh")
"""The words before a file like /etc/hosts, and before the command that finds names there."""

pytestmark = pytest.mark.long


class Service:
    """The example on a machine."""

    def __init__(self, host: PeerHost, configuration: Mapping[str, Any]) -> None:
        """Start it in the folder of the machine's cookie. It finds the names in the file beside that folder."""
        self.identifier = configuration["identifier"]
        folder = host.cookie.parent
        words = (*host.prefix, *WITH_NAMES, str(folder.parent / "hosts"))
        file = folder / f"{self.identifier}.json"
        file.write_text(json.dumps({**configuration, "cookieFile": "cookie"}))
        self._output = folder / f"{self.identifier}.out"
        with self._output.open("wb") as output:
            self.process = subprocess.Popen(
                [*words, sys.executable, str(EXAMPLES / "qcluster_service.py"), file.name],
                cwd=folder,
                env={**os.environ, "QUAESTOR_PEERS_DIR": str(host.folder)},
                stdout=output,
                stderr=output,
            )

    @property
    def output(self) -> str:
        """Everything that it has said."""
        return self._output.read_text()

    @property
    def last(self) -> str:
        """The last line that it has said."""
        return self.output.strip().rpartition("\n")[2]

    def end(self) -> None:
        """End it by force."""
        self.process.kill()
        self.process.wait()


Start = Callable[[PeerHost, Mapping[str, Any]], Service]


@pytest.fixture
def start(hosts: PeerHosts, tmp_path: Path) -> Iterator[Start]:
    """Return a function that starts the example on a machine."""
    names = [f"{address} a{number}" for number, address in enumerate(hosts.addresses, 1)]
    (tmp_path / "hosts").write_text("\n".join(["127.0.0.1 localhost", *names, ""]))
    with ExitStack() as ends:

        def start_service(host: PeerHost, configuration: Mapping[str, Any]) -> Service:
            service = Service(host, configuration)
            ends.callback(service.end)
            return service

        yield start_service


def configuration(name: str, places: Mapping[str, str]) -> dict[str, Any]:
    """Return the example's file of a peer, with other hosts in the place of `localhost`."""
    given = json.loads((EXAMPLES / f"{name}.json").read_text())
    given["listen_host"] = places[name]
    given["peers"] = [
        {**each, "host": places[each["identifier"]]} for each in given["peers"] if each["identifier"] in places
    ]
    return dict(given)


def agree(services: list[Service]) -> str:
    """Return the leader that all of them name; empty: they do not agree."""
    first, *others = ({each.last.partition(" leads")[0]} for each in services)
    leader = first.intersection(*others, {service.identifier for service in services})
    return next(iter(leader), "")


@pytest.mark.before_release
def test__the_example_files_on_three_machines__one_leads_and_another_one_after_its_machine(
    hosts: PeerHosts, start: Start
) -> None:
    places = dict(zip(("server_a", "server_b", "server_c"), ("a1", "a2", "a3"), strict=True))
    services = [start(host, configuration(name, places)) for host, name in zip(hosts, places, strict=True)]
    leader = wait_until(lambda: agree(services), what="a leader")
    lost = next(each for each in services if each.identifier == leader)
    hosts[services.index(lost)].kill()
    others = [each for each in services if each is not lost]
    wait_until(lambda: agree(others), what="the next leader")
