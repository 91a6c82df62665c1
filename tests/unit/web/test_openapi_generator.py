"""The package's openapi.json and the manual's schemas are what their generator writes."""

from __future__ import annotations

from testbed.cluster import ROOT

from quaestor_actors.web.api.openapi import OPENAPI_DOCUMENT_PATH
from quaestor_actors.web.api.openapi_generator import render_files


def test__files__are_made_from_the_present_declarations() -> None:
    schemas = ROOT / "docs" / "reference" / "schemas"
    files = render_files(schemas)
    assert files.keys() == {OPENAPI_DOCUMENT_PATH, *schemas.iterdir()}
    stale = [path.name for path, text in files.items() if path.read_text(encoding="utf-8") != text]
    assert not stale, "run `make reference`"
