"""Stored requests on a disk that loses power, is slow, hangs, fails, or changes bytes."""

import json
import os
import shutil
import socket
import time
from contextlib import closing

import pytest
from testbed.waiting import PATIENCE_S, wait_until
from unit.gateway.stored_host import ASYNC, provide_hosts  # noqa: F401 - a fixture

from quaestor_actors.adapters.records.stored_files import erase_abandoned
from quaestor_actors.core.gateway import Sign, read_signs

STARTING_AHEAD = "stored_call.PROMPT_S, stored_call.SLOW_S = 0.1, 600"
HANGING_ANSWERS = """
from quaestor_actors.gateway import stored_exchange as own
own.MAX_UNWRITTEN_BYTES, write = 0, own.NewFile.write
own.NewFile.write = lambda file, size: (write(file, size), file.sync())
"""


def list_marks(host):
    return list((host.home / "run/agents").glob("*.unsent"))


def cut_power(host):
    host.kill()
    host.disk.cut_power()
    for each in list_marks(host):
        each.unlink()


def test__power_cut__loses_nothing_that_a_client_was_told__and_runs_nothing_twice(make_host):
    host = make_host().start_on_lossy_disk()

    def restart():
        cut_power(host)
        host.start_on_lossy_disk()

    done = host.submit("POST /zeros/2")
    assert host.fetch(done).status == 200
    restart()
    assert host.fetch(done).body == bytes(2_000_000)
    assert host.ask(f"DELETE {done}").status == 204
    restart()
    running = host.hold()
    restart()
    waiting = host.submit("POST /waiting", body=b"sound")
    restart()
    host.member.released.set()
    host.replace_blocked()
    assert [host.fetch(each).status for each in (done, running, waiting)] == [404, 502, 200]
    assert host.member.requests == ["/zeros/2", "/hold/1", "/waiting"]


@pytest.mark.long
def test__hanging_disk__holds_no_slot__refuses_new_requests__is_named__and_recovers(make_host, tmp_path):
    with closing(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)) as supervisor:
        supervisor.bind(f"\0{os.getpid()}-stored")
        supervisor.settimeout(PATIENCE_S)
        host = make_host()
        host.environment["NOTIFY_SOCKET"] = f"@{os.getpid()}-stored"
        host.start_on_lossy_disk(is_patient=False)
        accepted = [host.submit("POST /later/60", "Idempotency-Key: k")]
        wait_until(lambda: host.member.requests, what="the request at the member")
        accepted += [host.submit(f"POST /{each}") for each in range(10)]
        host.disk.set(hangs=True)
        host.member.released.set()
        assert [host.ask("POST /plain").status for _ in range(4)] == [200] * 4
        assert {host.refuse("POST /new", ASYNC) for _ in range(20)} == {(503, "store_slow")}
        assert host.submit("POST /later/60", "Idempotency-Key: k") == accepted[0]
        assert [host.show(each)["state"] for each in accepted[:2]] == ["running", "waiting"]
        while not (signs := read_signs(supervisor.recv(4_096).decode().partition("STATUS=")[2].strip())):
            pass
    assert signs == [(Sign.STORE_SLOW, f"{Sign.STORE_SLOW} in {tmp_path}/0/log/stored-requests")]
    host.disk.set()
    assert [host.fetch(each).status for each in accepted] == [200] * 11
    assert len(host.fetch(accepted[0]).body) == 60_000_000
    assert sorted(host.member.requests) == [*(f"/{each}" for each in range(10)), "/later/60", *["/plain"] * 4]
    wait_until(lambda: not any(host.directory.glob("*.request")), what="the end of the refused requests")
    wait_until(lambda: host.ask("POST /new", ASYNC).status == 202, what="the store")


@pytest.mark.long
def test__slow_disk__has_requests_start_ahead__which_a_kill_and_an_end_leave_waiting(make_host):
    host = make_host().start_on_lossy_disk(code=STARTING_AHEAD)
    host.disk.set(delay_s=0.1)
    running = host.hold()
    waiting = [host.submit(f"POST /{each}") for each in range(3)]

    def count_started():
        records = [text for name, text in host.disk.read_synced().items() if name.endswith(".record")]
        return sum(json.loads(each)["state"] == "running" for each in records)

    wait_until(lambda: count_started() == 3, what="two requests ahead")
    host.expect_waiting(2)
    assert [host.show(each)["state"] for each in waiting] == ["waiting"] * 3
    host.disk.set(hangs=True)
    host.member.released.set()
    wait_until(lambda: len(host.member.ended) == 3, what="both at the member, without the disk")
    host.member.released.clear()
    host.disk.set(delay_s=0.1)
    assert [host.fetch(each).status for each in (running, *waiting)] == [200] * 4

    host.send("GET /hold")
    wait_until(lambda: "/hold" in host.member.requests, what="a full member")
    later = [host.submit("POST /later/0") for _ in range(2)]
    wait_until(lambda: count_started() == 2, what="two requests ahead")
    host.kill()
    host.member.released.set()
    host.start_on_lossy_disk(code=STARTING_AHEAD)
    host.replace_blocked()
    assert [(host.fetch(each).status, host.show(each)["attempts"]) for each in later] == [(200, 1)] * 2

    host.running.register()
    host.submit("POST /last")
    wait_until(lambda: count_started() == 1, what="a request ahead")
    host.gateway.terminate()
    assert (host.gateway.wait(PATIENCE_S), count_started(), list_marks(host)) == (0, 0, [])


@pytest.mark.long
def test__gateway_that_is_replaced_while_its_disk_hangs__answers_for_its_successor(make_host):
    host = make_host().start_on_lossy_disk(code="disk.BEHIND_S = store.BEHIND_S = 0.2")
    old, running = host.gateway, host.hold()
    host.disk.set(hangs=True)
    host.member.released.set()
    waiting = host.send("POST /waiting", ASYNC)
    host.expect_log("the disk of the stored requests is behind")
    host.start_on_lossy_disk()
    old.terminate()
    wait_until(lambda: not host.is_listening(old), what="the old gateway's end")
    host.expect_log("the disk of the stored requests is behind")
    assert (host.show(running)["state"], host.refuse("POST /", ASYNC)) == ("running", (503, "store_slow"))
    host.disk.set()
    assert [host.fetch(each).status for each in (running, waiting.read().headers["Location"])] == [200, 200]
    assert old.wait(PATIENCE_S) == 0


@pytest.mark.long
def test__answer_without_room_for_a_hanging_disk__fails_in_time_for_its_member_to_finish(make_host):
    host = make_host().start_on_lossy_disk(max_call_s=10.0, max_spool_bytes=0, code=HANGING_ANSWERS)
    # The work takes more than half of the limit.
    location = host.submit("POST /working/5.5/30")
    wait_until(lambda: host.member.requests, what="the request at the member")
    host.disk.set(hangs=True)
    wait_until(lambda: host.member.ended, what="the end of the work")
    host.expect_results(cancelled=1)
    host.disk.set()
    assert (host.fetch(location).status, host.ask("POST /").status) == (507, 200)


def test__failed_sync_of_a_record__leaves_no_request_beside_the_repeat(make_host):
    host = make_host().start_on_lossy_disk()
    host.disk.set(fails_with=".record")
    assert host.refuse("POST /order", ASYNC, "Idempotency-Key: k") == (503, "no_room")
    host.disk.set()
    assert host.fetch(host.submit("POST /order", "Idempotency-Key: k")).status == 200
    host.kill()
    assert host.start().fetch(host.submit("POST /next")).status == 200
    assert host.member.requests == ["/order", "/next"]


def test__changed_bytes__are_an_error(make_host):
    host = make_host().start()
    small, large, other = host.submit("POST /"), host.submit("POST /zeros/3"), host.submit("POST /status/402")
    assert host.fetch(other).status == 402
    host.hold()
    waiting = host.submit("POST /pay", body=b"1000")
    host.kill()
    for location, part, offset in (small, "answer", -3), (large, "answer", 2_500_000), (waiting, "request", -4):
        content = bytearray(host.locate(location, part).read_bytes())
        content[offset] = ord("9")
        host.locate(location, part).write_bytes(content)
    (record := host.locate(other, "record")).write_text(record.read_text().replace('"status": 402', '"status": 202'))
    host.member.released.set()
    host.start().replace_blocked()
    assert [host.fetch(each).status for each in (small, waiting, other)] == [500] * 3
    with pytest.raises(ConnectionResetError):
        host.fetch(large)
    assert host.refuse(f"GET {large}/response", "Range: bytes=2000000-") == (500, "damaged")
    assert "/pay" not in host.member.requests


ODD = (
    *({"accepted_at": each} for each in (float("nan"), float("inf"), -1, 1e300)),
    *({"attempts": each} for each in (-1, 2**40)),
    *({"size": each} for each in (-1, 2**70)),
    {"input": "no digest"},
    {"caller": "\ud800"},
    {"id": "a\r\nb"},
    {"state": "done"},
    {"state": "done", "outcome": {"status": 200, "file_bytes": 10**25}},
    {"state": "running"},
    {"state": "failed", "outcome": {"status": 999, "code": "odd"}},
)


@pytest.mark.long
def test__old_and_odd_records__fail_by_themselves__and_keep_their_keys(make_host):
    host = make_host().start()
    host.hold()
    keyed, model = host.submit("POST /odd", "Idempotency-Key: k"), host.submit("POST /odd")
    host.kill()
    record, locations = json.loads(host.locate(model, "record").read_text()), []
    for number, change in enumerate([*ODD, *[{"accepted_at": time.time() - 30 * 86_400}] * 100]):
        locations.append(location := f"{model[:-32]}{number:032x}")
        copy = shutil.copy(host.locate(model, "request"), host.locate(location, "request"))
        host.locate(location, "record").write_text(json.dumps(record | {"name": copy.stem} | change))
    host.locate(model, "record").unlink()
    os.mkfifo(host.locate(model, "record"))
    os.truncate(host.locate(keyed, "record"), host.locate(keyed, "record").stat().st_size - 1)
    host.member.released.set()
    host.start().replace_blocked()
    assert [host.fetch(each).status for each in (keyed, model, *locations)] == [500] * (2 + len(ODD)) + [504] * 100
    assert host.refuse("POST /odd", ASYNC, "Idempotency-Key: k") == (422, "key_reused")
    assert (host.ask("POST /plain").status, host.member.requests) == (200, ["/hold/0", "/plain"])


@pytest.mark.long
def test__fault_in_one_store__leaves_the_other_requests_of_the_port_alone__and_passes(make_host):
    host = make_host(names=("Worker", "Other"))
    (fault := host.home / "fault").touch()
    code = f"""
import os
from quaestor_actors.gateway import store, stored_routes
tend, stored_routes.RESTART_S = store.Store._tend, 0.2
def fail(own, ledger):
    return 1 / 0 if own._spec.name == "Worker" and os.path.exists("{fault}") else tend(own, ledger)
store.Store._tend = fail
"""
    host.start(code=code, routes={"Worker": {}, "Other": {"path_prefix": "/other"}})
    host.expect_log("(?s)cannot keep the stored requests of Worker.*ZeroDivisionError")
    assert (host.ask("POST /").status, host.fetch(host.submit("POST /other")).status) == (200, 200)
    fault.unlink()
    location = wait_until(lambda: host.ask("POST /", ASYNC).headers["Location"], what="the store")
    assert (host.fetch(location).status, host.gateway.poll()) == (200, None)
    # A gateway without the trace in its log.
    host.start()


def test__requests_of_a_removed_service__are_erased_when_they_expire(make_host):
    host = make_host().start(keep_s=1_000)
    old, young = host.submit("POST /"), host.submit("POST /")
    assert host.fetch(young).status == host.fetch(old).status == 200
    os.utime(host.locate(old, "record"), (time.time() - 1_001,) * 2)
    erase_abandoned(host.home / "log", ())
    host.kill()
    erase_abandoned(host.home / "log", ["Worker"])
    assert host.list_parts(old) == [".answer", ".record"]
    assert erase_abandoned(host.home / "log", ()) == []
    assert (host.list_parts(old), host.list_parts(young)) == ([], [".answer", ".record"])
    os.utime(host.locate(young, "record"), (0, 0))
    assert erase_abandoned(host.home / "log", ()) == [young[-48:-40]]
