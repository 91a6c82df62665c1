"""Masks secrets in log lines, even if the first or the last line is cut off within a secret."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quaestor_actors.core.secrets.masking import SecretMasker

_ELLIPSIS: Final = "…".encode()
"""The ellipsis that shows where a line was cut off, so that the masker also finds partial secrets."""


def mask_lines(
    masker: SecretMasker, lines: Sequence[bytes], *, may_be_cut_at_start: bool, may_be_cut_at_end: bool
) -> list[bytes]:
    """Return consecutive lines with `***` in place of each secret.

    Args:
        masker: has the secrets.
        lines: without their line ends.
        may_be_cut_at_start: the first one may begin within a secret.
        may_be_cut_at_end: the last one may end within a secret.
    """
    masked = []
    for number, line in enumerate(lines, start=1):
        start = _ELLIPSIS if may_be_cut_at_start and number == 1 else b""
        end = _ELLIPSIS if may_be_cut_at_end and number == len(lines) else b""
        masked.append(masker.mask_bytes(start + line + end).removeprefix(start).removesuffix(end))
    return masked
