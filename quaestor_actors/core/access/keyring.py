"""Defines the cookies that one host accepts, and the phases in which it changes to a new one."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field, replace
from enum import IntEnum
from hashlib import sha256

from quaestor_actors.errors import ConflictError
from quaestor_actors.util.data_classes import dataclass


class CookiePhase(IntEnum):
    """The phases of a change of the cookie. No host enters one until all hosts have completed the one before."""

    ACCEPTING = 1
    """The host uses the old cookie, and also accepts the new one."""
    USING = 2
    """The host uses the new cookie, and also accepts the old one."""
    RETIRING = 3
    """The host has only the new cookie, but its etcd and its peers daemons may still accept the old one."""
    FINISHED = 4


@dataclass(frozen=True, slots=True, kw_only=True)
class Keyring:
    cookies: tuple[bytes, ...] = field(repr=False)
    """The cookies that the host accepts. It uses the first one."""
    phase: CookiePhase = CookiePhase.FINISHED
    retired: tuple[str, ...] = ()
    """The digests of the cookies that earlier changes have replaced."""

    @property
    def newest(self) -> bytes:
        """The cookie to which the host changes, or has changed."""
        return self.cookies[-1 if self.phase is CookiePhase.ACCEPTING else 0]


def hash_secret(secret: bytes) -> str:
    """Return a digest that identifies a random secret, and does not reveal it."""
    return sha256(b"quaestor cookie digest" + secret).hexdigest()[:16]


def adopt_cookie(keyring: Keyring, cookie: bytes) -> Keyring:
    """Return the keyring for a start from a release with this cookie. It counts only if the host has never known it."""
    known = (*keyring.retired, *map(hash_secret, keyring.cookies))
    return keyring if hash_secret(cookie) in known else Keyring(cookies=(cookie,), retired=known)


def choose_keyring(keyrings: Sequence[Keyring]) -> Keyring | None:
    """Return the first of several releases' keyrings without a cookie that any of them has retired."""
    retired = tuple(dict.fromkeys(digest for each in keyrings for digest in each.retired))
    usable = (each for each in keyrings if set(retired).isdisjoint(map(hash_secret, each.cookies)))
    return next((replace(each, retired=retired) for each in usable), None)


def accept_cookie(keyring: Keyring, cookie: bytes) -> Keyring:
    """Return the keyring at the beginning of a change. It drops another new cookie that is not yet in use.

    Raises:
        ConflictError: another change is beyond its first phase.
    """
    if keyring.phase not in {CookiePhase.FINISHED, CookiePhase.ACCEPTING}:
        raise ConflictError("it is in the middle of a change to another cookie")
    return replace(keyring, cookies=(keyring.cookies[0], cookie), phase=CookiePhase.ACCEPTING)


def enter_phase(keyring: Keyring, phase: CookiePhase, digest: str) -> Keyring:
    """Return the keyring in a phase of the change to the cookie with this digest. A past phase changes nothing.

    Raises:
        ConflictError: the host does not have that cookie, or would skip a phase.
    """
    if hash_secret(keyring.newest) != digest or phase > keyring.phase + 1:
        raise ConflictError("it has not completed the previous phase with this cookie")
    if phase <= keyring.phase:
        return keyring
    if phase is CookiePhase.USING:
        return replace(keyring, cookies=keyring.cookies[::-1], phase=phase)
    retired = (*keyring.retired, *map(hash_secret, keyring.cookies[1:]))
    return Keyring(cookies=keyring.cookies[:1], phase=phase, retired=retired)
