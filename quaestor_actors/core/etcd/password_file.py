"""Reads the password in a file, in the encodings that editors use."""

from __future__ import annotations

import codecs
from typing import Final

MAX_PASSWORD_FILE_BYTES: Final = 4096
"""No more is read, because the configuration may name a wrong file, of any size."""


def parse_password(content: bytes) -> str:
    """Return the first line of a file, without the byte order mark that Windows writes.

    Raises:
        UnicodeDecodeError: the file is no text.
    """
    is_wide = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    # The decoder ignores a character that is cut off at the end.
    text = codecs.getincrementaldecoder("utf-16" if is_wide else "utf-8-sig")().decode(content)
    return text.partition("\n")[0].rstrip("\r")
