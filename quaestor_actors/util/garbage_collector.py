"""Sets up Python's garbage collector for a process that runs for months."""

from __future__ import annotations

import gc


def freeze_existing_objects() -> None:
    """Exclude all current objects from garbage collections, and collect the later ones sooner.

    By default a full collection waits for 70,000 new objects, so the cycles of a thousand removed agents or groups take
    megabytes that the process never returns. Python still waits until a quarter of the old objects are new, which keeps
    the work linear.
    """
    gc.freeze()
    gc.set_threshold(*gc.get_threshold()[:2], 0)
