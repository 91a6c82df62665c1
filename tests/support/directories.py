"""Folders and links that change while processes use them."""

from __future__ import annotations

import shutil
from pathlib import Path


def take_away(folder: Path) -> None:
    """Remove a folder at once. It is renamed first, as processes might write to it while it is emptied."""
    shutil.rmtree(folder.rename(folder.with_name(f"{folder.name}.going")))


def point_at(link: Path, target: str) -> None:
    """Point a link at another target in one step, as tools for releases do."""
    new = link.with_name("new")
    new.symlink_to(target)
    new.rename(link)
