"""Provides the logger of `quaestor_actors.cluster`, without importing `logging` before it is needed."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import logging


def get_logger() -> logging.Logger:
    """Most members never need `logging`, which takes a fifth of the SDK's time to load."""
    import logging  # noqa: PLC0415

    return logging.getLogger("quaestor_actors.cluster")
