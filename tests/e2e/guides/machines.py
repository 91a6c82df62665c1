"""Three machines for the guides. Each is a network namespace behind the manual's firewall."""

import os
import re
from contextlib import ExitStack, contextmanager

import pytest
from e2e.clusters.http_load import PATH
from support.followed_page import INSTALLED, follow, replaced, shell, split_into_steps, type_in
from testbed.firewall import load_rules, why_impossible
from testbed.host_networks import host_networks

ADDRESSES = {"a1": "10.0.0.7", "a2": "10.0.0.8", "a3": "10.0.0.9"}
PLACE = re.compile(r"On \*\*(a\d)\*\*")
"""Says where the reader types, until the guide names another place."""


class Machines:
    """A shell on each machine. The reader begins in a1's home, and on the others in the project's directory."""

    def __init__(self, directory, networks, stack, *, project, port):
        self.directory, self.networks, self.shells = directory, networks, {}
        self.folders = {host: directory / host / project for host in ADDRESSES}
        (directory / "ssh").write_text(f'cd "{directory}/$1" && shift && exec "$@"')
        for number, host in enumerate(ADDRESSES):
            load_rules(networks, number, f"tcp dport {port} accept")
            home = directory / host
            (folder := home if host == "a1" else self.folders[host]).mkdir(parents=True)
            environment = os.environ | {
                "PATH": PATH,
                "VIRTUAL_ENV": str(directory / "venv"),
                "RSYNC_RSH": f"sh {directory}/ssh",
                "QUAESTOR_SECRETS_DIR": str(home / "secrets"),
                "QUAESTOR_PEERS_DIR": str(home / "peers"),
            }
            opened = stack.enter_context(shell(folder, environment, state=home, prefix=networks.prefix(number)))
            type_in(opened, "stty columns 400 <&1")
            self.shells[host] = opened

    def follow(self, text, *, before=lambda _step: None):
        """Follow a part of a guide, and call `before` with the text of each step. Return the commands' outputs."""
        # The namespaces share one file system.
        places = {"etcd: true": "etcd: {dataDirectory: ../shared/etcd}", "/home/you": str(self.directory / "a3")}
        places |= dict(zip(ADDRESSES.values(), self.networks.addresses, strict=True))
        host, given, done = "a1", dict(INSTALLED), {}
        for step in split_into_steps(replaced(text, places)):
            host = [host, *PLACE.findall(step)][-1]
            before(step)
            for command, output in follow(step, self.shells[host], folder=self.folders[host], given=given):
                done[command] = output
                if command.startswith("quaestor hosts admit"):
                    given["qj1-TOKEN"] = re.findall(r"qj1-\S+", output)[0]
        return done


@contextmanager
def run_machines(directory, *, project, port):
    """The firewall lets `port` through, beside those of quaestor and the members."""
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with host_networks(len(ADDRESSES)) as networks, ExitStack() as stack:
        yield Machines(directory, networks, stack, project=project, port=port)
