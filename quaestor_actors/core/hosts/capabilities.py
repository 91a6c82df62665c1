"""The Thespian capabilities by which an actor system describes its host to the others."""

from __future__ import annotations

from typing import Any, TypeAlias

Capabilities: TypeAlias = dict[str, Any]
"""The capabilities of an actor system, by name.

They are no JSON, and no `TypedDict` fits: Thespian adds its own, and pickles values of any type, such as addresses.
"""

HOST_NAME_CAPABILITY = "Quaestor Host"
"""The Thespian capability that holds the name of an actor system's host."""

ROOT_ADDRESS_CAPABILITY = "Quaestor Root"
"""The Thespian capability that holds the address of a host's root actor, once the root works."""

CLEAN_SHUTDOWN_CAPABILITY = "Quaestor Farewell"
"""The Thespian capability by which a host announces that it shuts down in an orderly way.

The host adds it to the last announcement that it sends to the other hosts.
"""

CONNECTION_REFUSED_CAPABILITY = "Quaestor Refusal"
"""The key of a flag that says whether an unreachable host closes our connections without an answer.

The flag is passed among that host's Thespian capabilities, although it is not a real one.
"""
