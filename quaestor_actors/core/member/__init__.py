"""The lifecycle of one member: its state, its state machine, and the rlimit tag of its process.

A health check of your own returns a `Health`.
"""

from __future__ import annotations

from quaestor_actors.core.member.state import Health

__all__ = ["Health"]
