"""The judge of histories finds each kind of fault in what members have written down."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.histories import History

GOOD = [
    {"at": 1, "joins": 1},
    {"at": 2, "started": {}, "revision": 1},
    {"at": 3, "begins": 0, "kind": "write", "key": "k", "value": "a.0", "token": 5},
    {"at": 4, "changed": "k", "value": "a.0", "revision": 2},
    {"at": 4, "ends": 0, "answer": None},
    {"at": 5, "looks": 4.5, "memory": {"k": "a.0"}},
    {"at": 5, "begins": 1, "kind": "change", "key": "count", "value": None, "token": None},
    {"at": 5, "tries": 1, "finds": None, "leaves": 1},
    {"at": 6, "changed": "count", "value": 1, "revision": 3},
    {"at": 6, "ends": 1, "answer": None},
    {"at": 7, "begins": 2, "kind": "write", "key": "k", "value": "a.2", "token": 6},
    {"at": 8, "fails": 2, "error": "StoreUnavailableError", "text": "no majority; nothing was written"},
    {"at": 9, "begins": 3, "kind": "read", "key": "k", "value": None, "token": None},
    {"at": 10, "ends": 3, "answer": "a.0"},
    {"at": 11, "looks": 10.5, "memory": {"k": "a.0", "count": 1}},
    {"at": 12, "begins": 4, "kind": "ask", "key": "b", "value": "a.4", "token": None},
    {"at": 12, "handled": "a.4", "is_repeat": False},
    {"at": 13, "ends": 4, "answer": "a.4"},
]
FAULTS = {
    "k is not linearisable": (13, [{"at": 10, "ends": 3, "answer": None}]),
    "was told of the change 3 when": (8, [GOOD[8], GOOD[8]]),
    "the log has it at [2, 4]": (8, [GOOD[8], {"at": 6, "changed": "k", "value": "a.0", "revision": 4}]),
    "the log has it at []": (3, []),
    "the log has it at [4]": (8, [GOOD[8], {"at": 6, "changed": "k", "value": "a.2", "revision": 4}]),
    "the counter does not count": (8, [{"at": 6, "changed": "count", "value": 2, "revision": 3}]),
    "but the counter is 0": (8, []),
    "in memory at 10.5": (14, [GOOD[14], {"at": 12, "looks": 10.5, "memory": {"k": "a.0"}}]),
    "in memory at 4.5": (5, [{"at": 5, "looks": 4.5, "memory": {"k": "never written"}}]),
    "a half of an update": (5, [{"at": 5, "looks": 4.5, "memory": {"k": "a.0", "left": "a.9"}}]),
    "handled more than once": (16, [GOOD[16], GOOD[16]]),
    "that nobody has given": (16, []),
    "a thread of a has ended": (0, [GOOD[0], {"at": 1, "crash": "KeyError"}]),
}


def faults_in(folder: Path, lines: list[dict[str, object]]) -> list[str]:
    (folder / "a.jsonl").write_text("\n".join(map(json.dumps, lines)))
    return list(History(folder.iterdir()).faults())


def test__history_without_a_fault__is_accepted(tmp_path: Path) -> None:
    assert faults_in(tmp_path, GOOD) == []


@pytest.mark.parametrize("fault", FAULTS)
def test__history_with_a_fault__is_refused_with_the_reason(tmp_path: Path, fault: str) -> None:
    place, lines = FAULTS[fault]
    found = faults_in(tmp_path, [*GOOD[:place], *lines, *GOOD[place + 1 :]])
    assert any(fault in each for each in found), found


def test__process_that_misses_changes_since_the_one_before_it__is_found(tmp_path: Path) -> None:
    later = [{"at": 7, "joins": 1}, {"at": 8, "changed": "count", "value": 1, "revision": 3}]
    (tmp_path / "b.jsonl").write_text("\n".join(map(json.dumps, later)))
    assert faults_in(tmp_path, GOOD) == ["b was told of the change 3 when the next one was 2"]
