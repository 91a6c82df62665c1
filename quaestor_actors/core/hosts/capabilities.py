"""The Thespian capabilities by which an actor system describes its host to the others."""

from __future__ import annotations

from typing import Any, TypeAlias

Capabilities: TypeAlias = dict[str, Any]
"""The capabilities of an actor system, by name.

They are no JSON, and no `TypedDict` fits: Thespian adds its own, and pickles values of any type, such as addresses.
"""

HOST_NAME_CAPABILITY = "Quaestor Host"

ROOT_ADDRESS_CAPABILITY = "Quaestor Root"
"""It appears once the root works."""

CLEAN_SHUTDOWN_CAPABILITY = "Quaestor Farewell"
"""A host that shuts down in an orderly way adds it to its last announcement."""

CONNECTION_REFUSED_CAPABILITY = "Quaestor Refusal"
"""Whether an unreachable host closes our connections without an answer. It is passed along, but no real capability."""
