"""Masks the secrets of this host in the output that one client gets. Other hosts mask theirs before they send it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.secrets.log_masking import mask_lines
from quaestor_actors.core.secrets.masking import prepare_masker
from quaestor_actors.operations.queries.output_of_hosts import Lines


class OutputMask:
    """Knows for each member whether its next line may continue a part of a line."""

    def __init__(self, directory: Path, *, longest_line: int, is_followed: bool) -> None:
        """Begin before the first line.

        Args:
            directory: the cluster's runtime directory.
            longest_line: in bytes; a longer line comes in parts.
            is_followed: an unfinished line is held back. Otherwise the last line may be one.
        """
        self._directory = directory
        self._longest_line = longest_line
        self._is_followed = is_followed
        self._at_line_start: set[str] = set()

    def apply(self, found: Iterable[Lines]) -> Iterator[Lines]:
        """Yield the lines without the secrets that are kept now."""
        secrets = kept_secrets.values_in(self._directory)
        if not secrets:
            yield from found
            return
        masker = prepare_masker(secrets)
        for lines in found:
            is_part = len(lines.texts[-1]) >= self._longest_line
            texts = mask_lines(
                masker,
                lines.texts,
                may_lack_start=lines.member not in self._at_line_start,
                may_lack_end=is_part or not self._is_followed,
            )
            if is_part:
                self._at_line_start.discard(lines.member)
            else:
                self._at_line_start.add(lines.member)
            yield replace(lines, texts=texts)
