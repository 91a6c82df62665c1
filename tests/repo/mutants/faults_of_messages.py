"""Faults in messages between members: handled twice, by the wrong member, or kept for ever."""

from __future__ import annotations

from repo.mutants.planting import Fault

_ONE_MACHINE = ("tests/e2e/peers/test_messages.py",)
_HOSTS = ("tests/e2e/peers/test_messages_hosts.py",)

FAULTS_OF_MESSAGES = (
    Fault(
        name="messages: a later member of the same name handles what the former one may have handled",
        file="cluster/inbox.py",
        old='return envelope["is_repeat"] and not envelope["to_leader"] and asked_at < self._created_at',
        new='return False and not envelope["to_leader"] and asked_at < self._created_at',
        tests=_ONE_MACHINE,
    ),
    Fault(
        name="messages: a message is forgotten when its sender gives up",
        file="cluster/inbox.py",
        old='heappush(self._message_key_expiry_heap, (envelope["until"] + DEDUPLICATION_RETENTION_S, key))',
        new='heappush(self._message_key_expiry_heap, (envelope["until"], key))',
        tests=_ONE_MACHINE,
    ),
    Fault(
        name="messages: a late copy of a message is handled",
        file="cluster/inbox.py",
        old='is_new = key not in self._answers_by_key and now < envelope["until"]',
        new="is_new = key not in self._answers_by_key",
        tests=_ONE_MACHINE,
    ),
    Fault(
        name="messages: functions that ask each other wait for each other",
        file="cluster/inbox.py",
        old="if get_ident() not in self._thread_ids:",
        new="if True:",
        tests=_ONE_MACHINE,
    ),
    Fault(
        name="messages: the next leader does not learn that a question is a repeat",
        file="peers/messages.py",
        old='envelope["is_repeat"] |= answer["kind"] == CONNECTION_CUT',
        new="pass",
        tests=_ONE_MACHINE,
    ),
    Fault(
        name="messages: a leader that hangs keeps its questions",
        file="peers/messages.py",
        old="return is_silent and leader is not None and leader.value != name",
        new="return False",
        tests=_ONE_MACHINE,
    ),
    Fault(
        name="messages: a lost connection between hosts ends a question",
        file="peers/messages.py",
        old='return {"kind": CONNECTION_CUT, "reason": str(error)}',
        new='return {"kind": "lost", "reason": str(error)}',
        tests=_HOSTS,
    ),
    Fault(
        name="messages: strangers reach the daemon over TLS",
        file="peers/links.py",
        old="require_client_auth=True",
        new="require_client_auth=False",
        tests=_HOSTS,
    ),
)
