"""A change of the cookie: its exchange, its files, and the messages that are under way."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import pytest
from unit.transport.tiny_actors import Echo
from unit.transport.tiny_system import COOKIE, TinySystem

from quaestor_actors.adapters.records.keyring_file import KeyringFile
from quaestor_actors.core.access.keyring import CookiePhase, Keyring, hash_secret
from quaestor_actors.errors import OperationError
from quaestor_actors.transport import actor_system, settings
from quaestor_actors.transport.cookie_exchange import CookieReceiver, encrypt_cookie
from quaestor_actors.transport.sealing import FrameCipher, FrameKind
from quaestor_actors.util.atomic_file import write_atomically

OLD, NEW = b"o" * 32, b"n" * 32


def test__an_encrypted_cookie__opens_once_and_only_for_its_receiver() -> None:
    receiver = CookieReceiver()
    message = encrypt_cookie(NEW, receiver.public_key)
    assert NEW not in message
    assert receiver.decrypt(message) == NEW
    for each in (receiver, CookieReceiver()):
        with pytest.raises(OperationError):
            each.decrypt(message)


def test__a_frame_that_is_sealed_again__is_a_duplicate() -> None:
    cookies = [OLD]
    sender, receiver = FrameCipher(lambda: cookies), FrameCipher(lambda: cookies)
    frame = sender.seal(FrameKind.DATA, b"message", b"there")
    receiver.open(frame, b"there")
    cookies[0] = NEW
    assert receiver.open(sender.seal_again(frame, b"there", OLD), b"there").is_duplicate


def test__a_retired_cookie_on_an_open_connection__is_refused_until_the_sender_has_the_new_one(
    tiny_system: TinySystem,
) -> None:
    settings.configure_transport(cookie=COOKIE)
    with closing(
        actor_system.ActorSystemConnection(actor_system.attach_to_actor_system(tiny_system.admin_port))
    ) as own:
        address = own.parse_address(tiny_system.parent_address)
        own.send(address, Echo("first"))
        assert own.receive(30) == Echo("first")
        settings.update_access(cookies=(OLD, COOKIE))
        own.send_without_waiting(address, Echo("second"))
        assert own.receive(0.1) is None
        settings.update_access(cookies=(COOKIE,))
        assert own.receive(30) == Echo("second")


@pytest.fixture
def file(tmp_path: Path) -> KeyringFile:
    write_atomically(tmp_path / "cookie", OLD)
    return KeyringFile(tmp_path / "cookie", cluster="shop", host="a1")


def test__a_start__keeps_the_phase_unless_the_user_has_replaced_the_cookie(file: KeyringFile) -> None:
    accepting = Keyring(cookies=(OLD, NEW), phase=CookiePhase.ACCEPTING)
    file.save(accepting)
    # Another host may have written the new cookie into a shared file.
    assert file.load(lambda: OLD, pytest.fail) == file.load(lambda: NEW, pytest.fail) == accepting
    assert file.load(lambda: COOKIE, pytest.fail) == Keyring(cookies=(COOKIE,))


def test__a_start_with_a_retired_cookie_or_a_damaged_keyring__is_refused(file: KeyringFile, tmp_path: Path) -> None:
    file.save(Keyring(cookies=(NEW,), retired=(hash_secret(OLD),)))
    with pytest.raises(OperationError, match="has retired"):
        file.load(lambda: OLD, pytest.fail)
    (tmp_path / "cookie.shop.a1.keyring").write_text("[]")
    with pytest.raises(OperationError, match="is damaged"):
        file.load(lambda: NEW, pytest.fail)


def test__a_cookie_file_that_is_unknown_or_cannot_be_replaced__is_refused(file: KeyringFile, tmp_path: Path) -> None:
    with pytest.raises(OperationError, match="another cookie than the one in use"):
        file.check_replaceable(Keyring(cookies=(COOKIE,)), hash_secret(NEW))
    # This stops even root from writing the replacement.
    (tmp_path / f".cookie.{os.getpid()}").mkdir()
    with pytest.raises(OperationError, match="cannot replace"):
        file.check_replaceable(Keyring(cookies=(OLD,)), hash_secret(NEW))
