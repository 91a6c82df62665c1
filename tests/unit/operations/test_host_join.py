"""A new host fetches its files with a token, over real connections on the loopback interface."""

from __future__ import annotations

import os
import shutil
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from testbed.ports import free_port

from quaestor_actors.adapters.joining.admissions import AdmissionStore
from quaestor_actors.adapters.joining.channel import KNOWN_TOKEN, JoinChannel, receive_exactly
from quaestor_actors.adapters.joining.server import answer_new_host
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.access.keyring import Keyring, hash_secret
from quaestor_actors.core.etcd.voters import EtcdVoter
from quaestor_actors.core.hosts.admission import TOKEN_ID_BYTES, Admission, JoinToken, derive_token_id
from quaestor_actors.core.hosts.removal import explain_refused_removal
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.operations.actions.host_join import join_cluster
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.transport.routing import ROUTED, format_request, open_routed_connection

RETIRED = b"r" * 32


class RecordingSocket(socket.socket):
    """Keeps all that it sends."""

    sent = b""

    def sendall(self, data, *flags) -> None:
        self.sent += data
        super().sendall(data, *flags)


class AdmittingHost:
    """The host a1, which has admitted a2."""

    def __init__(self, directory: Path) -> None:
        self.directory, self.target = directory / "a1", directory / "a2"
        self.cookie, self.obstacle, self.port = os.urandom(32), "", free_port()
        self.connections: list[RecordingSocket] = []
        (self.directory / "conf.d").mkdir(parents=True)
        (self.directory / "conf.d" / "a.yml").write_text("agents: []\n")
        (self.directory / "cookie").touch(0o600)
        (self.directory / "cookie").write_bytes(self.cookie)
        self.configure()
        self.store = AdmissionStore(directory)
        self.admit()
        self.listener = socket.create_server(("127.0.0.1", self.port))

    def configure(self, more: str = "", cookie: str = "cookie") -> None:
        hosts = "".join(f"    a{n}: {{address: 127.0.0.{n}, adminPort: {self.port}}}\n" for n in (1, 2))
        text = f"include: conf.d/*.yml\nclusterConfig:\n  name: shop\n  cookieFile: {cookie}\n  hosts:\n{hosts}{more}"
        (self.directory / CLUSTER_FILE).write_text(text)
        loaded = load_cluster(self.directory, environ=os.environ, host="a1")
        self.spec = replace(loaded.spec, origin=loaded.configuration)

    def admit(self, valid_s: float = 600) -> None:
        admission = Admission(
            host="a2", address="127.0.0.2", nonce=os.urandom(8).hex(), expires_at=time.time() + valid_s
        )
        self.store.add(admission)
        secret = admission.derive_secret(self.cookie)
        self.token = JoinToken(admitting_host=("127.0.0.1", self.port), address="127.0.0.2", secret=secret)

    def serve(self) -> None:
        with suppress(OSError):
            while True:
                with RecordingSocket(fileno=self.listener.accept()[0].detach()) as connection, suppress(OSError):
                    self.connections.append(connection)
                    receive_exactly(connection, len(format_request("join")))
                    connection.sendall(ROUTED)
                    self.answer(connection)

    def answer(self, connection: socket.socket) -> None:
        keyring = Keyring(cookies=(self.cookie,), retired=(hash_secret(RETIRED),))
        answer_new_host(connection, self.store, self.spec, keyring, obstacle=self.obstacle)

    def join(self, token: JoinToken | None = None) -> list[str]:
        lines: list[str] = []
        run = CommandRun(timeout_s=60, report=lines.append, show_progress=lines.append)
        join_cluster(token or self.token, self.target, run, should_start=False)
        return lines


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[AdmittingHost]:
    monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(tmp_path / "run"))
    monkeypatch.setenv("QUAESTOR_LOG_DIR", str(tmp_path / "log"))
    made = AdmittingHost(tmp_path)
    thread = threading.Thread(target=made.serve)
    thread.start()
    yield made
    made.listener.shutdown(socket.SHUT_RDWR)
    thread.join()
    made.listener.close()


def test__join__writes_the_files_and_the_cookie_is_not_on_the_wire(host: AdmittingHost) -> None:
    lines = host.join()
    for name in (CLUSTER_FILE, "conf.d/a.yml", "cookie"):
        assert (host.target / name).read_bytes() == (host.directory / name).read_bytes()
        assert f"wrote {host.target / name}" in lines
    sent = b"".join(each.sent for each in host.connections)
    assert len(sent) > 500
    assert not any(each in sent for each in (host.cookie, host.cookie.hex().encode(), b"shop"))


def link_copy_of_release(host: AdmittingHost) -> None:
    shutil.copytree(host.directory, host.target / "releases" / "1", ignore=shutil.ignore_patterns("cookie"))
    host.target /= "current"
    host.target.symlink_to("releases/1")


def test__join_through_a_link__keeps_the_cookie_for_a_release_with_a_retired_one(host: AdmittingHost) -> None:
    link_copy_of_release(host)
    assert f"cluster -c {host.target} " in host.join()[-1]
    file = KeyringFile(host.target / "cookie", [str(host.target)], cluster="shop", host="a2")
    assert file.load(lambda: RETIRED, print).cookies == (host.cookie,)


def test__join_through_a_link__writes_a_cookie_above_the_release_beside_the_link(host: AdmittingHost) -> None:
    shutil.move(host.directory / "cookie", host.directory.parent)
    host.configure(cookie="../cookie")
    link_copy_of_release(host)
    host.join()
    assert host.target.with_name("cookie").read_bytes() == host.cookie


def test__token__continues_a_failed_join_and_works_for_no_other(host: AdmittingHost) -> None:
    host.configure("agents:\n  A: {executablePath: ./program, hosts: [a2]}\n")
    with pytest.raises(ConfigError, match="program"):
        host.join()
    (host.target / "program").symlink_to("/bin/true")
    assert "--host a2" in host.join()[0]
    host.target = host.target.with_name("other")
    with pytest.raises(ConflictError, match="used already"):
        host.join()


def test__token__is_refused_elsewhere_later_or_after_a_change(host: AdmittingHost) -> None:
    first = host.token
    with pytest.raises(ConflictError, match=r"comes from 127\.0\.0\.3"):
        host.join(replace(first, address="127.0.0.3"))
    host.obstacle = "the cookie is being changed"
    with pytest.raises(ConflictError, match=host.obstacle):
        host.join()
    host.admit(valid_s=-1)
    with pytest.raises(ConflictError, match="has expired"):
        host.join()
    with pytest.raises(ConflictError, match="does not know this token"):
        host.join(first)
    host.admit()
    host.cookie = os.urandom(32)
    with pytest.raises(ConflictError, match="does not know this token"):
        host.join()
    assert not (host.target / "cookie").exists()


def test__token__with_a_wrong_or_missing_character__is_noticed() -> None:
    token = JoinToken(admitting_host=("127.0.0.1", 1), address="127.0.0.2", secret=bytes(range(21)))
    text = token.format()
    assert JoinToken.parse(f" {text[:9]}\n{text[9:]}") == token
    for at, character in enumerate(text):
        for other in ("", "é", "b" if character == "a" else "a"):
            assert JoinToken.parse(text[:at] + other + text[at + 1 :]) is None


def test__new_host_without_the_secret__gets_nothing_and_leaves_the_token_valid(host: AdmittingHost) -> None:
    with open_routed_connection(host.token.admitting_host, "join", timeout_s=30, source_address="127.0.0.2") as raw:
        raw.sendall(derive_token_id(host.token.secret))
        assert raw.recv(1) == KNOWN_TOKEN
        JoinChannel(raw, b"wrong", is_new_host=True).send({"join_id": "x", "tries_ports": False})
        assert raw.recv(1) == b""
    assert host.join()


def test__admitting_host_without_the_secret__is_not_believed(host: AdmittingHost, monkeypatch) -> None:
    def answer(connection: socket.socket) -> None:
        receive_exactly(connection, TOKEN_ID_BYTES)
        connection.sendall(KNOWN_TOKEN)
        channel = JoinChannel(connection, b"wrong", is_new_host=False)
        channel.send({"cluster": "shop"})
        channel.receive()

    monkeypatch.setattr(host, "answer", answer)
    with pytest.raises(OperationError, match="does not prove"):
        host.join()


def test__files__are_replaced_only_if_they_are_of_the_same_cluster(host: AdmittingHost) -> None:
    (host.target / "conf.d").mkdir(parents=True)
    (host.target / CLUSTER_FILE).write_text("clusterConfig: {name: other}")
    with pytest.raises(ConflictError, match="move that away"):
        host.join()
    assert not (host.target / "cookie").exists()
    (host.target / CLUSTER_FILE).write_text(old := "clusterConfig: {name: shop}")
    (host.target / "conf.d" / "old.yml").write_text("agents: []")
    with pytest.raises(ConflictError, match=r"another configuration than a1.*old\.yml"):
        host.join()
    assert (host.target / f".{CLUSTER_FILE}.unused-1").read_text() == old


def test__ports__that_are_taken_or_cannot_be_reached__are_named(host: AdmittingHost) -> None:
    port, peer_port = free_port(), free_port()
    etcd = f"  etcd: {{port: {port}, peerPort: {peer_port}, dataDirectory: data}}\n"
    host.configure(etcd + "  allowedNetworks: [127.0.0.3/32]\n")
    with socket.create_server(("127.0.0.2", port)), pytest.raises(ConflictError, match=f"{port}: it is taken"):
        host.join()
    with pytest.raises(OperationError, match=f"a2 cannot reach 127.0.0.1:{peer_port}"):
        host.join()
    # It listens at another address than the listed one.
    with pytest.raises(OperationError, match=f"a1 cannot reach 127.0.0.2:{peer_port}"):
        host.join(replace(host.token, address="127.0.0.3"))


@pytest.mark.parametrize(
    ("members", "drained", "refusal"),
    [
        *((each, "", "") for each in ("", "BC", "AB", "ABC", "aBC", "ABCd", "aBCDe")),
        ("A", "", "the only member"),
        ("ab", "", "has no majority"),
        ("ABc", "", "c does not serve"),
        ("ABC", "c", "c is drained"),
    ],
)
def test__removal_of_a__needs_a_majority_before_and_after(members: str, drained: str, refusal: str) -> None:
    """The members in upper case serve."""
    voters = [EtcdVoter(host=each.lower(), member_id=each, is_serving=each.isupper()) for each in members]
    found = explain_refused_removal(voters, "a", drained=list(drained))
    assert refusal in found if refusal else not found


def test__link_leads_to_another_release__nothing_is_written(host: AdmittingHost) -> None:
    link_copy_of_release(host)
    host.spec = replace(host.spec, origin=replace(host.spec.origin, links={"/srv/current": "/srv/2"}))
    with pytest.raises(ConflictError, match=r"a1 runs 2; point \S+/current at that release"):
        host.join()
    assert not (host.target / "cookie").exists()
