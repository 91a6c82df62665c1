"""Masks secrets in lines of a log, of which the first and the last may be parts of longer ones."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quaestor_actors.core.secrets.masking import Masker

_CUT: Final = "…".encode()
"""Beside this sign, a masker also finds the part of a secret."""


def mask_lines(masker: Masker, lines: Sequence[bytes], *, may_lack_start: bool, may_lack_end: bool) -> list[bytes]:
    """Return consecutive lines with `***` in place of each secret.

    Args:
        masker: has the secrets.
        lines: without their line ends.
        may_lack_start: the first one may begin within a secret.
        may_lack_end: the last one may end within a secret.
    """
    shown = []
    for number, line in enumerate(lines, start=1):
        start = _CUT if may_lack_start and number == 1 else b""
        end = _CUT if may_lack_end and number == len(lines) else b""
        shown.append(masker.mask_bytes(start + line + end).removeprefix(start).removesuffix(end))
    return shown
