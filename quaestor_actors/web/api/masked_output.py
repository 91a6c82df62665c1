"""Masks this host's secrets in the member output that is sent to an API client.

Other hosts mask their secrets before they send their output.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.core.secrets.log_masking import mask_lines
from quaestor_actors.core.secrets.masking import prepare_masker


class OutputMasker:
    """The filter that masks secrets in members' output, even in lines that arrive in parts.

    It tracks for each member whether its next line continues a partial one.
    """

    def __init__(self, directory: Path, *, max_line_bytes: int, is_following: bool) -> None:
        """Create a masker that has not seen any output yet.

        Args:
            directory: the cluster's runtime directory.
            max_line_bytes: the length above which a line comes in parts.
            is_following: an unfinished line is held back. Otherwise the last line may be one.
        """
        self._runtime_directory = directory
        self._max_line_bytes = max_line_bytes
        self._is_streaming = is_following
        self._members_with_complete_last_line: set[str] = set()

    def read_secrets(self) -> frozenset[str]:
        """Return the values that are masked at the moment."""
        return kept_secrets.read_secret_values(self._runtime_directory)

    def mask_secrets_in_lines(self, found: Iterable[OutputLines]) -> Iterator[OutputLines]:
        """Yield the lines with the currently stored secrets masked."""
        secrets = self.read_secrets()
        if not secrets:
            yield from found
            return
        masker = prepare_masker(secrets)
        for lines in found:
            is_part = len(lines.texts[-1]) >= self._max_line_bytes
            texts = mask_lines(
                masker,
                lines.texts,
                may_be_cut_at_start=lines.member not in self._members_with_complete_last_line,
                may_be_cut_at_end=is_part or not self._is_streaming,
            )
            if is_part:
                self._members_with_complete_last_line.discard(lines.member)
            else:
                self._members_with_complete_last_line.add(lines.member)
            yield replace(lines, texts=texts)
