"""Faults in the connection between a member and the peers daemon."""

from __future__ import annotations

from repo.mutants.planting import Fault

_CONNECTION = ("tests/unit/cluster/test_sdk_connection.py",)

FAULTS_OF_THE_SDK = (
    Fault(
        name="sdk: a part of a state from before a broken connection stays",
        file="cluster/state_copy.py",
        old='may have brought a part."""\n        self._arriving = []',
        new='may have brought a part."""',
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: a question goes out twice after two broken connections",
        file="cluster/outbox.py",
        old="if each.is_queued or each.answer is not None:",
        new="if not each.is_sent or each.answer is not None:",
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: signs of life wait until there is nothing else to send",
        file="cluster/outbox.py",
        old="while self._waiting and boot_clock() < until:",
        new="while self._waiting:",
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: a daemon from before an upgrade gets questions that it does not know",
        file="cluster/outbox.py",
        old="        for each in self.pending:\n            self._fail_if_lacking(each)",
        new="",
        tests=_CONNECTION,
    ),
    Fault(
        name="sdk: what waits for the daemon may fill the memory",
        file="cluster/outbox.py",
        old="return self._posted_bytes - self._sent_bytes > MOST_UNSENT_BYTES",
        new="return False",
        tests=_CONNECTION,
    ),
)
