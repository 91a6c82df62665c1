"""What the user of an agent gets from the launcher, so that its members can join groups."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from support.other_user import NOBODY, needs_root

from quaestor_actors.adapters.connections.cookie_identity import make_identity
from quaestor_actors.adapters.records.store_access import launcher_address
from quaestor_actors.core.location import ClientTls
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, HostSpec, StoreSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.tree import etcd_access
from quaestor_actors.daemon.launcher.tree.etcd_access import EtcdAccess

pytestmark = needs_root

COOKIE = b"c" * 32
DAEMON = f"""
import array  # `socket` needs it later, and the other user may not be able to read it.
import json, os, sys
from quaestor_actors.core.peers.join_request import JoinRequest, UnusableMessageError
from quaestor_actors.peers import stores
os.setuid({NOBODY})
for tag in sys.stdin:
    request = JoinRequest(group="shop", environment_tag=tag.strip())
    try:
        stores.update_cluster_files_copy(request)
        store = stores.choose_etcd_for_group(request)
        spec = store.connection_spec
        files = spec.password_file, spec.tls.client_private_key_file, store.cookie_file
        print(json.dumps([open(each).read() for each in files]), flush=True)
    except UnusableMessageError as error:
        print(json.dumps(str(error)), flush=True)
"""


@pytest.fixture
def public() -> Iterator[Path]:
    """Give a directory of the other user. It cannot reach those of pytest."""
    with tempfile.TemporaryDirectory() as directory:
        os.chown(directory, NOBODY, -1)
        yield Path(directory)


def test__only_the_user_of_an_agent__gets_the_present_credentials_and_never_the_cookie(
    tmp_path: Path, public: Path
) -> None:
    tmp_path.chmod(0o700)
    for name in ("password", "key"):
        (tmp_path / name).write_text(f"the {name}")
    tls = ClientTls(client_certificate=str(tmp_path / "key"), client_private_key_file=str(tmp_path / "key"))
    store = StoreSpec(endpoints=(("a1", 1),), use_tls=True, tls=tls, user="u", password_file=str(tmp_path / "password"))
    hosts = tuple(HostSpec(name=f"a{number}", address=f"127.0.0.{number}") for number in (1, 2))
    spec = ClusterSpec(name="c", hosts=hosts, host="a1", stores=(store,))
    command, callbacks = [sys.executable, "-c", DAEMON], Callbacks()
    with (
        closing(EtcdAccess(tmp_path, {}, callbacks, print)) as access,
        subprocess.Popen(command, cwd=public, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as daemon,
    ):

        def join() -> Any:
            assert daemon.stdin is not None
            assert daemon.stdout is not None
            print(f"{tmp_path}/agents/Shop.json Shop/1 1 0", file=daemon.stdin, flush=True)
            while daemon.stdout.fileno() not in (
                ready := select.select([daemon.stdout.fileno(), *callbacks.fds], [], [])[0]
            ):
                callbacks.run_readable(ready)
            return json.loads(daemon.stdout.readline())

        access.set_cookies((COOKIE,))
        assert "its launcher does not answer" in join()
        access.configure(spec, [AgentSpec(agent_type="Other", user="root")])
        assert f"no agent of this host has uid {NOBODY} as its `user`" in join()
        access.configure(spec, [AgentSpec(agent_type="Shop", user=str(NOBODY))])
        password, key, identity = join()
        assert (password, key) == ("the password", "the key")
        certificate = x509.load_pem_x509_certificate(json.loads(identity)["certificate"].encode())
        certificate.verify_directly_issued_by(
            x509.load_pem_x509_certificate(make_identity(COOKIE, ()).authority.encode())
        )
        assert not any(COOKIE in each.read_bytes() for each in public.glob("*/*"))
        access.set_cookies((b"n" * 32, COOKIE))
        changing = json.loads(join()[2])
        new_ca, old_ca = x509.load_pem_x509_certificates(changing["authority"].encode())
        x509.load_pem_x509_certificate(changing["certificate"].encode()).verify_directly_issued_by(new_ca)
        certificate.verify_directly_issued_by(old_ca)
        (tmp_path / "password").write_text("another")
        assert join()[0] == "another"
        access.close()
        assert join()[0] == "another"


def test__the_address_is_taken__the_launcher_says_so_once_and_listens_when_it_is_free(tmp_path, monkeypatch):
    monkeypatch.setattr(etcd_access, "RETRY_DELAY_S", 0.0)
    said, callbacks = [], Callbacks()
    with closing(EtcdAccess(tmp_path, {}, callbacks, said.append)) as access:
        with socket.socket(socket.AF_UNIX) as other:
            other.bind(launcher_address(tmp_path))
            access.configure(ClusterSpec(name="c"), [AgentSpec(agent_type="Shop", user=str(NOBODY))])
            callbacks.run_due()
        assert ["Address already in use" in each for each in said] == [True]
        callbacks.run_due()
        assert callbacks.fds
