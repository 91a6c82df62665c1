"""Makes the record of a call."""

from quaestor_actors.core.balancing.call_record import CallRecord, CallState
from quaestor_actors.core.balancing.call_result import CallResult


def make_record(result="answered", wait_s=0.1, work_s=0.1, **fields):
    usual = {"at": 0.0, "id": "a1", "service": "A", "caller": "shop", "method": "/A/Do", "size": 3, "tries": 1}
    usual |= {"address": "m:1", "member": "W/1", "release": "", "state": CallState.ENDED}
    return CallRecord(**usual | fields, result=result and CallResult(result), wait_s=wait_s, work_s=work_s)
