"""Help, messages and the manual use the same word for the same thing."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from support.project_files import project_files
from testbed.cluster import ROOT

RETIRED = {
    r"(sub)?folders?": "directory",
    r"state director(y|ies)": "runtime directory",
    r"processors?": "CPU",
    r"(?<!segmentation )fault(s|y)?": "error",
    r"mistakes?": "error",
    r"authorit(y|ies)|signers?": "CA, or CA certificate",
    r"taken over|takes? (it|them) over": "adopt",
    r"polite(ly)?": "stop signal",
    r"guardians?": "launcher",
    r"verbs?": "command",
    r"former(ly)?": "previous",
    r"(the|its|their) present|at present": "current",
    r"mend(s|ed|ing)?": "fix",
    r"(go|goes|going|went) on(?!\? \[y/N\])": "continue",
    r"(run|runs|ran) on(?=[,.;:]| without| until|$)": "keep running",
    r"end(s|ed)? with (exit )?(code|\d+)": "exit with",
    r"ends? (the|a running) cluster|the cluster (ends|has ended)": "stop",
    r"back-off": "backoff",
    r"a login(?! session)": "authentication, or credentials",
}
"""Patterns of whole words, in any case, and the word to use instead. Words with a second meaning are not here."""

PACKAGE = ROOT / "quaestor_actors"

_CODE = re.compile(r"`[\w.-]+`|[\w-]+\.(pem|py)\b|no-folder")
"""Names that stay as they are: a field or a value in backquotes, a file, and a kind of fault of `quaestor chaos`."""

_NAMES = re.compile(r"`[\w./-]+`|`FAULTS=`|--faults|\binjects? faults|every fault")
"""In the manual also: paths, options, and injected faults."""

_NO_PROSE = {
    "Go on?": "the prompt",
    "go on": "a value of an enumeration",
    "go on alone": "a value of an enumeration",
    "chdir cwd dir directory folder workdir workingdir": "keys that users may try",
}
"""String literals that may have a retired word, and what they are."""


class Text(NamedTuple):
    """Something that users read, and where it begins."""

    file: Path
    line: int
    text: str


def complaints(texts: Iterable[Text]) -> list[str]:
    """Return a line for each retired word: its file and line, and the word to use."""
    found = []
    # One search for all patterns spares most texts the search for each.
    any_of_them = re.compile(rf"\b(?:{'|'.join(RETIRED)})\b", re.IGNORECASE)
    for file, line, text in texts:
        prose = _CODE.sub("_", text)
        # A line may end between two words.
        one_line = prose.replace("\n", " ")
        if not any_of_them.search(one_line):
            continue
        # Faults are what `quaestor chaos` injects.
        is_chaos = "chaos" in (file.stem, file.parent.name) or prose.startswith("Inject faults")
        for pattern, word in RETIRED.items():
            for match in re.finditer(rf"\b(?:{pattern})\b", one_line, re.IGNORECASE):
                if not (is_chaos and match[0].lower().startswith("fault")):
                    at = line + prose.count("\n", 0, match.start())
                    found.append(f"{file.relative_to(ROOT)}:{at}: {match[0]!r}: write {word!r}")
    return found


def literals(file: Path, source: str) -> Iterator[Text]:
    """Yield the help texts of a module, and its string literals that are prose."""
    nodes = list(ast.walk(ast.parse(source)))
    helps = {node.body[0] for node in nodes if isinstance(node, ast.FunctionDef) and _is_command(node)}
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr) and node not in helps}
    lines = source.encode().splitlines()
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
            # Patterns match what other programs and earlier versions write.
            is_pattern = lines[node.lineno - 1].startswith(b'r"', node.col_offset)
            # A single word is a name: a field, a state, an option.
            if " " in node.value.strip() and not is_pattern and node.value not in _NO_PROSE:
                yield Text(file, node.lineno, re.sub(r"\n +", "\n", node.value))


def _is_command(function: ast.FunctionDef) -> bool:
    return any(re.match(r"\w+\.(command|group)\b", ast.unparse(each)) for each in function.decorator_list)


def descriptions(file: Path) -> Iterator[Text]:
    """Yield the descriptions, summaries and titles of a JSON file with one key on each line."""
    for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1):
        if found := re.fullmatch(r'\s*"(?:description|summary|title)": (".*"),?', line):
            yield Text(file, number, json.loads(found[1]))


def quoted(file: Path) -> Iterator[Text]:
    """Yield the string literals of a JavaScript file that are prose, without the expressions in them."""
    for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1):
        if not line.lstrip().startswith(("//", "/*", "*")):
            # Names of CSS classes are no prose.
            code = re.sub(r'\$\{[^}]*\}|class: "[^"]*"', "_", line)
            yield from (
                Text(file, number, found[2]) for found in re.finditer(r'(["`])(.*?)\1', code) if " " in found[2]
            )


def test__help_and_messages__have_no_retired_word() -> None:
    files = sorted(PACKAGE.rglob("*.py"))
    texts = [text for file in files for text in literals(file, file.read_text(encoding="utf-8"))]
    assert len(texts) > 1000
    assert not (found := complaints(texts)), "\n".join(found)


def test__manual__has_no_retired_word() -> None:
    files = [ROOT / name for name in project_files(untracked=True) if name.endswith(".md")]
    assert len(files) > 50
    texts = [Text(file, 1, _NAMES.sub("_", file.read_text(encoding="utf-8"))) for file in files]
    assert not (found := complaints(texts)), "\n".join(found)


def test__web_page__has_no_retired_word() -> None:
    page = PACKAGE / "web" / "page"
    texts = [text for file in sorted(page.glob("*.js")) for text in quoted(file)]
    assert len(texts) > 50
    texts.append(Text(page / "index.html", 1, (page / "index.html").read_text(encoding="utf-8")))
    assert not (found := complaints(texts)), "\n".join(found)


def test__schemas__have_no_retired_word() -> None:
    files = [*sorted((ROOT / "docs" / "schemas").glob("*.json")), PACKAGE / "web" / "api" / "openapi.json"]
    texts = [text for file in files for text in descriptions(file)]
    assert len(texts) > 100
    assert not (found := complaints(texts)), "\n".join(found)


def test__sample_configurations__have_no_retired_word() -> None:
    files = sorted((*(ROOT / "conf").glob("*.yml"), *(ROOT / "examples").rglob("*.yml")))
    assert files
    assert not (found := complaints(Text(file, 1, file.read_text(encoding="utf-8")) for file in files)), "\n".join(
        found
    )


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('x = 1\nsay(f"there is no folder {x}")', ["2: 'folder': write 'directory'"]),
        ('@click.command\ndef a():\n    """Do it.\n\n    It has a Verb.\n    """', ["5: 'Verb': write 'command'"]),
        ('say("it has faults")', ["1: 'faults': write 'error'"]),
        ('def a():\n    """Return the folder."""', []),
        ('a = {"former": r"no folder", "b": "a segmentation fault", "c": "it runs on a2"}', []),
    ],
)
def test__check__finds_retired_words_only_in_what_users_read(source: str, expected: list[str]) -> None:
    found = complaints(literals(PACKAGE / "a.py", source))
    assert found == [f"quaestor_actors/a.py:{each}" for each in expected]
