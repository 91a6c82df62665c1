"""Parses etcd's status and its members, including fields that the generated stubs lack."""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.unknown_fields import UnknownFieldSet

from quaestor_actors.core.etcd.upkeep import EtcdStatus

_ERRORS_FIELD_NUMBER: Final = 8
_USED_BYTES_FIELD_NUMBER: Final = 9
_STATUS_IS_LEARNER_FIELD_NUMBER: Final = 10
_MEMBER_IS_LEARNER_FIELD_NUMBER: Final = 5


def _list_unknown_fields(message: Any) -> list[tuple[int, Any]]:
    unknown = UnknownFieldSet(message)
    return [(field.field_number, field.data) for field in map(unknown.__getitem__, range(len(unknown)))]


def is_learner(member: Any) -> bool:
    """Return whether an entry of etcd's member list has no vote."""
    return (_MEMBER_IS_LEARNER_FIELD_NUMBER, 1) in _list_unknown_fields(member)


def parse_status(status: Any) -> EtcdStatus:
    """Convert etcd's answer to the `Status` RPC into an `EtcdStatus`."""
    fields = _list_unknown_fields(status)
    errors = b" ".join(data for number, data in fields if number == _ERRORS_FIELD_NUMBER)
    return EtcdStatus(
        member_id=f"{status.header.member_id:x}",
        has_leader=bool(status.leader),
        is_leader=status.leader == status.header.member_id,
        revision=status.header.revision,
        log_index=status.raftIndex,
        size_bytes=status.dbSize,
        used_bytes=dict(fields).get(_USED_BYTES_FIELD_NUMBER, status.dbSize),
        is_learner=(_STATUS_IS_LEARNER_FIELD_NUMBER, 1) in fields,
        is_full=b"NOSPACE" in errors,
        is_damaged=b"CORRUPT" in errors,
    )
