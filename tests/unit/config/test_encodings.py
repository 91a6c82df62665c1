"""One configuration, as different editors, shells and generators save it: it loads, or the fault names the cause."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from quaestor_actors.config import CLUSTER_FILE, load_cluster
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConfigError

TEXT = """\
# Die Läden der Straße
clusterConfig:
  name: läden
agents:
  - agentType: Worker
    executablePath: sh   # comes with the machine
    commandLineArguments: "-c 'exec sleep 100'"
    environmentVariables: {GREETING: "Grüße 🎨"}
    probe: none
"""


def load(folder: Path, raw: bytes) -> ClusterSpec:
    (folder / CLUSTER_FILE).write_bytes(raw)
    return load_cluster(folder, environ={"PATH": "/bin"}).spec


def faults(folder: Path, raw: bytes) -> list[str]:
    with pytest.raises(ConfigError) as caught:
        load(folder, raw)
    return [str(fault).removeprefix(f"{folder}/{CLUSTER_FILE}:") for fault in caught.value.faults]


@pytest.mark.parametrize(
    "raw",
    [
        TEXT.encode("utf-8-sig"),
        TEXT.encode("utf-16"),
        TEXT.encode("utf-16-be"),
        "\ufeff".encode("utf-16-be") + TEXT.encode("utf-16-be"),
        TEXT.encode("utf-16-le"),
        TEXT.encode("utf-32"),
        TEXT.replace("\n", "\r\n").encode(),
        TEXT.replace("\n", "\r").encode(),
        TEXT.encode() + b"\x1a",
        TEXT.replace("Läden der Straße\n", "Läden\n").encode().replace("# Die Läden".encode(), b"# Die L\xe4den"),
        TEXT.replace(": ", ":\t").encode(),
        TEXT.replace("   #", "\t#").encode(),
        TEXT.replace("\n", " \t\n").encode(),
        TEXT.replace("agents:", "\t\n  \t# agents\nagents:").encode(),
    ],
    ids=[
        *("utf-8-bom", "utf-16-bom", "utf-16-be", "utf-16-be-bom", "utf-16-le", "utf-32-bom", "crlf", "cr", "ctrl-z"),
        *("windows-1252-comment", "tab-after-colon", "tab-before-comment", "tab-at-end", "tab-in-empty-lines"),
    ],
)
def test__ordinary_file__is_read_like_the_clean_one(tmp_path: Path, raw: bytes) -> None:
    assert load(tmp_path, raw) == load(tmp_path, TEXT.encode())


@pytest.mark.parametrize("indent", [None, 2, "\t"])
@pytest.mark.parametrize("ensure_ascii", [True, False])
def test__json__is_read_like_the_clean_file(tmp_path: Path, indent: int | str | None, *, ensure_ascii: bool) -> None:
    agent = {
        "agentType": "Worker",
        "executablePath": "sh",
        "commandLineArguments": "-c 'exec sleep 100'",
        "environmentVariables": {"GREETING": "Grüße 🎨"},
        "probe": "none",
    }
    document = {"clusterConfig": {"name": "läden"}, "agents": [agent]}
    raw = json.dumps(document, indent=indent, ensure_ascii=ensure_ascii).encode()
    assert load(tmp_path, raw) == load(tmp_path, TEXT.encode())


@pytest.mark.parametrize(
    ("raw", "expected"),
    [
        (TEXT.encode("cp1252", errors="replace"), "3:10: byte 0xe4 is not UTF-8 (in Windows-1252 it is ä)"),
        (TEXT.encode() + "# ä\n".encode("utf-16-le"), "10:2: a NUL; the file is damaged, or partly UTF-16"),
        (TEXT.encode("utf-16")[:-1], " begins as UTF-16, but is not valid in that encoding"),
        (
            TEXT.replace("name: ", "name:\u00a0").encode(),
            "3:3: clusterConfig: expected a mapping, found text 'name:<no-br",
        ),
        (
            TEXT.replace("Type: ", "Type:\u00a0").encode(),
            "5:15: not valid YAML: a no-break space here; type an ordinary",
        ),
        (TEXT.replace("  name", "\u3000 name").encode(), "3:1: <ideographic space> name: unknown key"),
        (TEXT.replace("sh ", "sh\u200b ").encode(), "6:21: agents[0].executablePath: no such program; looked for"),
        (f"```yaml\n{TEXT}```\n".encode(), "1:1: not valid YAML: a line of Markdown around the file; remove it"),
        (TEXT.replace("  name", "\tname").encode(), "3:1: not valid YAML: a tab in the indentation; use spaces"),
    ],
    ids=[
        "windows-1252",
        "utf-16-in-part",
        "half",
        "no-break-last",
        "no-break",
        "ideographic",
        "zero-width",
        "markdown",
        "tab",
    ],
)
def test__ambiguous_file__is_a_fault_with_its_cause(tmp_path: Path, raw: bytes, expected: str) -> None:
    assert any(fault.startswith(expected) for fault in faults(tmp_path, raw)), faults(tmp_path, raw)


def test__text_without_quotes__may_have_tabs_and_question_marks(tmp_path: Path) -> None:
    keys = "probe: http, probePath: /ready?full=1, environmentVariables: {A: b\tc\t\n   ?d}"
    spec = load(tmp_path, f"clusterConfig: {{name: c}}\nagents: {{A: {{executablePath: sh, {keys}}}}}\n".encode())
    assert spec.agents[0].probe.path == "/ready?full=1"
    assert spec.agents[0].environment == (("A", "b\tc ?d"),)
