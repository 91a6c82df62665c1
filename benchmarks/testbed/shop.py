"""A cluster that looks like one in use, for the page: services with load, plain programs, a group, several hosts."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from testbed.api_cluster import ApiClient, api_keys
from testbed.cluster import Cluster
from testbed.etcd import run_etcd
from testbed.groups import run_groups
from testbed.host_cluster import make_hosts, start_hosts
from testbed.ports import free_port

WORKER = Path(__file__).with_name("shop_worker.py")
PLAIN = ("Crawler", "Exporter", "Importer", "Reports", "Thumbnails", "Webhooks")


def service(name: str, count: int, rate: int, *, group: str = "", services: str = "") -> str:
    """Return an agent whose members serve gRPC."""
    return f"""
- agentType: {name}
  commandLineArguments: "{services or name} {{Port}} {rate} {group}"
  environmentVariables: {{ADDRESS: "{{HostName}}", RELEASE: one}}
  processCount: {count}
  serviceNames: [{services or name}]
  startupWaitSeconds: 60
  settleSeconds: 1
  drainSeconds: 0.2
  clusterShutdownAction: Kill
  executablePath: {WORKER}
"""


def program(name: str, count: int, directory: Path, *, keys: str = "") -> str:
    """Return an agent whose members write what comes into NAME.says, and fail with the text of NAME.fails."""
    says, fails = directory / f"{name}.says", directory / f"{name}.fails"
    says.touch()
    return f"""
- agentType: "{name}"
  executablePath: /bin/sh
  commandLineArguments: -c 'test -e "$FAILS" && cat "$FAILS" && exit 1; echo started; exec tail -n 0 -f "$SAYS"'
  environmentVariables: {{SAYS: "{says}", FAILS: "{fails}"}}
  processCount: {count}
  probe: none
  backoffInitialSeconds: 25
  clusterShutdownAction: Kill
  {keys}
"""


def job(name: str, directory: Path, *, schedule: str = "manual") -> str:
    """Return a job whose runs fail with the text of NAME.fails."""
    return f"""
- agentType: {name}
  executablePath: /bin/sh
  commandLineArguments: -c 'echo "reading the orders"; test -e "$FAILS" && cat "$FAILS" && exit 1; echo "saved"'
  environmentVariables: {{FAILS: "{directory / f"{name}.fails"}"}}
  schedule: "{schedule}"
"""


def sleepers(count: int, names: Sequence[str] = PLAIN) -> str:
    """Return agents that have so many idle members together."""
    shares = {name: len(range(place, count, len(names))) for place, name in enumerate(names[:count])}
    return "".join(
        f"- {{agentType: {name}, executablePath: /bin/sleep, commandLineArguments: '100000', processCount: {share},"
        " probe: none, clusterShutdownAction: Kill}\n"
        for name, share in shares.items()
    )


def usual_agents(members: int, directory: Path) -> str:
    """Return the agents of one host with a job, and so many members: 4, or at least 7."""
    few = service("Checkout", 3, 120) + program("Mailer", 1, directory, keys="dependsOn: [Checkout]")
    few += job("NightlyDatabaseBackup", directory, schedule="30 2 29 2 *")
    if members == 4:
        return few
    invoices = program("Invoices", 1, directory, keys="intensity: 1")
    return few + service("Search", 2, 40, group="indexing") + invoices + sleepers(members - 7)


@dataclass(frozen=True)
class Shop:
    """The running hosts, each with a client of its API."""

    directory: Path
    hosts: list[Cluster]
    """Each is a `HostCluster` if there are several."""
    apis: list[ApiClient]

    @property
    def url(self) -> str:
        """The address of the first host's page."""
        return f"http://127.0.0.1:{self.apis[0].port}/"

    def member(self, name: str) -> dict:
        """Return a member as `quaestor status` shows it."""
        member, _, host = name.partition("@")
        members = self.hosts[0].status()["members"]
        return next(each for each in members if (each["member"], each.get("cluster_host", "")) == (member, host))

    def kill(self, name: str) -> None:
        """Kill the process of a member."""
        os.kill(self.member(name)["pid"], signal.SIGKILL)

    def make_fail(self, name: str, last_words: str) -> None:
        """Kill a member of a `program`, and let each next process of its agent fail."""
        (self.directory / f"{name.partition('/')[0]}.fails").write_text(f"{last_words}\n")
        self.kill(name)

    def mend(self, agent: str) -> None:
        """Let the next processes of a `program` run."""
        (self.directory / f"{agent}.fails").unlink()

    def say(self, agent: str, output: bytes) -> None:
        """Have the members of a `program` write this."""
        with (self.directory / f"{agent}.says").open("ab") as file:
            file.write(output)

    def edit(self, before: str, after: str) -> None:
        """Change the configuration file of each host. It waits for `apply`."""
        for host in self.hosts:
            file = host.directory / "quaestor.cluster.config.yml"
            assert before in file.read_text()
            file.write_text(file.read_text().replace(before, after))


@contextmanager
def running_shop(
    directory: Path,
    agents: str,
    *,
    hosts: int = 1,
    without_api: int | None = None,
    balancer: str = "",
    api: str = "",
    others: Sequence[str] = (),
) -> Iterator[Shop]:
    """Run the agents and a balancer on each host; yield when all members serve.

    Args:
        directory: of the test.
        agents: in YAML.
        hosts: their number.
        without_api: the place of a host that has no API.
        balancer: further keys of `loadBalancerConfig`.
        api: further keys of `api`, in which `FIRST_PORT` is the port of the first host's API.
        others: further lines of `clusterConfig`.
    """
    agents += "- agentType: LoadBalancer\n"
    last_key = "applyChanges: manual"
    keys = "\n".join([*others, last_key])
    made = [Cluster(directory=directory, worker_ports=(), balancer_port=0, name="shop")]
    if hosts == 1:
        made[0].write(agents, cluster_extra=keys)
    else:
        addresses = [f"127.0.0.{number + 1}" for number in range(hosts)]
        made = make_hosts(directory, addresses=addresses, agents=agents, cluster_extra=keys, name="shop")
    ports, balancer_port = [free_port() for _ in made], free_port()
    # The path of a Unix socket must be short.
    with TemporaryDirectory() as folder, run_etcd(Path(folder)) as etcd, run_groups(Path(folder) / "peers") as groups:
        for place, (host, port) in enumerate(zip(made, ports, strict=True)):
            host.environment_extra |= {"QUAESTOR_PEERS_DIR": str(groups.folder), "SHOP_ETCD": etcd.nodes[0].address}
            file = host.directory / "quaestor.loadbalancer.config.yml"
            file.write_text(f"loadBalancerConfig: {{port: {balancer_port}, {balancer}}}\n")
            file = host.directory / "quaestor.cluster.config.yml"
            if place != without_api:
                section = api_keys(directory, port, tls=api.replace("FIRST_PORT", str(ports[0])))
                file.write_text(file.read_text().replace(last_key, f"{last_key}\n  {section}"))
        try:
            if hosts == 1:
                made[0].launch()
            else:
                start_hosts(made)
            made[0].wait_for_output("api on http")
            yield Shop(directory, made, [ApiClient(port) for port in ports])
        finally:
            for host in made:
                host.clean_up()
