"""Health checks of one process while another one listens on the same port."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import shlex
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial

import psutil
import pytest
from support.certificates import Authority
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S
from unit.adapters.connections.sharing_server import Kind, SharingProcess, process_id
from unit.adapters.health_watching import Watching
from unit.adapters.plain_servers import OFTEN_S, Probing, command, http, tcp

from quaestor_actors.adapters.connections.process_relay import ProcessRelay
from quaestor_actors.adapters.connections.tls import load_channel_credentials
from quaestor_actors.adapters.health.grpc_health import HealthTiming
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.process_id import ProcessId

TIMING = HealthTiming(response_timeout_s=20.0, heartbeat_interval_s=600.0, poll_interval_s=600.0)

NOBODY = 65534

LISTENER = """
import os, signal, socket, sys
if "later" in sys.argv:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    print("ready", flush=True)
    signal.sigwait([signal.SIGUSR1])
server = socket.create_server(("127.0.0.1", int(sys.argv[1])), reuse_port=True)
if "worker" in sys.argv and os.fork():
    os.wait()
print("ready", flush=True)
while True:
    client, _ = server.accept()
    while piece := client.recv(65536):
        client.sendall(piece)
    client.sendall(b" from the right one")
    client.close()
"""


class Pair:
    """Two processes with the same ports, of which only one is well."""

    def __init__(self, authority: Authority) -> None:
        self.root_file = authority.root_file
        self.ports = [free_port() for _ in Kind]
        certificate = authority.issue("localhost")
        self.well, self.ill = (
            SharingProcess(self.ports, is_well=is_well, certificate=certificate) for is_well in (True, False)
        )
        self.ids = {Health.SERVING: self.well.id_when_ready(), Health.NOT_SERVING: self.ill.id_when_ready()}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    started = Pair(Authority(tmp_path_factory.mktemp("certificates")))
    yield started
    started.well.kill()
    started.ill.kill()


@pytest.fixture
def watching() -> Iterator[Watching]:
    with closing(Watching(TIMING)) as started:
        yield started


@pytest.fixture
def probing() -> Iterator[Probing]:
    with closing(Probing()) as started:
        yield started


@contextmanager
def listener(port: int, *arguments: str) -> Iterator[ProcessId]:
    """Run a process that listens on a port, and sends back what it gets."""
    command_line = [sys.executable, "-c", LISTENER, str(port), *arguments]
    with subprocess.Popen(command_line, stdout=subprocess.PIPE, start_new_session=True) as process:
        assert process.stdout is not None
        process.stdout.readline()
        try:
            yield process_id(process.pid)
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@contextmanager
def neighbour(port: int) -> Iterator[socket.socket]:
    """Listen on a port in this process, and accept nothing."""
    with socket.create_server(("127.0.0.1", port), reuse_port=True) as server:
        server.settimeout(0.0)
        yield server


@contextmanager
def sleeper() -> Iterator[ProcessId]:
    """Run a process that never listens."""
    with subprocess.Popen(["sleep", "1000"], start_new_session=True) as process:
        try:
            yield process_id(process.pid)
        finally:
            process.kill()


@pytest.mark.parametrize("kind", [Kind.GRPC, Kind.GRPC_WITH_TLS, Kind.GRPC_AIO])
def test__grpc__each_process_answers_for_itself(pair: Pair, watching: Watching, kind: Kind) -> None:
    credentials = partial(load_channel_credentials, ca_certificate_file=pair.root_file)
    keys = {"credentials": credentials} if kind is Kind.GRPC_WITH_TLS else {}
    # Several times, because the kernel gives each connection to either process.
    wanted = {f"{health} {number}": health for health in pair.ids for number in range(4)}
    for key, health in wanted.items():
        watching.add(key, pair.ports[kind], process=pair.ids[health], **keys)
    for key, health in wanted.items():
        watching.expect(health, key)
    assert len(watching.heard.items) == len(wanted)


@pytest.mark.parametrize("kind", [Kind.HTTP, Kind.HTTPS])
def test__http__each_process_answers_for_itself(pair: Pair, probing: Probing, kind: Kind) -> None:
    tls = ClientTls(ca_certificate_file=pair.root_file)
    wanted = {f"{health} {number}": health for health in pair.ids for number in range(4)}
    for key, health in wanted.items():
        target = http(pair.ports[kind], use_tls=kind is Kind.HTTPS, tls=tls, process=pair.ids[health])
        probing.add(target, key)
    for key, health in wanted.items():
        probing.expect(health, key)
    assert len(probing.heard.items) == len(wanted)


def test__wrong_certificate__names_the_shared_port(pair: Pair, watching: Watching, probing: Probing) -> None:
    process = pair.ids[Health.SERVING]
    watching.add("one", pair.ports[Kind.GRPC_WITH_TLS], credentials=load_channel_credentials, process=process)
    detail = watching.expect(Health.UNREACHABLE).detail
    assert detail.startswith("CERTIFICATE_VERIFY_FAILED")
    assert detail.endswith(f" (connection to localhost:{pair.ports[Kind.GRPC_WITH_TLS]})")
    probing.add(http(pair.ports[Kind.HTTPS], use_tls=True, process=process))
    assert probing.expect(Health.UNREACHABLE).endswith(f" (connection to localhost:{pair.ports[Kind.HTTPS]})")


def test__process_hangs__the_answers_of_the_other_one_do_not_count(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("quaestor_actors.adapters.health.grpc_health.MIN_LIVENESS_TIMEOUT_S", 0.3)
    timing = HealthTiming(response_timeout_s=0.4, heartbeat_interval_s=0.1)
    with closing(Watching(timing)) as watching:
        watching.add("well", pair.ports[Kind.GRPC], process=pair.ids[Health.SERVING])
        watching.expect(Health.SERVING, "well")
        pair.well.send(signal.SIGSTOP)
        try:
            assert watching.expect(Health.TIMEOUT, "well").detail == "no answer within 0.4 s"
            # The kernel gives the hung one every second connection.
            watching.add("ill", pair.ports[Kind.GRPC], process=pair.ids[Health.NOT_SERVING])
            watching.expect(Health.NOT_SERVING, "ill")
        finally:
            pair.well.send(signal.SIGCONT)
        watching.expect(Health.SERVING, "well")


def test__process_never_listens__fails_without_a_connection_to_the_other_one(
    watching: Watching, probing: Probing
) -> None:
    port = free_port()
    with neighbour(port) as other, sleeper() as process:
        reason = f"pid {process.pid} does not listen, while another process does (connection to localhost:{port})"
        watching.add("one", port, process=process)
        assert watching.expect(Health.UNREACHABLE).detail == reason
        for kind, target in {"tcp": tcp(port), "http": http(port), "exec": command("true", port=port)}.items():
            probing.add(replace(target, process=process), kind)
            assert probing.expect(Health.UNREACHABLE, kind) == reason
        with pytest.raises(BlockingIOError):
            other.accept()


def test__process_listens_later_and_then_ends__is_noticed(probing: Probing) -> None:
    port = free_port()
    with neighbour(port):
        with listener(port, "later") as process:
            probing.add(replace(tcp(port, interval_s=OFTEN_S), process=process))
            probing.expect(Health.UNREACHABLE)
            os.kill(process.pid, signal.SIGUSR1)
            probing.expect(Health.SERVING)
        probing.expect(Health.UNREACHABLE)


@pytest.mark.parametrize("how", ["alone", "worker"])
def test__relay__passes_on_everything_to_the_process_or_its_child(how: str) -> None:
    port, sent = free_port(), os.urandom(3_000_000)

    def hang_up(server: socket.socket) -> None:
        server.accept()[0].close()

    async def talk(process: ProcessId, other: socket.socket) -> bytes:
        # Each connection that nobody accepts doubles the relay's wait, and chance can give it ten in a row.
        asyncio.get_running_loop().add_reader(other, hang_up, other)
        async with ProcessRelay(process, "localhost", port) as relay:
            reader, writer = await asyncio.open_connection("localhost", relay.port)
            writer.write(sent)
            writer.write_eof()
            with closing(writer):
                return await asyncio.wait_for(reader.read(), 30)

    with neighbour(port) as other, listener(port, how) as process:
        assert asyncio.run(talk(process, other)) == sent + b" from the right one"


def test__command__gets_an_address_that_leads_to_the_process(probing: Probing) -> None:
    port = free_port()
    talk = "import socket, sys; s = socket.create_connection(sys.argv[1:]); s.shutdown(1); sys.exit(s.recv(99))"
    line = shlex.join([sys.executable, "-c", talk, "{HostName}", "{Port}"])
    with neighbour(port), listener(port) as process:
        probing.add(replace(command(line, port=port), process=process))
        assert probing.expect(Health.NOT_SERVING).endswith("right one'")


def test__relay_of_localhost__other_machines_cannot_connect() -> None:
    addresses = (address.address for each in psutil.net_if_addrs().values() for address in each)
    outside = next((each for each in addresses if "." in each and not each.startswith("127.")), None)
    if outside is None:
        pytest.skip("this machine has no address outside")

    async def connect(host_name: str) -> bytes:
        async with ProcessRelay(process_id(os.getpid()), host_name, free_port()) as relay:
            reader, writer = await asyncio.open_connection(outside, relay.port)
            with closing(writer):
                return await reader.read()

    # The relay closes connections, because the process does not listen.
    assert asyncio.run(connect("a-host")) == b""
    with pytest.raises(ConnectionRefusedError):
        asyncio.run(connect("localhost"))


def obstacle(process: ProcessId, port: int) -> str | None:
    return asyncio.run(ProcessRelay(process, "localhost", port).explain_unreachable())


def test__process_of_another_user__the_reason_names_what_is_hidden() -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can be another user")
    port, context = free_port(), multiprocessing.get_context("fork")
    with listener(port) as process:
        assert obstacle(process, port) is None
        with ProcessPoolExecutor(1, mp_context=context, initializer=os.setuid, initargs=(NOBODY,)) as pool:
            reason = pool.submit(obstacle, process, port).result(timeout=60)
    hidden = f"/proc/{process.pid}/fd: Permission denied"
    assert reason == f"the port is in use, and the cluster cannot see by which process: {hidden}"


@pytest.mark.parametrize("rounds", range(5))
def test__relay_closes_while_it_accepts__no_connection_stays_open(pair, rounds):
    async def connect_and_close():
        async with ProcessRelay(pair.ids[Health.SERVING], "127.0.0.1", pair.ports[Kind.HTTP]) as relay:
            client.connect(("127.0.0.1", relay.port))
            for _ in range(rounds):
                await asyncio.sleep(0)
        await asyncio.sleep(0)
        # The end of the stream, or a reset if the relay never accepted.
        with suppress(ConnectionResetError):
            assert client.recv(1) == b""

    with socket.socket() as client:
        client.settimeout(PATIENCE_S)
        asyncio.run(connect_and_close())
