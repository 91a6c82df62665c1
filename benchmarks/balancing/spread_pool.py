"""Runs a pool on hosts in network namespaces, which can be slow or far away."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import Literal, NamedTuple

from testbed.cluster import ROOT
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.switched_networks import SwitchedNetworks, switched_networks

from balancing.children import ChildError
from balancing.web_pool import WORKERS

_BALANCER_PORT, _GATEWAY_PORT = 22150, 22800
_OF_SEVERAL_HOSTS = 'applyChanges: manual\netcd: {dataDirectory: "{env:ETCD_DIRECTORY}"}'
_AGENTS = """
  LoadBalancer: {{}}
  W:
    executablePath: {python}
    commandLineArguments: -m balancing.{worker} {{Port}}
    hosts: [{hosts}]
    processCount: {count}
    serviceNames: [W]
    {probe}
loadBalancerConfig:
  port: {port}
  services:
    W:
      queue: true
      requestCapacity: 1
      {gateway}
"""


class Host(NamedTuple):
    has_members: bool = True
    slowness: float = 1
    round_trip_s: float = 0


class SpreadPool(NamedTuple):
    networks: SwitchedNetworks
    """Those of the hosts a1, a2 and so on, and `near` and `far` for clients. `far` begins without a delay."""
    hosts: list[HostCluster]

    @property
    def balancers(self) -> str:
        return " ".join(f"{each.address}:{_BALANCER_PORT}" for each in self.hosts)

    def gateway(self, host: str) -> str:
        return f"{self.networks.address(host)}:{_GATEWAY_PORT}"


def _describe_agents(worker: str, hosts: Mapping[str, Host]) -> str:
    working = [name for name, host in hosts.items() if host.has_members]
    is_http = worker == "web_worker"
    return _AGENTS.format(
        python=sys.executable,
        worker=worker,
        hosts=", ".join(working),
        count=WORKERS // len(working),
        probe="probe: tcp" if is_http else "",
        port=_BALANCER_PORT,
        gateway=f"gateway: {{host: 0.0.0.0, port: {_GATEWAY_PORT}}}" if is_http else "",
    )


def _start(hosts: Sequence[HostCluster]) -> None:
    try:
        if len(hosts) > 1:
            start_hosts(hosts)
        else:
            hosts[0].launch(wait_for="members serve")
    except AssertionError as error:
        raise ChildError(error) from error
    if (waited := hosts[0].run("wait")).returncode:
        raise ChildError(f"the pool is not ready: {waited.stdout}{waited.stderr}")


@contextmanager
def run_spread_pool(parent: Path, worker: Literal["web_worker", "sdk_worker"], *wanted: Host) -> Iterator[SpreadPool]:
    """Divide the members evenly among the hosts that have any. The addresses rise in the order of the hosts."""
    named = {f"a{number}": each for number, each in enumerate(wanted, start=1)}
    with switched_networks(*named, "near", "far") as networks, ExitStack() as running:
        hosts = make_hosts(
            Path(mkdtemp(dir=parent)),
            addresses=[networks.address(name) for name in named],
            agents=_describe_agents(worker, named),
            cluster_extra=_OF_SEVERAL_HOSTS if len(wanted) > 1 else "",
        )
        for host in hosts:
            networks.delay(host.host, named[host.host].round_trip_s)
            host.prefix = networks.prefix(host.host)
            host.environment_extra = {
                "QUAESTOR_PEERS_DIR": str(host.directory / "peers"),
                "ETCD_DIRECTORY": str(host.directory / "etcd"),
                "PYTHONPATH": str(ROOT / "benchmarks"),
                "WORKER_ADDRESS": host.address,
                "WORKER_SLOWNESS": str(named[host.host].slowness),
            }
            running.callback(host.clean_up)
        _start(hosts)
        yield SpreadPool(networks, hosts)
