"""How long work may go on that is no longer wanted. Supervisors, clients and servers agree on that."""

ABANDONED_STREAM_S = 60.0
"""For so long after its caller has left, a stream may go on to its end. It may be endless."""

SHUTDOWN_VARIABLE = "QUAESTOR_SHUTDOWN_SECONDS"
"""The time from a member's stop signal to SIGKILL, as it was when the process started."""
