"""The package's openapi.json and the manual's schemas follow from the code. `make reference` writes them."""

from __future__ import annotations

from support.golden import expect_golden
from support.openapi_generator import render_files
from testbed.cluster import ROOT

from quaestor_actors.web.api.openapi import OPENAPI_DOCUMENT_PATH


def test__files__are_made_from_the_present_declarations() -> None:
    schemas = ROOT / "docs" / "reference" / "schemas"
    files = render_files(schemas)
    for path, text in files.items():
        expect_golden(path, text)
    assert files.keys() == {OPENAPI_DOCUMENT_PATH, *schemas.iterdir()}
