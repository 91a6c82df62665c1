"""The steps of a change of the cookie, with a command that is killed after any of them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quaestor_actors.core.access.cookie_rotation import (
    AwaitHost,
    CookieStatus,
    EnterPhase,
    RestartOneEtcd,
    choose_next_step,
    explain_unsafe_restarts,
    find_change_to_resume,
)
from quaestor_actors.core.access.keyring import CookiePhase, Keyring, accept_cookie, enter_phase, hash_secret
from quaestor_actors.core.etcd.voters import EtcdVoter
from quaestor_actors.errors import ConflictError

HOSTS = ("a1", "a2", "a3")
ALL_STEPS = 18


class Hosts:
    def __init__(self) -> None:
        self.keyrings = dict.fromkeys(HOSTS, Keyring(cookies=(b"old",)))
        self.trusted_by_etcd = {host: {b"old"} for host in HOSTS}

    def statuses(self) -> dict[str, CookieStatus]:
        return {
            host: CookieStatus(
                phase=each.phase,
                current=hash_secret(each.cookies[0]),
                newest=hash_secret(each.newest),
                retired=each.retired,
                is_etcd_outdated=self.trusted_by_etcd[host] != set(each.cookies),
            )
            for host, each in self.keyrings.items()
        }

    def run(self, cookie: bytes, steps: int) -> None:
        new = find_change_to_resume(self.statuses().values(), "") or hash_secret(cookie)
        for _ in range(steps):
            match choose_next_step(self.statuses(), new):
                case EnterPhase(host, CookiePhase.ACCEPTING):
                    self.keyrings[host] = accept_cookie(self.keyrings[host], cookie)
                case EnterPhase(host, phase):
                    self.keyrings[host] = enter_phase(self.keyrings[host], phase, new)
                case RestartOneEtcd((host, *_)):
                    self.trusted_by_etcd[host] = set(self.keyrings[host].cookies)
            used = {each.cookies[0] for each in self.keyrings.values()}
            assert all(used <= self.trusted_by_etcd[host] & set(self.keyrings[host].cookies) for host in HOSTS)


@pytest.mark.parametrize("steps", range(ALL_STEPS))
def test__killed_after_any_step__all_accept_each_other_and_the_next_command_finishes(steps: int) -> None:
    hosts = Hosts()
    hosts.run(b"first", steps)
    hosts.run(b"second", ALL_STEPS)
    new = b"first" if steps >= len(HOSTS) else b"second"
    assert set(hosts.keyrings.values()) == {Keyring(cookies=(new,), retired=(hash_secret(b"old"),))}
    assert all(each == {new} for each in hosts.trusted_by_etcd.values())


def test__a_daemon_that_is_behind__delays_the_next_phase() -> None:
    hosts = Hosts()
    hosts.run(b"new", 6)
    statuses = hosts.statuses()
    statuses["a3"] = replace(statuses["a3"], delay_reason="its daemon")
    assert choose_next_step(statuses, hash_secret(b"new")) == AwaitHost("a3", "its daemon")


def test__a_step_of_another_command__is_refused() -> None:
    accepting = accept_cookie(Keyring(cookies=(b"old",)), b"new")
    for phase, cookie in ((CookiePhase.USING, b"other"), (CookiePhase.RETIRING, b"new")):
        with pytest.raises(ConflictError):
            enter_phase(accepting, phase, hash_secret(cookie))
    with pytest.raises(ConflictError):
        accept_cookie(enter_phase(accepting, CookiePhase.USING, hash_secret(b"new")), b"other")


@pytest.mark.parametrize(("size", "is_safe"), [(2, True), (3, False), (5, True)])
def test__a_drained_host__does_not_count_for_a_majority(size: int, *, is_safe: bool) -> None:
    voters = [EtcdVoter(host=f"a{each}", member_id=str(each), is_serving=True) for each in range(size)]
    assert ("a1 is drained" not in explain_unsafe_restarts(voters, ["a1"])) is is_safe
