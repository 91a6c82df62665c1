"""The real grpcurl: a foreign client that knows the services only by reflection."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from typing import Any

import pytest
from testbed.cluster import ROOT

TIMEOUT_S = 15


def program() -> str:
    """Return the path of grpcurl: the one that `make test-long` installs, or else from PATH."""
    found = shutil.which(str(ROOT / ".venv" / "grpcurl" / "bin" / "grpcurl")) or shutil.which("grpcurl")
    return found or pytest.skip("grpcurl is not installed; with micromamba, `make test-long` installs it")


def grpcurl(address: str, method: str, request: dict[str, Any] | None = None) -> dict[str, Any]:
    """Call a method without TLS, and return the answer. If the call fails, so does the test."""
    data = ["-d", json.dumps(request)] if request is not None else []
    answer = subprocess.run(
        [program(), "-plaintext", "-emit-defaults", *data, address, method],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert answer.returncode == 0, answer.stderr
    document: dict[str, Any] = json.loads(answer.stdout, object_hook=_in_camel_case)
    return document


def _in_camel_case(document: dict[str, Any]) -> dict[str, Any]:
    """Return an object with the field names of protobuf's JSON. Some versions of grpcurl print those of the proto."""
    return {re.sub(r"_(\w)", lambda match: match[1].upper(), name): value for name, value in document.items()}
