"""Faults in the streams of the HTTP API."""

from __future__ import annotations

from repo.mutants.planting import Fault

_STREAMS = ("tests/e2e/api/test_streams.py",)
_EVENTS = ("tests/e2e/api/test_received_events.py",)
_FILES = ("tests/unit/adapters/output/test_changed_files.py",)
_FOLLOWER = ("tests/unit/adapters/output/test_output_file.py",)

FAULTS_OF_STREAMS = (
    Fault(
        name="streams: a client that comes back misses what was written late",
        file="web/api/received_events.py",
        old="host_event for host_event in events if host_event.event.at >= self.since.get(host_event.host, 0.0)",
        new="host_event for host_event in events if host_event.event.at >= max(self.since.values())",
        tests=_EVENTS,
    ),
    Fault(
        name="streams: the id of an event grows for ever",
        file="web/api/received_events.py",
        old=(
            "self._events_by_digest = {\n"
            "            each: (host, at) for each, (host, at) in self._events_by_digest.items() if at "
            ">= self.since.get(host, 0.0)\n"
            "        }"
        ),
        new="self._events_by_digest = {each: (host, at) for each, (host, at) in self._events_by_digest.items()}",
        tests=_EVENTS,
    ),
    Fault(
        name="streams: an event of another host has another digest there",
        file="web/api/received_events.py",
        old='f"{event.at % 1:.3f}"',
        new='f"{event.at:.3f}"',
        tests=_EVENTS,
    ),
    Fault(
        name="streams: they outlive their token",
        file="web/api/streams.py",
        old="                if not api_request.may_continue():\n                    return\n",
        new="",
        tests=_STREAMS,
    ),
    Fault(
        name="streams: files are watched after the last client has gone",
        file="adapters/output/changed_files.py",
        old="if not self._readers and self._file_watch is not None:",
        new="if self._file_watch is None:",
        tests=(*_FILES, *_STREAMS),
    ),
    Fault(
        name="streams: a change that comes during a look is missed",
        file="adapters/output/changed_files.py",
        old=(
            "        self._unwatched_paths |= {path for path in found if not self._dispatcher.watch_nex"
            "t_change(path)}\n"
        ),
        new="",
        tests=_FILES,
    ),
    Fault(
        name="streams: nobody hears that lines are missing",
        file="adapters/output/member_output.py",
        old="self.has_missed_lines = self.has_unread_output = True",
        new="self.has_unread_output = True",
        tests=_FOLLOWER,
    ),
    Fault(
        name="streams: a slow client gets the same part of a rotated log again and again",
        file="adapters/output/member_output.py",
        old="self.position = replace(at, rotated_end=end) if is_name_restored else replace(at, offset=end)",
        new="self.position = at",
        tests=_FOLLOWER,
    ),
)
