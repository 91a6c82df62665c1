"""The quick writers of JSON and YAML agree with the libraries."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from quaestor_actors.operations.views.document_text import format_indented_json, format_yaml

WORDS = st.sampled_from(["no", "Null", "ON", "y", "1.5", "a: b", "a #b", "a ", "", "2026-01-02T03:04:05.678+00:00"])
ASCII = st.text(st.characters(min_codepoint=32, max_codepoint=126), max_size=4)
# The library does not quote all texts that look like numbers.
PRINTABLE = ASCII.filter(lambda text: not text or text.strip("0123456789+-._eEo")) | WORDS


def documents(texts: st.SearchStrategy[str]) -> st.SearchStrategy[dict[str, Any]]:
    keys = st.sampled_from(["name", "on", "Worker/1", "7"])
    scalars = st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | texts
    values = st.recursive(
        scalars, lambda each: st.lists(each) | st.tuples(each) | st.dictionaries(keys, each), max_leaves=8
    )
    return st.dictionaries(keys, values)


@given(documents(st.text()))
@example({"none": (), "table": {7: [{}], None: 1}})
def test__json__is_the_text_of_the_library(document: dict[str, Any]) -> None:
    assert format_indented_json(document) == json.dumps(document, indent=2)


@given(documents(PRINTABLE))
def test__yaml__is_the_text_of_the_library(document: dict[str, Any]) -> None:
    expected = yaml.safe_dump(json.loads(json.dumps(document)), sort_keys=False, width=1_000_000)
    assert format_yaml(document) + "\n" == expected


@given(documents(st.text()))
@example({"lines": ["one\n two\n", "\x1b[0m", "größer"]})
def test__yaml__is_read_as_the_same_document(document: dict[str, Any]) -> None:
    assert yaml.safe_load(format_yaml(document)) == json.loads(json.dumps(document))


@pytest.mark.parametrize("text", ["1e3", "0o7", "089", "12345e678901", "-.5", "+1.E3", "0x1F", ".inf", "1_0e3"])
def test__yaml__quotes_texts_that_version_1_2_reads_as_numbers(text: str) -> None:
    assert format_yaml({text: text}) == f"'{text}': '{text}'"
