"""Masks secrets in log lines, even if the first or the last line is cut off within a secret."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quaestor_actors.core.secrets.masking import SecretMasker

_ELLIPSIS: Final = "…".encode()
"""It shows the masker where a line was cut off, so that it also finds partial secrets."""


def mask_lines(
    masker: SecretMasker, lines: Sequence[bytes], *, may_be_cut_at_start: bool, may_be_cut_at_end: bool
) -> list[bytes]:
    """Mask consecutive lines, which have no line ends. The first may begin within a secret, the last end within one."""
    masked = list(lines)
    cut_at_start = {0} if lines and may_be_cut_at_start else set()
    cut_at_end = {len(lines) - 1} if lines and may_be_cut_at_end else set()
    for index in {*masker.find_suspects(lines), *cut_at_start, *cut_at_end}:
        start = _ELLIPSIS if index in cut_at_start else b""
        end = _ELLIPSIS if index in cut_at_end else b""
        masked[index] = masker.mask_bytes(start + lines[index] + end).removeprefix(start).removesuffix(end)
    return masked
