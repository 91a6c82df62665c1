"""One reader checks the owner, the mode and the links of every secret file."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from quaestor_actors.adapters.connections.tls import load_server_context
from quaestor_actors.adapters.etcd.connection import EtcdLogin
from quaestor_actors.adapters.machine.file_watch import read_file_signature
from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.core.store import StoreDeniedError
from quaestor_actors.errors import OperationError
from quaestor_actors.transport.cookie import load_or_create_cookie
from quaestor_actors.util import secret_file
from quaestor_actors.util.certificate_times import read_validity_period
from quaestor_actors.util.secret_file import IrregularFileError, RefusedFileError, read_secret_file

KINDS = (
    "PRIVATE_FILE",
    "COOKIE_FILE",
    "RELOADED_SECRET_FILE",
    "ENV_FILE",
    "PASSWORD_FILE",
    "PASSWORD_FILE_LOGIN",
    "PRIVATE_KEY_FILE",
)
OTHER = 54321
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "secret").touch(mode=0o600)
    (tmp_path / "secret").write_text("tulip")
    return tmp_path / "secret"


def judge(path: Path | str) -> str:
    """Return a letter for each of `KINDS`: the file is refused, gives a warning, or is just used."""
    letters = ""
    for kind in KINDS:
        try:
            read = read_secret_file(path, getattr(secret_file, f"{kind}_RULES"))
        except RefusedFileError:
            letters += "R"
        else:
            assert read.content == b"tulip"
            letters += "w" if read.warnings else "-"
    return letters


@pytest.mark.parametrize(
    ("mode", "expected"),
    [
        (0o600, "-------"),
        (0o400, "-------"),
        (0o640, "RRwRRw-"),
        (0o620, "RRwRRw-"),
        (0o604, "RRwRRww"),
        (0o602, "RRRRRww"),
        (0o601, "RRwRRw-"),
    ],
)
def test__mode__is_judged_by_the_kind_of_file(file: Path, mode: int, expected: str) -> None:
    file.chmod(mode)
    assert judge(file) == expected


def test__links_as_in_kubernetes__are_judged_with_the_file_behind_them(file: Path, tmp_path: Path) -> None:
    (tmp_path / "..data").symlink_to(".")
    (tmp_path / "link").symlink_to("..data/secret")
    assert judge(tmp_path / "..data" / "secret") == "-------"
    assert judge(tmp_path / "link") == "RRw-ww-"
    file.chmod(0o644)
    assert judge(tmp_path / "link") == "RRwRRww"


@as_root
def test__file_or_link_of_another_user__is_never_used_in_silence(file: Path, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(file)
    os.lchown(tmp_path / "link", OTHER, OTHER)
    assert judge(tmp_path / "link") == "RRRwwww"
    (tmp_path / "own").symlink_to("link")
    assert judge(tmp_path / "own") == "RRRwwww"
    os.chown(file, OTHER, OTHER)
    assert judge(file) == "RRRRwww"


@as_root
def test__file_of_root__is_a_key_for_a_service_user_in_its_group(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    os.chown(file, 0, os.getegid())
    file.parent.chmod(0o755)
    monkeypatch.chdir(file.parent)
    for mode, expected in ((0o440, "RRwRRw-"), (0o400, "RRRRRRR")):
        file.chmod(mode)
        os.seteuid(OTHER)
        try:
            found = judge(file.name)
        finally:
            os.seteuid(0)
        assert found == expected


def test__what_is_no_regular_file__is_refused_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    os.mkfifo("fifo", 0o600)
    Path("link").symlink_to("fifo")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("socket")
    before = len(list(Path("/proc/self/fd").iterdir()))
    for name in ("fifo", "link", "socket", ".", "/dev/zero"):
        with pytest.raises(IrregularFileError):
            read_secret_file(name, secret_file.ALLOW_ALL_FLAWS_RULES, max_bytes=1)
    assert len(list(Path("/proc/self/fd").iterdir())) <= before


def test__fifo__blocks_no_user_of_a_secret(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo", 0o600)
    for use in (
        lambda: read_cookie(fifo, remedy=""),
        lambda: load_or_create_cookie(fifo),
        lambda: load_server_context(str(fifo), str(fifo)),
        EtcdLogin(user="shop", password_file=str(fifo), environ={}).read_password,
    ):
        with pytest.raises((OperationError, StoreDeniedError), match="is not a regular file"):
            use()
    assert read_validity_period(str(fifo), str(fifo)) is None


def test__password_that_others_can_read__works_with_one_warning(file: Path, caplog: pytest.LogCaptureFixture) -> None:
    file.chmod(0o644)
    login = EtcdLogin(user="shop", password_file=str(file), environ={})
    assert [login.read_password(), login.read_password()] == ["tulip", "tulip"]
    assert caplog.messages == [f"users other than its owner can access {file}; run: chmod 600 {file}"]


def test__corrected_mode__is_a_change_of_the_file(file: Path) -> None:
    before = read_file_signature(file)
    file.chmod(0o400)
    assert read_file_signature(file) != before
