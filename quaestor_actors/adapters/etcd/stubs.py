"""The generated stubs of etcd-sdk-python, imported without their warnings, and the fields that they lack."""

from __future__ import annotations

import warnings
from typing import Any, Final

from google.protobuf.unknown_fields import UnknownFieldSet

from quaestor_actors.core.etcd.upkeep import EtcdStatus

with warnings.catch_warnings():
    # They were generated for protobuf 5, and protobuf 6 would warn of that on the standard error of every command.
    warnings.filterwarnings("ignore", message="Protobuf gencode version", category=UserWarning)
    from pyetcd import etcdrpc
    from pyetcd.etcdrpc import kv_pb2

__all__ = ["etcdrpc", "is_learner", "kv_pb2", "parse_status"]

_ERRORS_FIELD: Final = 8
_USED_BYTES_FIELD: Final = 9
_STATUS_LEARNER_FIELD: Final = 10
_MEMBER_LEARNER_FIELD: Final = 5


def is_learner(member: Any) -> bool:
    return (_MEMBER_LEARNER_FIELD, 1) in _unknown_fields(member)


def parse_status(status: Any) -> EtcdStatus:
    fields = _unknown_fields(status)
    errors = b" ".join(data for number, data in fields if number == _ERRORS_FIELD)
    return EtcdStatus(
        member_id=f"{status.header.member_id:x}",
        has_leader=bool(status.leader),
        is_leader=status.leader == status.header.member_id,
        revision=status.header.revision,
        log_index=status.raftIndex,
        size_bytes=status.dbSize,
        used_bytes=dict(fields).get(_USED_BYTES_FIELD, status.dbSize),
        is_learner=(_STATUS_LEARNER_FIELD, 1) in fields,
        is_full=b"NOSPACE" in errors,
        is_damaged=b"CORRUPT" in errors,
    )


def _unknown_fields(message: Any) -> list[tuple[int, Any]]:
    unknown = UnknownFieldSet(message)
    return [(field.field_number, field.data) for field in map(unknown.__getitem__, range(len(unknown)))]
