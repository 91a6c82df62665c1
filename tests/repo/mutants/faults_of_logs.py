"""Faults in the handling of members' logs, and of full disks."""

from __future__ import annotations

from repo.mutants.planting import Fault

_TIMES = ("tests/unit/adapters/output/test_line_times.py",)
_FILES = ("tests/unit/adapters/output/test_output_file.py", "tests/unit/adapters/output/test_rotation.py")

FAULTS_OF_LOGS = (
    Fault(
        name="logs: another file of a member is taken for its log",
        file="adapters/output/output_file.py",
        old=(
            "return _is_memory_buffer_of_log(name, path) or (\n"
            "        name.name.startswith(path.name) and name.parent == path.parent.resolve()\n"
            "    )"
        ),
        new="return _is_memory_buffer_of_log(name, path) or (name.parent == path.parent.resolve())",
        tests=_FILES,
    ),
    Fault(
        name="logs: output that was moved out of a removed file stays there, too",
        file="adapters/output/output_file.py",
        old="            raise\n        os.ftruncate(removed, 0)\n",
        new="            raise\n",
        tests=_FILES,
    ),
    Fault(
        name="logs: a rotation copies a file of any size",
        file="adapters/output/rotation.py",
        old="copied = copy_content(source, copy, max(0, os.fstat(source).st_size - max_total_bytes))",
        new="copied = copy_content(source, copy)",
        tests=_FILES,
    ),
    Fault(
        name="times: a rotated log loses its own",
        file="adapters/output/write_times.py",
        old="self._move_index_to_rotated_log(rotated)",
        new="pass",
        tests=_TIMES,
    ),
    Fault(
        name="times: lines that nobody has seen get the time of the next one",
        file="adapters/output/write_times.py",
        old="            if following - before > share * (now - at) or is_pair or was_pair or at == before:\n",
        new="            if following - before > share * (now - at):\n",
        tests=_TIMES,
    ),
    Fault(
        name="times: they do not follow a clock that was set",
        file="adapters/output/line_times.py",
        old="return booted if has_moved else source.boot_time, offset_index",
        new="return source.boot_time, offset_index",
        tests=_TIMES,
    ),
    Fault(
        name="events: waiting events are lost",
        file="actors/event_ring.py",
        old="self._retry_at = now + WRITE_RETRY_INTERVAL_S",
        new="self._retry_at = now + WRITE_RETRY_INTERVAL_S\n            self._pending_events.clear()",
        tests=("tests/unit/actors/test_event_rings.py",),
    ),
)
