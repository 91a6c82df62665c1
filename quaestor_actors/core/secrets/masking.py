"""Masks known secrets in the output of programs, also where they are encoded, cut off, or only a part of them shows."""

from __future__ import annotations

import binascii
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Final

from quaestor_actors.core.secrets.configuration_masking import MASK
from quaestor_actors.core.secrets.escapes import Span, decode_in_steps, encode, locate
from quaestor_actors.core.secrets.secret_values import SHORTEST, SHORTEST_PASSWORD, split_secret

_KEY_BYTES: Final = 4
_STRIDE: Final = SHORTEST - _KEY_BYTES + 1
"""A search that looks up four bytes at every third place meets the beginning of each form of six bytes or more."""

_ELLIPSIS: Final = "…".encode()
_CUT: Final = re.compile(rb"\.{3,}|%s|%s" % (_ELLIPSIS, _ELLIPSIS[::-1]))
"""The sign that a text was cut here, in either direction of reading."""
_CUT_WORD: Final = re.compile(rb"(?<![0-9A-Za-z])(?=(.{3,5}?)(\.{3}|%s))" % _ELLIPSIS)
"""The rest of a cut word that is too short for the index."""
_HALF_ESCAPE: Final = re.compile(rb"(?:\\[uUx]?[0-9a-fA-F]*|%[0-9a-fA-F]?|&#?\w*)$")
_NOT_ASCII_RUN: Final = re.compile(r"[^\0-\x7f]+")
_LONGEST_ESCAPE: Final = 10
_URL_SAFE: Final = bytes.maketrans(b"+/", b"-_")
_BASE64_WIDTHS: Final = (64, 76)
"""The lines of `openssl base64` and of `base64`."""
_BASE64_END: Final = re.compile(rb"[\w /-]={0,2}")


@dataclass(frozen=True, slots=True)
class _Form:
    """One way to write a secret."""

    text: bytes
    is_word: bool = False
    """It is so short that it counts only as a whole word."""
    shares_first: bool = False
    shares_last: bool = False
    """In base64, the character before or after it has bits of both the secret and its neighbour."""

    def span_at(self, text: bytes, start: int) -> Span:
        """Return the part of a text to mask, where this form begins at `start`."""
        end = start + len(self.text)
        last = _BASE64_END.match(text, end) if self.shares_last else None
        has_first = self.shares_first and _BASE64_END.fullmatch(text[start - 1 : start]) is not None
        return start - has_first, end if last is None else last.end()


_Index = dict[bytes, list[tuple[int, _Form]]]
"""For four bytes near the beginning of forms: their offset in each form, and the form."""


class Masker:
    """Secrets, prepared for many lines. A line takes time in proportion to its length."""

    def __init__(self, secrets: Iterable[str]) -> None:
        """Take the secrets, such as the result of `select_secrets`."""
        parts = {part for secret in secrets for part in split_secret(secret)}
        forms = {form for part in parts for form in _list_forms(part)}
        self._long = [form for form in forms if len(form.text) >= SHORTEST]
        self._short = [form for form in forms if SHORTEST_PASSWORD <= len(form.text) < SHORTEST]
        self._beginnings = _index(self._long)

    def mask(self, text: str) -> str:
        """Return a text with `***` in place of each secret."""
        data = encode(text)
        shown = self.mask_bytes(data)
        return text if shown is data else shown.decode(errors="replace")

    def mask_bytes(self, text: bytes) -> bytes:
        """Return a line of a log with `***` in place of each secret. All other bytes stay as they are."""
        if not self._long:
            return text
        spans: list[Span] = []
        for step in reversed(decode_in_steps(text)):
            spans = [*(locate(spans, step) if spans else ()), *self._find(step)]
        if not spans:
            return text
        pieces: list[bytes] = []
        shown_from = 0
        for start, end in sorted(spans):
            if start > shown_from or not pieces:
                pieces += [text[shown_from:start], MASK.encode()]
            shown_from = max(shown_from, end)
        return b"".join([*pieces, text[shown_from:]])

    def _find(self, text: bytes) -> Iterator[Span]:
        for start, form in _find_candidates(text, self._beginnings):
            if text.startswith(form.text, start):
                yield form.span_at(text, start)
        for form in self._short:
            start = -1
            while (start := text.find(form.text, start + 1)) >= 0:
                end = start + len(form.text)
                if not (form.is_word and (text[start - 1 : start].isalnum() or text[end : end + 1].isalnum())):
                    yield form.span_at(text, start)
        if b"..." in text or _ELLIPSIS in text:
            yield from _find_cut(text, self._beginnings)
            words = _CUT_WORD.finditer(text)
            yield from ((word.start(), word.end(2)) for word in words if word[1] in self._first_letters)
            yield from ((len(text) - end, len(text) - start) for start, end in _find_cut(text[::-1], self._ends))

    @cached_property
    def _first_letters(self) -> set[bytes]:
        return {form.text[:length] for form in self._long for length in range(SHORTEST_PASSWORD, SHORTEST)}

    @cached_property
    def _ends(self) -> _Index:
        return _index(_Form(form.text[::-1]) for form in self._long)


def without_values(text: str, secrets: Iterable[str]) -> str:
    """Return a text with `***` in place of each of these secrets."""
    return prepare_masker(frozenset(secrets)).mask(text)


@lru_cache(maxsize=32)
def prepare_masker(secrets: frozenset[str]) -> Masker:
    """Return the masker for some secrets. Callers with the same secrets share one."""
    return Masker(secrets)


def _list_forms(secret: str) -> Iterator[_Form]:
    """Yield the forms of a secret that decoding a text does not lead back to, and the secret itself."""
    data = encode(secret)
    cleaned = "".join(each if each.isprintable() else " " for each in data.decode(errors="replace"))
    # In Python's escapes, `\xe4` is a character. In those of others, it is a byte. Headers of HTTP are read as Latin-1.
    escaped = (secret.encode("unicode_escape"), encode(repr(secret)[1:-1]), data.decode("latin-1").encode())
    for written in {
        data,
        cleaned.encode(),
        re.sub("\ufffd+", "\ufffd", cleaned).encode(),
        *escaped,
        *_list_lossy(secret),
    }:
        for step in decode_in_steps(written):
            yield _Form(step, is_word=len(step) < SHORTEST)
            # With their neighbours in a line, these signs at either end may look like an escape, and be decoded.
            if len(inner := step.strip(b"\\'\" ")) >= SHORTEST:
                yield _Form(inner)
    for digits in (data.hex(), data.hex(" "), data.hex(":")):
        yield from (_Form(digits.encode()), _Form(digits.upper().encode()))
    yield from _list_base64_forms(data)


def _list_lossy(secret: str) -> Iterator[bytes]:
    """Yield a secret as another encoding leaves it: with a sign for each byte, character or run that is not ASCII."""
    for text in (secret, encode(secret).decode("latin-1"), _NOT_ASCII_RUN.sub("\ufffd", secret)):
        for sign in ("?", "\ufffd"):
            lossy = "".join(each if each.isascii() else sign for each in text)
            # Signs alone would mask every unreadable word.
            if sum(each.isascii() for each in text) >= SHORTEST_PASSWORD:
                yield lossy.encode()


def _list_base64_forms(data: bytes) -> Iterator[_Form]:
    """Yield the characters of base64 that depend only on a secret, after any number of other bytes."""
    for before in range(3):
        bits = 8 * (before + len(data))
        known = binascii.b2a_base64(bytes(before) + data)[before and before + 1 : bits // 6]
        for written in {known.replace(b"+", b" "), known.translate(_URL_SAFE)} if len(known) >= _KEY_BYTES else ():
            yield _Form(written, shares_first=before > 0, shares_last=bits % 6 != 0)
            for width in _BASE64_WIDTHS if before == 0 and len(known) > min(_BASE64_WIDTHS) else ():
                yield from (_Form(written[at : at + width]) for at in range(0, len(written) - _KEY_BYTES, width))


def _index(forms: Iterable[_Form]) -> _Index:
    index: _Index = {}
    for form in forms:
        for offset in range(_STRIDE):
            index.setdefault(form.text[offset : offset + _KEY_BYTES], []).append((offset, form))
    return index


def _find_candidates(text: bytes, index: _Index) -> list[tuple[int, _Form]]:
    """Return the places at which a form may begin."""
    return [
        (at - offset, form)
        for at in range(0, len(text), _STRIDE)
        if (key := text[at : at + _KEY_BYTES]) in index
        for offset, form in index[key]
        if offset <= at
    ]


def _find_cut(text: bytes, index: _Index) -> Iterator[Span]:
    """Yield the beginnings of forms that an ellipsis follows, each with the ellipsis."""
    cuts = [found.span() for found in _CUT.finditer(text)]
    for start, form in _find_candidates(text, index):
        for cut, end in cuts[(at := bisect_left(cuts, (start + SHORTEST, 0))) : at + 1]:
            if cut - start <= len(form.text) + _LONGEST_ESCAPE:
                kept = text[start:cut]
                whole = _HALF_ESCAPE.sub(b"", kept)
                if form.text.startswith(kept) or (len(whole) >= SHORTEST and form.text.startswith(whole)):
                    yield start, end
