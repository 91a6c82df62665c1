"""The decisions about one member: its lifecycle, its processes, and its output.

A health check of your own returns a `Health`.
"""

from __future__ import annotations

from quaestor_actors.core.member.state import Health

__all__ = ["Health"]
