"""Ten failures that wake operators, staged with real programs beside a service that is well."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from textwrap import indent

from support.certificates import Authority
from support.small_disks import small_disk
from support.small_memory import ALLOCATE, small_group
from testbed.cluster import Cluster, make_cluster
from testbed.etcd import run_etcd
from testbed.waiting import wait_until

LISTENS = """\
import socket, sys, time
server = socket.create_server(("localhost", int(sys.argv[1])))
print("serves on", sys.argv[1], flush=True)
"""
"""The beginning of a program that accepts connections."""

WAITS = "time.sleep(1e6)\n"

TLS_SERVER = """\
import sys, grpc
from concurrent.futures import ThreadPoolExecutor
port, chain, key = sys.argv[1:]
server = grpc.server(ThreadPoolExecutor())
pair = open(key, "rb").read(), open(chain, "rb").read()
server.add_secure_port(f"localhost:{port}", grpc.ssl_server_credentials([pair]))
server.start()
server.wait_for_termination()
"""


@dataclass(kw_only=True)
class Scene:
    """What surrounds the service that fails."""

    folder: Path
    port: int
    """Of the service."""
    names: dict[str, object] = field(default_factory=dict)
    """Names in the keys of a failure, such as `{root}`."""
    prefix: tuple[str, ...] = ()
    """Of every command."""
    breaks: Callable[[], None] = lambda: None
    """What fails after the start of the cluster."""


@contextmanager
def _nothing(_: Scene) -> Iterator[None]:
    yield


@dataclass(frozen=True, kw_only=True)
class Failure:
    """A failure of the agent Shop, or of what it needs."""

    program: str
    """The text of server.py."""
    keys: str = "probe: tcp"
    """Further keys of the agent."""
    arguments: str = "server.py {Port}"
    others: str = ""
    """Other agents."""
    surroundings: Callable[[Scene], AbstractContextManager[None]] = _nothing
    state: str = "backing_off"
    """The state in which the service is shown."""
    failures: int = 2
    """How often it has failed by then."""


@contextmanager
def _taken_port(scene: Scene) -> Iterator[None]:
    command = [sys.executable, "-S", "-c", LISTENS + WAITS, str(scene.port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as other:
        assert other.stdout is not None
        assert other.stdout.readline()
        yield
        other.kill()


@contextmanager
def _certificate_of_another_host(scene: Scene) -> Iterator[None]:
    authority = Authority(scene.folder)
    chain, key = authority.issue("shop.example.net")
    scene.names |= {"chain": chain, "key": key, "root": authority.root_file}
    yield


@contextmanager
def _small_disk(scene: Scene) -> Iterator[None]:
    logs = scene.folder / "log"
    logs.mkdir()
    with small_disk(logs, "size=128k") as prefix:
        scene.prefix = tuple(prefix)
        yield


@contextmanager
def _little_memory(scene: Scene) -> Iterator[None]:
    with small_group() as group:
        scene.names["group"] = group / "cgroup.procs"
        yield


@contextmanager
def _mortal_etcd(scene: Scene) -> Iterator[None]:
    with run_etcd(scene.folder) as etcd:
        scene.names["etcd"] = etcd.nodes[0].endpoint[1]
        scene.breaks = etcd.kill
        yield


FAILURES = {
    "A program does not start": Failure(program="import shop\n\nshop.serve()\n"),
    "A port is taken": Failure(program=LISTENS, keys="probe: http\nprobeTimeoutSeconds: 1", surroundings=_taken_port),
    "A service hangs": Failure(program=LISTENS + WAITS, keys="startupWaitSeconds: 6\nprobeTimeoutSeconds: 2"),
    "A certificate is wrong": Failure(
        program=TLS_SERVER,
        arguments="server.py {Port} {chain} {key}",
        keys="useTLS: true\ncaCertificateFile: {root}\nstartupWaitSeconds: 3",
        surroundings=_certificate_of_another_host,
    ),
    "A service needs too much memory": Failure(
        program=ALLOCATE, arguments="server.py {group}", surroundings=_little_memory
    ),
    "A disk is full": Failure(
        program=f'{LISTENS}sales = open("log/sales", "a")\nwhile sales.write("sold" * 2000):\n    time.sleep(0.01)\n',
        surroundings=_small_disk,
    ),
    "etcd does not answer": Failure(
        program=LISTENS + WAITS,
        others="- agentType: KeyValueStore\n  processCount: 0\n  ports: [{etcd}]\n",
        surroundings=_mortal_etcd,
        state="serving",
        failures=0,
    ),
    "A directory is missing": Failure(
        program=LISTENS, keys="probe: tcp\nworkingDirectory: /srv/shop/current", state="pending", failures=0
    ),
}


@contextmanager
def staged(failure: Failure, folder: Path) -> Iterator[Cluster]:
    """Run a cluster until the block ends; one of its services, Shop/1, has failed."""
    cluster = make_cluster(folder, workers=1)
    (port,) = cluster.worker_ports
    scene = Scene(folder=folder, port=port)
    with ExitStack() as at_end:
        at_end.enter_context(failure.surroundings(scene))
        cluster.name, cluster.prefix = "demo", scene.prefix
        (folder / "server.py").write_text(failure.program)
        (folder / "prices.py").write_text(LISTENS + WAITS)
        cluster.write(_prices() + _named(failure.others, scene) + _shop(failure, scene))
        at_end.callback(cluster.clean_up)
        cluster.launch(wait_for=None)
        wait_until(lambda: _is_so(cluster, failure), what=f"Shop/1 to be {failure.state}")
        scene.breaks()
        yield cluster


def _prices() -> str:
    return f"""
- agentType: Prices
  executablePath: {sys.executable}
  commandLineArguments: -S prices.py {{Port}}
  workingDirectory: .
  processCount: 2
  probe: tcp
  clusterShutdownAction: Kill
"""


def _shop(failure: Failure, scene: Scene) -> str:
    folder = "" if "workingDirectory" in failure.keys else "workingDirectory: .\n"
    # The second failure is followed by a long pause, in which nothing changes.
    pause = "backoffInitialSeconds: 600\nbackoffMaxSeconds: 600\n"
    usual = f"ports: [{scene.port}]\nclusterShutdownAction: Kill\n{pause}"
    keys = f"{folder}{usual}{failure.keys}\n"
    command = f"executablePath: {sys.executable}\ncommandLineArguments: {failure.arguments}\n"
    return _named(f"- agentType: Shop\n{indent(command + keys, '  ')}", scene)


def _named(text: str, scene: Scene) -> str:
    for name, value in scene.names.items():
        text = text.replace(f"{{{name}}}", str(value))
    return text


def _is_so(cluster: Cluster, failure: Failure) -> bool:
    members = (cluster.status_or_none() or {"members": []})["members"]
    others = [one["state"] for one in members if one["member"].startswith("Prices")]
    shop = [one for one in members if one["member"] == "Shop/1" and one["state"] == failure.state]
    return others == ["serving"] * 2 and any(one["failures"] >= failure.failures for one in shop)
