"""The log of calls on a real disk: what is written, what a search finds, and what survives damage."""

from __future__ import annotations

import shutil
import stat
from pathlib import Path

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.records import call_log
from quaestor_actors.adapters.records.call_log import CallLogWriter, encode_call, name_log, search_calls
from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.call_query import CallQuery

SAMPLE = Path(__file__).parent / "golden" / "format-1.calls"
"""As the first version has written it. It must never change."""
START = 1_800_000_000
CALL = CallRecord(
    at=START + 0.125,
    id="7cb311c4",
    service="Tiles",
    caller="café.py (pid 7)",
    method="POST /render",
    size=2048,
    address="10.0.0.1:5161",
    member="Tiles/2@a1",
    release="v7",
    wait_s=0.5,
    work_s=1.25,
    tries=2,
    state=CallState.ENDED,
    result=CallResult.FAILED,
    is_background=True,
)


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    monkeypatch.setattr(call_log, "CLOSE_TIMEOUT_S", 60)


def numbered(*numbers, **fields):
    return [CALL._replace(**{"at": START + each, "id": str(each), **fields}) for each in numbers]


def write(directory, calls, **options):
    """Write the calls as one life of a balancer does."""
    writer = CallLogWriter(directory, **options)
    writer.start()
    for call in calls:
        writer.add(call.service, [call])
    writer.close()
    return writer


def find(directory, count=100_000, **filters):
    return [each.id for each in search_calls(directory, CallQuery(count=count, **filters), {})[0]]


def test__first_format__is_still_written_and_read(tmp_path):
    shutil.copy(SAMPLE, tmp_path / "Tiles-ddd4abbf.calls")
    assert search_calls(tmp_path, CallQuery(count=1, services=("Tiles",)), {})[0] == [CALL]
    assert f"{encode_call(CALL)}\n" == SAMPLE.read_text()


def test__texts_of_callers__stay_in_their_line__and_only_the_user_reads_them(tmp_path):
    text = 'a"\\\n\x1b[2J\u2028\udc80,'
    call = CALL._replace(id=text, caller=text, method=text, service=f"../{text}")
    write(tmp_path, [call])
    (file,) = tmp_path.iterdir()
    assert (file.read_text().removesuffix("\n").isprintable(), stat.S_IMODE(file.stat().st_mode)) == (True, 0o600)
    assert search_calls(tmp_path, CallQuery(count=1, id=text, services=(call.service,)), {})[0] == [call]


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"count": 3}, [2998, 2999, 3000]),
        ({"count": 0}, []),
        ({"id": "7"}, [7]),
        ({"id": "Tiles"}, []),
        ({"caller": "monitör"}, [3000]),
        ({"services": ("Quiet",)}, [1500]),
        ({"results": ("refused", "cancelled")}, [20, 1500]),
        ({"results": ("refused",), "caller": "monitör"}, []),
        ({"since": START + 10, "until": START + 12}, [10, 11, 12]),
        ({"min_duration_s": 30}, [5, 2000]),
        ({"wants_slowest": True, "count": 2}, [2000, 5]),
        ({"wants_slowest": True, "count": 1, "since": START + 6}, [2000]),
    ],
)
def test__search__finds_the_matching_calls_of_all_services_in_order(tmp_path, filters, expected):
    special = {
        5: {"work_s": 50},
        20: {"result": CallResult.REFUSED},
        1500: {"service": "Quiet", "result": CallResult.CANCELLED},
        2000: {"wait_s": 20, "work_s": 10},
        3000: {"caller": "the monitör"},
    }
    write(tmp_path, [call for each in range(1, 3001) for call in numbered(each, **special.get(each, {}))])
    assert find(tmp_path, **filters) == list(map(str, expected))


def test__busy_service__loses_its_oldest_calls__and_a_quiet_one_none(tmp_path):
    write(tmp_path, numbered(0, service="Quiet"), file_bytes=100)
    for number in range(1, 31):
        write(tmp_path, numbered(number), file_bytes=100)
    assert find(tmp_path) == ["0", *map(str, range(21, 31))]
    assert len(list(tmp_path.iterdir())) == 11


@pytest.mark.parametrize(
    "damage",
    [
        encode_call(CALL)[:60].encode(),
        b"\0" * 300_000,
        b"\xff\xfe\n{}\nnull\n[1]\n\n",
        b"[" * 100_000 + b"\n",
        encode_call(CALL._replace(at=START * 1e6)).encode(),
        encode_call(CALL).replace("failed", "fai1ed").encode(),
        encode_call(CALL).replace("[1,", "[2,").encode(),
    ],
    ids=["torn", "zeros", "garbage", "nested", "time", "result", "version"],
)
def test__damaged_lines__hide_no_other_call(tmp_path, damage):
    write(tmp_path, numbered(1))
    with (tmp_path / name_log("Tiles")).open("ab") as file:
        file.write(damage)
    assert find(tmp_path) == ["1"]
    write(tmp_path, numbered(2))
    assert find(tmp_path) == ["1", "2"]


def test__follower__gets_each_call_once__across_rotations_and_a_step_of_the_clock(tmp_path):
    positions = {}

    def follow(count=100):
        found, reached = search_calls(tmp_path, CallQuery(count=count), positions)
        positions.update(reached)
        return [each.id for each in found]

    write(tmp_path, numbered(10))
    assert follow(count=0) == follow() == []
    for number in (1, 2, 3):
        write(tmp_path, numbered(number), file_bytes=200)
    write(tmp_path, numbered(4, service="New"))
    assert (follow(), follow()) == (["1", "2", "3", "4"], [])
    line = f"{encode_call(*numbered(5))}\n"
    with (tmp_path / name_log("Tiles")).open("a") as file:
        for part, expected in ((line[:50], []), (line[50:], ["5"])):
            print(part, end="", file=file, flush=True)
            assert follow() == expected


def test__disk_that_refuses__costs_records__which_is_told__and_then_recovers(tmp_path):
    writer = CallLogWriter(directory := tmp_path / "missing")
    writer.start()
    writer.add("Tiles", numbered(1, 2))
    ((service, first, last, reason),) = wait_until(writer.list_losses)
    assert (service, first, last, "No such file" in reason) == ("Tiles", START + 1, START + 2, True)
    directory.mkdir()
    writer.add("Tiles", numbered(3))
    wait_until(lambda: find(directory) == ["3"])
    writer.close()


def test__thread_that_does_not_write__delays_no_call__and_holds_a_bounded_number(tmp_path, monkeypatch):
    monkeypatch.setattr(call_log, "MAX_UNWRITTEN_CALLS", 2)
    writer = CallLogWriter(tmp_path)
    for call in (*numbered(1, 2, 3, 4), *numbered(5, service="Quiet")):
        writer.add(call.service, [call])
    writer.start()
    writer.close()
    assert find(tmp_path) == ["1", "2", "5"]
    assert [each[:3] for each in writer.list_losses()] == [("Tiles", START + 3, START + 4)]
