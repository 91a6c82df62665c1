"""The log of the SDK."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import logging


def get_logger() -> logging.Logger:
    """Return the logger. Most members never need it, and its module takes a fifth of the SDK's time to load."""
    import logging  # noqa: PLC0415

    return logging.getLogger("quaestor_actors.cluster")
