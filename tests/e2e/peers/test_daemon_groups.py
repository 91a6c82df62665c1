"""Groups with many members, with equal identifiers, on a machine with a wrong clock, and with a silent DNS server."""

from __future__ import annotations

import select
import shutil
import socket
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from testbed.groups import Groups, MemberProcess
from testbed.namespaces import run_namespace, why_not
from testbed.waiting import wait_until

from quaestor_actors.cluster import control_socket

MEMBERS = 200
NOW = "__import__('time').time()"
A_DAY_S = 86_400
SILENT_SERVER = """if True:
    import socket
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 53))
    print("ready", flush=True)
    input()
"""


def expect_renewals(leader: MemberProcess) -> None:
    """Wait until the leader may lead for twice its lease longer than now."""
    until = "cluster._membership.current_term.until"
    end = leader.ask(until)["answer"] + 4
    wait_until(lambda: leader.ask(until)["answer"] > end, what="the time of two leases")


@pytest.mark.long
def test__hundreds_of_members_join_at_once__all_know_each_other(groups: Groups) -> None:
    groups.start_daemon("--etcd")
    with ExitStack() as stack:
        doors = [stack.enter_context(closing(control_socket.connect(str(groups.folder)))) for _ in range(MEMBERS)]
        for number, each in enumerate(doors):
            each.send({"join": {"group": "shop", "identifier": f"m{number}", "lease_s": 60}})
        known: dict[control_socket.PeersDaemonConnection, set[str]] = {each: set() for each in doors}

        def is_whole() -> bool:
            for each in select.select(doors, [], [], 1.0)[0]:
                assert each.read()
                for message in each.iter_messages():
                    fields: dict[str, Any] = next(iter(message.values()))
                    new = fields.get("peers", []) + fields.get("changed", [])
                    known[each].update(peer["identifier"] for peer in new)
            return all(len(names) == MEMBERS for names in known.values())

        wait_until(is_whole, what="all members in the view of each")
        assert len(groups.group()["peers"]) == MEMBERS


def test__an_identifier_is_taken__the_second_member_is_refused_with_host_and_pid_of_the_first(groups: Groups) -> None:
    first = groups.start("shop", "a")
    refused = groups.join("shop", identifier="a")
    assert refused["kind"] == "taken"
    assert f"{socket.gethostname()}, pid {first.process.pid}" in refused["reason"]


SHIFTED_CLOCK = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>

/* While the file exists, the wall clock is a day ahead. */
static time_t shift(void) { struct stat found; return stat(SWITCH, &found) == 0 ? 86400 : 0; }

int clock_gettime(clockid_t clock, struct timespec *now) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, now);
    if (clock == CLOCK_REALTIME) now->tv_sec += shift();
    return result;
}
int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec found;
    clock_gettime(CLOCK_REALTIME, &found);
    now->tv_sec = found.tv_sec;
    now->tv_usec = found.tv_nsec / 1000;
    return 0;
}
time_t time(time_t *now) {
    struct timespec found;
    clock_gettime(CLOCK_REALTIME, &found);
    if (now) *now = found.tv_sec;
    return found.tv_sec;
}
"""


@pytest.mark.long
@pytest.mark.skipif(shutil.which("gcc") is None, reason="there is no C compiler")
@pytest.mark.before_release
def test__the_wall_clock_is_set_by_a_day_and_back__the_leader_goes_on(
    groups: Groups, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    switch, library = tmp_path / "tomorrow", tmp_path / "clock.so"
    (tmp_path / "clock.c").write_text(SHIFTED_CLOCK)
    compiler = [
        "gcc",
        "-shared",
        "-fPIC",
        f'-DSWITCH="{switch}"',
        "-o",
        str(library),
        str(tmp_path / "clock.c"),
        "-ldl",
    ]
    subprocess.run(compiler, check=True)
    monkeypatch.setenv("LD_PRELOAD", str(library))
    leader, other = (groups.start("shop", name, lease_s=2) for name in "ab")
    monkeypatch.delenv("LD_PRELOAD")
    token = leader.expect(leads=True)["token"]
    before = leader.ask(NOW)["answer"]
    switch.touch()
    late = groups.join("other")
    for member_time in (leader.ask(NOW)["answer"], late["peers"][0]["since"]):
        assert member_time > before + A_DAY_S / 2
    expect_renewals(leader)
    switch.unlink()
    expect_renewals(leader)
    assert groups.group()["leader"]["token"] == token
    assert leader.changes() == other.changes() == []


@pytest.mark.long
@pytest.mark.skipif(bool(why_not()), reason="no network namespaces here")
def test__a_dns_server_does_not_answer__other_members_notice_nothing(groups: Groups, tmp_path: Path) -> None:
    """The daemon looks for its address towards an etcd, while it goes on to serve others."""
    names = tmp_path / "resolv.conf"
    names.write_text("nameserver 127.0.0.1\noptions timeout:30 attempts:1\n")
    with run_namespace(1) as namespace:
        command = [*namespace.prefix, sys.executable, "-c", SILENT_SERVER]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
            assert server.stdout is not None
            server.stdout.readline()
            script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
            groups.start_daemon(inside=[*namespace.prefix, "sh", "-c", script, str(names)])
            with closing(control_socket.connect(str(groups.folder))) as waiting:
                waiting.send({"join": {"group": "far", "etcd": {"endpoints": ["etcd.example:2379"]}}})
                leader = groups.start("shop", "a", lease_s=2)
                leader.expect(leads=True)
                until = leader.ask("cluster._membership.current_term.until")["answer"]
                wait_until(
                    lambda: leader.ask("cluster._membership.current_term.until")["answer"] > until + 4,
                    what="two leases",
                )
                assert leader.changes() == []
                assert select.select([waiting], [], [], 0)[0] == []
            groups.end()
            server.communicate(b"\n")
