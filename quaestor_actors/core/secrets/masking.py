"""Masks known secrets in the output of programs, even if they are encoded, truncated or partial."""

from __future__ import annotations

import binascii
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property, lru_cache
from typing import Final

from quaestor_actors.core.secrets.configuration_masking import SECRET_MASK
from quaestor_actors.core.secrets.escapes import Span, decode_layers, encode_utf8, trace_spans
from quaestor_actors.core.secrets.secret_values import MIN_PASSWORD_LENGTH, MIN_SECRET_LENGTH, split_secret
from quaestor_actors.util.data_classes import dataclass

_KEY_BYTES: Final = 4
_STEP_BYTES: Final = MIN_SECRET_LENGTH - _KEY_BYTES + 1
"""The search looks up four bytes at every third position. That finds every secret of six bytes or more."""

_ELLIPSIS: Final = "…".encode()
_ANY_ELLIPSIS: Final = re.compile(rb"\.{3,}|%s|%s" % (_ELLIPSIS, _ELLIPSIS[::-1]))
"""Read forwards or backwards."""
_CUT_WORD: Final = re.compile(rb"(?<![0-9A-Za-z])(?=(.{3,5}?)(\.{3}|%s))" % _ELLIPSIS)
"""Three to five bytes before an ellipsis, which may be the start of a secret."""
_PARTIAL_ESCAPE: Final = re.compile(rb"(?:\\[uUx]?[0-9a-fA-F]*|%[0-9a-fA-F]?|&#?\w*)$")
_NON_ASCII_RUN: Final = re.compile(r"[^\0-\x7f]+")
_MAX_ESCAPE_LENGTH: Final = 10
_LINE_SEPARATOR: Final = b"\xff"
"""Joins lines that are decoded together. Decoding keeps it, and it is no part of an escape except after a backslash."""
_MAX_SEARCHED_FORMS: Final = 500
"""The number of forms above which `mask_bytes` on each line is faster than a search for each form."""
_TO_URL_SAFE: Final = bytes.maketrans(b"+/", b"-_")
_BASE64_WIDTHS: Final = (64, 76)
"""The line widths at which `openssl base64` and `base64` wrap their output."""
_BASE64_EDGE: Final = re.compile(rb"[\w /-]={0,2}")


@dataclass(frozen=True, slots=True)
class _Form:
    """One form in which a secret may appear in output, such as plain, escaped, hex or base64."""

    text: bytes
    is_whole_word: bool = False
    """It is so short that it is masked only as a whole word."""
    masks_previous: bool = False
    masks_next: bool = False
    """In base64, the next character holds the secret's last bits."""

    def find_span(self, text: bytes, start: int) -> Span:
        end = start + len(self.text)
        last = _BASE64_EDGE.match(text, end) if self.masks_next else None
        has_first = self.masks_previous and _BASE64_EDGE.fullmatch(text[start - 1 : start]) is not None
        return start - has_first, end if last is None else last.end()


_Index = dict[bytes, list[tuple[int, _Form]]]
"""Maps four bytes to the forms that have them near their start, each with the offset of those bytes."""


class SecretMasker:
    """Replaces a fixed set of secrets by `***` in lines of text.

    A line takes time in proportion to its length.
    """

    def __init__(self, secrets: Iterable[str]) -> None:
        parts = {part for secret in secrets for part in split_secret(secret)}
        forms = {form for part in parts for form in _iter_forms(part)}
        self._long_forms = [form for form in forms if len(form.text) >= MIN_SECRET_LENGTH]
        self._short_forms = [form for form in forms if MIN_PASSWORD_LENGTH <= len(form.text) < MIN_SECRET_LENGTH]
        self._prefix_index = _build_index(self._long_forms)

    def mask(self, text: str) -> str:
        data = encode_utf8(text)
        masked = self.mask_bytes(data)
        return text if masked is data else masked.decode(errors="replace")

    def mask_bytes(self, text: bytes) -> bytes:
        """Return a line of a log with `***` in place of each secret. All other bytes stay as they are."""
        if not self._long_forms:
            return text
        spans: list[Span] = []
        for step in reversed(decode_layers(text)):
            spans = [*(trace_spans(spans, step) if spans else ()), *self._find_spans(step)]
        if not spans:
            return text
        pieces: list[bytes] = []
        visible_from = 0
        for start, end in sorted(spans):
            if start > visible_from or not pieces:
                pieces += [text[visible_from:start], SECRET_MASK.encode()]
            visible_from = max(visible_from, end)
        return b"".join([*pieces, text[visible_from:]])

    def find_suspects(self, lines: Sequence[bytes]) -> Iterable[int]:
        """Return the indexes of the lines that `mask_bytes` may change. It leaves all others as they are."""
        if len(self._signs) > _MAX_SEARCHED_FORMS:
            return range(len(lines))
        suspects: set[int] = set()
        for step in decode_layers(_LINE_SEPARATOR.join([*lines, b""])):
            if step.count(_LINE_SEPARATOR) != len(lines):
                return range(len(lines))
            for sign in self._signs:
                number, start = 0, 0
                while (at := step.find(sign, start)) >= 0:
                    number += step.count(_LINE_SEPARATOR, start, at)
                    suspects.add(number)
                    number, start = number + 1, step.index(_LINE_SEPARATOR, at) + 1
        return suspects

    @cached_property
    def _signs(self) -> set[bytes]:
        forms = {form.text for form in (*self._long_forms, *self._short_forms)}
        # A line that ends in a backslash is decoded in another way alone.
        return {*forms, b"...", _ELLIPSIS, b"\\" + _LINE_SEPARATOR}

    def _find_spans(self, text: bytes) -> Iterator[Span]:
        for start, form in _find_starts(text, self._prefix_index):
            if text.startswith(form.text, start):
                yield form.find_span(text, start)
        for form in self._short_forms:
            start = -1
            while (start := text.find(form.text, start + 1)) >= 0:
                end = start + len(form.text)
                if not (form.is_whole_word and (text[start - 1 : start].isalnum() or text[end : end + 1].isalnum())):
                    yield form.find_span(text, start)
        if b"..." in text or _ELLIPSIS in text:
            yield from _find_truncated(text, self._prefix_index)
            words = _CUT_WORD.finditer(text)
            yield from ((word.start(), word.end(2)) for word in words if word[1] in self._short_prefixes)
            yield from (
                (len(text) - end, len(text) - start) for start, end in _find_truncated(text[::-1], self._suffix_index)
            )

    @cached_property
    def _short_prefixes(self) -> set[bytes]:
        return {
            form.text[:length] for form in self._long_forms for length in range(MIN_PASSWORD_LENGTH, MIN_SECRET_LENGTH)
        }

    @cached_property
    def _suffix_index(self) -> _Index:
        return _build_index(_Form(form.text[::-1]) for form in self._long_forms)


def mask_secrets(text: str, secrets: Iterable[str]) -> str:
    return prepare_masker(frozenset(secrets)).mask(text)


@lru_cache(maxsize=32)
def prepare_masker(secrets: frozenset[str]) -> SecretMasker:
    return SecretMasker(secrets)


def _iter_forms(secret: str) -> Iterator[_Form]:
    """Yield the secret itself, and the encodings of it that decoding escape sequences would not undo."""
    data = encode_utf8(secret)
    cleaned = "".join(each if each.isprintable() else " " for each in data.decode(errors="replace"))
    # In Python's escapes, `\xe4` is a character. In those of others, it is a byte. Headers of HTTP are read as Latin-1.
    escaped = (secret.encode("unicode_escape"), encode_utf8(repr(secret)[1:-1]), data.decode("latin-1").encode())
    for written in {
        data,
        cleaned.encode(),
        re.sub("\ufffd+", "\ufffd", cleaned).encode(),
        *escaped,
        *_iter_lossy(secret),
    }:
        for step in decode_layers(written):
            yield _Form(step, is_whole_word=len(step) < MIN_SECRET_LENGTH)
            # With their neighbours in a line, these signs at either end may look like an escape, and be decoded.
            if len(inner := step.strip(b"\\'\" ")) >= MIN_SECRET_LENGTH:
                yield _Form(inner)
    for digits in (data.hex(), data.hex(" "), data.hex(":")):
        yield from (_Form(digits.encode()), _Form(digits.upper().encode()))
    yield from _iter_base64(data)


def _iter_lossy(secret: str) -> Iterator[bytes]:
    """Yield the forms of a secret in which a lossy encoding has replaced the non-ASCII characters.

    A placeholder stands for each such byte, each such character, or each run of them.
    """
    for text in (secret, encode_utf8(secret).decode("latin-1"), _NON_ASCII_RUN.sub("\ufffd", secret)):
        for sign in ("?", "\ufffd"):
            lossy = "".join(each if each.isascii() else sign for each in text)
            # Signs alone would mask every unreadable word.
            if sum(each.isascii() for each in text) >= MIN_PASSWORD_LENGTH:
                yield lossy.encode()


def _iter_base64(data: bytes) -> Iterator[_Form]:
    """Yield the ways in which a secret can appear as part of a longer base64 text.

    base64 encodes three bytes at a time, so the encoding depends on the secret's offset. Characters at the edges that
    also depend on neighbouring bytes are left out.
    """
    for before in range(3):
        bits = 8 * (before + len(data))
        known = binascii.b2a_base64(bytes(before) + data)[before and before + 1 : bits // 6]
        if len(known) < _KEY_BYTES:
            continue
        for written in {known.replace(b"+", b" "), known.translate(_TO_URL_SAFE)}:
            yield _Form(written, masks_previous=before > 0, masks_next=bits % 6 != 0)
            for width in _BASE64_WIDTHS if before == 0 and len(known) > min(_BASE64_WIDTHS) else ():
                yield from (_Form(written[at : at + width]) for at in range(0, len(written) - _KEY_BYTES, width))


def _build_index(forms: Iterable[_Form]) -> _Index:
    index: _Index = {}
    for form in forms:
        for offset in range(_STEP_BYTES):
            index.setdefault(form.text[offset : offset + _KEY_BYTES], []).append((offset, form))
    return index


def _find_starts(text: bytes, index: _Index) -> list[tuple[int, _Form]]:
    """Return the offsets in a text at which a secret may begin, each with the form that may be there."""
    return [
        (at - offset, form)
        for at in range(0, len(text), _STEP_BYTES)
        if (key := text[at : at + _KEY_BYTES]) in index
        for offset, form in index[key]
        if offset <= at
    ]


def _find_truncated(text: bytes, index: _Index) -> Iterator[Span]:
    """Yield the spans of secrets that an ellipsis cuts short, including the ellipsis."""
    cuts = [found.span() for found in _ANY_ELLIPSIS.finditer(text)]
    for start, form in _find_starts(text, index):
        for cut, end in cuts[(at := bisect_left(cuts, (start + MIN_SECRET_LENGTH, 0))) : at + 1]:
            if cut - start <= len(form.text) + _MAX_ESCAPE_LENGTH:
                kept = text[start:cut]
                whole = _PARTIAL_ESCAPE.sub(b"", kept)
                if form.text.startswith(kept) or (len(whole) >= MIN_SECRET_LENGTH and form.text.startswith(whole)):
                    yield start, end
