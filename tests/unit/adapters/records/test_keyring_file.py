"""A host keeps its cookie outside the releases that have the cookie file."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from support.directories import point_at

from quaestor_actors.adapters.records.cookie_file import read_cookie
from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.access.keyring import CookiePhase, Keyring, hash_secret
from quaestor_actors.errors import ConfigError, OperationError
from quaestor_actors.util.atomic_file import write_atomically

OLD, NEW = b"o" * 32, b"n" * 32
CHANGING = Keyring(cookies=(NEW, OLD), phase=CookiePhase.USING)
CHANGED = Keyring(cookies=(NEW,), retired=(hash_secret(OLD),))


@pytest.fixture
def current(tmp_path: Path) -> Path:
    for name in ("first", "copy", "bare"):
        (tmp_path / "releases" / name).mkdir(parents=True)
    for name in ("first", "copy"):
        write_atomically(tmp_path / "releases" / name / "cookie", OLD)
    point_at(tmp_path / "current", "releases/first")
    return tmp_path / "current"


def open_file(current: Path) -> KeyringFile:
    return KeyringFile(current / "cookie", [str(current)], cluster="shop", host="a1")


def start(current: Path, release: str) -> Keyring:
    point_at(current, f"releases/{release}")
    return open_file(current).load(lambda: read_cookie(current / "cookie", remedy=""), print)


@pytest.mark.parametrize("release", ["copy", "bare"])
@pytest.mark.parametrize("keyring", [CHANGING, CHANGED])
def test__keyring__outlives_its_release(current: Path, keyring: Keyring, release: str) -> None:
    (file := open_file(current)).save(keyring)
    shutil.rmtree(current.resolve())
    assert start(current, release) == keyring
    assert file.overrules_cookie_file()
    assert file.path.stat().st_mode & 0o777 == 0o600
    file.check_replaceable(keyring, "next")


def test__new_cookie__counts_also_after_a_rollback(current: Path, capsys: pytest.CaptureFixture[str]) -> None:
    start(current, "first")
    write_atomically(current / "cookie", NEW)
    assert not open_file(current).overrules_cookie_file()
    assert start(current, "first") == start(current, "copy") == CHANGED
    assert capsys.readouterr().out.count("has a cookie that was replaced") == 1


@pytest.mark.parametrize(("keyring", "release"), [(CHANGING, "first"), (CHANGED, "first"), (CHANGED, "copy")])
def test__keyring_inside_a_release__is_taken_over(current: Path, keyring: Keyring, release: str) -> None:
    KeyringFile(current / "cookie", cluster="shop", host="a1").save(keyring)
    assert start(current, release) == start(current, "bare") == keyring


def test__retired_cookie_without_its_successor__is_refused(current: Path) -> None:
    KeyringFile(current / "cookie", cluster="shop", host="a1").save(CHANGED)
    write_atomically(current / "cookie", OLD)
    with pytest.raises(OperationError, match=r"has retired.* remove \S+/first/cookie.shop.a1.keyring"):
        start(current, "copy")


def test__keyring_that_cannot_be_written__stops_a_change_but_no_start(current: Path) -> None:
    file = open_file(current)
    # This stops even root from writing it.
    current.with_name(f".{file.path.name}.{os.getpid()}").mkdir()
    keyring = start(current, "first")
    with pytest.raises(OperationError, match="cannot replace"):
        file.check_replaceable(keyring, hash_secret(NEW))


@pytest.mark.parametrize("name", ["cookie", "current/shared/cookie"])
def test__cookie_outside_the_release__has_its_keyring_beside_it(current: Path, name: str) -> None:
    (current / "shared").symlink_to(current.parent)
    file = KeyringFile(current.parent / name, [str(current)], cluster="shop", host="a1")
    assert file.path == current.parent / f"{name}.shop.a1.keyring"


def test__release_without_a_cookie__is_valid_once_the_host_has_one(current: Path) -> None:
    point_at(current, "releases/bare")
    hosts = "{a1: {address: 127.0.0.1}, a2: {address: 127.0.0.2}}"
    (current / CLUSTER_FILE).write_text(
        f"agents: []\nclusterConfig: {{name: shop, cookieFile: cookie, hosts: {hosts}}}"
    )
    with pytest.raises(ConfigError, match="there is no file"):
        load_cluster(current, environ={}, host="a1")
    open_file(current).save(CHANGED)
    assert load_cluster(current, environ={}, host="a1").spec.cookie_file == str(current / "cookie")
