"""Reads the guides that are followed on three machines."""

import re
from collections.abc import Iterator

from support.followed_page import BLOCK

ADDRESSES = {"a1": "10.0.0.7", "a2": "10.0.0.8", "a3": "10.0.0.9"}
JOIN = "quaestor join qj1-TOKEN"
PLACE = re.compile(r"On \*\*(a\d|every machine)\*\*")
"""Says where the reader types, until the guide names another place."""


def split_into_steps(text: str) -> Iterator[str]:
    """Yield each block with the text before it. A block of output stays with its commands."""
    blocks, begin = list(BLOCK.finditer(text)), 0
    for block, after in zip(blocks, [*blocks[1:], None], strict=True):
        if after is None or after[1]:
            yield text[begin : block.end()]
            begin = block.end()
