"""Faults in the connection between a member and the peers daemon."""

from __future__ import annotations

from repo.mutants.planting import Fault

_CONNECTION = ("tests/unit/cluster/test_sdk_connection.py",)

FAULTS_OF_THE_SDK = (
    Fault(
        name="sdk: a part of a state from before a broken connection stays",
        file="cluster/state_copy.py",
        old=(
            '"""Return the request line that asks for the whole state, and discard chunks of an interru'
            'pted load."""\n'
            "        self._partial_entries = []"
        ),
        new=('"""Return the request line that asks for the whole state, and discard chunks of an interrupted load."""'),
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: a question goes out twice after two broken connections",
        file="cluster/outbox.py",
        old="if each.is_queued or each.final_answer is not None:",
        new="if not each.is_sent or each.final_answer is not None:",
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: signs of life wait until there is nothing else to send",
        file="cluster/outbox.py",
        old="while self._send_queue and read_boot_clock() < until:",
        new="while self._send_queue:",
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: a daemon from before an upgrade gets questions that it does not know",
        file="cluster/outbox.py",
        old="        for each in self.pending_requests:\n            self._fail_if_unsupported(each)\n",
        new="",
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: what waits for the daemon may fill the memory",
        file="cluster/outbox.py",
        old="return self._total_queued_one_way_bytes - self._total_sent_one_way_bytes > MAX_UNSENT_BYTES",
        new="return False",
        tests=_CONNECTION,
    ),
)
