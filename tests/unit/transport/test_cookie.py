"""The cluster's cookie: the rights of its file, incomplete files, and the environment variable."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.errors import OperationError
from quaestor_actors.transport.cookie import load_cookie, load_or_create_cookie


def test__first_start__creates_a_lasting_cookie(tmp_path: Path) -> None:
    path = tmp_path / "cookie"
    cookie = load_or_create_cookie(path)
    assert len(cookie) == 32
    assert path.stat().st_mode & 0o777 == 0o600
    assert load_or_create_cookie(path) == load_cookie(path) == cookie
    assert load_or_create_cookie(tmp_path / "other") != cookie


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o602])
def test__file_that_others_can_read_or_replace__is_refused(tmp_path: Path, mode: int) -> None:
    path = tmp_path / "cookie"
    load_or_create_cookie(path)
    path.chmod(mode)
    with pytest.raises(OperationError, match="chmod 600"):
        load_cookie(path)


@pytest.mark.parametrize("left", [b"", b"half", bytes(32)], ids=["empty", "half", "zeros"])
def test__incomplete_file__is_replaced(tmp_path: Path, left: bytes) -> None:
    path = tmp_path / "cookie"
    path.write_bytes(left)
    path.chmod(0o600)
    with pytest.raises(OperationError, match="cookie"):
        load_cookie(path)
    cookie = load_or_create_cookie(path)
    assert any(cookie)
    assert load_or_create_cookie(path) == load_cookie(path) == cookie
    assert [each.name for each in tmp_path.iterdir()] == ["cookie"]


def test__folder_in_its_place__error_names_it(tmp_path: Path) -> None:
    (tmp_path / "cookie").mkdir()
    with pytest.raises(OperationError, match="cookie is not a regular file"):
        load_or_create_cookie(tmp_path / "cookie")


def test__file_with_other_content__is_not_changed(tmp_path: Path) -> None:
    path = tmp_path / "cookie"
    path.write_text("07" * 32)
    path.chmod(0o600)
    with pytest.raises(OperationError, match="not 32 bytes long"):
        load_or_create_cookie(path)
    assert path.read_text() == "07" * 32


@pytest.mark.parametrize("left", [None, b"half"])
def test__many_processes_at_once__all_get_the_same_cookie(tmp_path: Path, left: bytes | None) -> None:
    path = tmp_path / "cookie"
    for _ in range(20):
        path.unlink(missing_ok=True)
        if left is not None:
            path.write_bytes(left)
        with ThreadPoolExecutor(8) as pool:
            found = set(pool.map(lambda _: load_or_create_cookie(path), range(8)))
        assert len(found) == 1


def test__environment__comes_first_and_members_do_not_inherit_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(COOKIE_VARIABLE, "07" * 32)
    assert load_or_create_cookie(tmp_path / "cookie") == b"\x07" * 32
    assert COOKIE_VARIABLE not in os.environ
    assert not (tmp_path / "cookie").exists()


@pytest.mark.parametrize("digits", ["", "07", "07" * 33, "xy" * 32])
def test__environment_without_a_whole_cookie__is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, digits: str
) -> None:
    monkeypatch.setenv(COOKIE_VARIABLE, digits)
    with pytest.raises(OperationError, match="must be 64 hexadecimal digits"):
        load_or_create_cookie(tmp_path / "cookie")
