"""Reads a file into YAML nodes: safely, with limits to size and depth, and with a place for every fault."""

from __future__ import annotations

import re
import stat
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.yaml.loader import MAX_DEPTH, MAX_NODES, PLAIN_TAG, STANDARD_TAGS, Loader
from quaestor_actors.config.yaml.report import Place, Report
from quaestor_actors.config.yaml.syntax_errors import cause_of, place_of_mark
from quaestor_actors.config.yaml.text import STAND_IN, Text, decoded
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

MAX_BYTES: Final = 2 * 1024 * 1024
"""Several thousand agents. A larger file takes too long to read, and makes messages between actors too large."""

_NO_TEXT: Final = re.compile("[\0\ud800-\udfff]")


def read_document(file: Path, report: Report) -> yaml.Node | None:
    """Return the root node of a file; None: the report has a fault.

    Args:
        file: the file to read.
        report: takes the faults. A tree that is returned has no faults, and is within the limits.
    """
    raw = read_bytes(file, report)
    return None if raw is None else document_of(raw, report)


def document_of(raw: bytes, report: Report, *, may_be_empty: bool = False) -> yaml.Node | None:
    """Return the root node of a file's content; as `read_document`. A file that may be empty has no root then."""
    text = decoded(raw, report)
    root = None if text is None else _compose(text, report, may_be_empty=may_be_empty)
    if text is None or root is None or not _is_valid(root, report):
        return None
    return root if not text.unreadable or _is_utf8(root, text, report) else None


def read_bytes(file: Path, report: Report) -> bytes | None:
    """Return the content of a file; None: the report has a fault.

    Raises:
        UnresponsiveError: the file does not answer.
    """
    try:
        raw = bounded.read(file.absolute(), _read_if_regular, file)
    except UnresponsiveError:
        raise
    except (FileNotFoundError, NotADirectoryError):
        report.fault(Place(), "there is no such file")
        return None
    except OSError as error:
        report.fault(Place(), f"cannot be read: {error.strerror}")
        return None
    if raw is None:
        report.fault(Place(), "not a regular file")
        return None
    if len(raw) > MAX_BYTES:
        report.fault(Place(), f"larger than {MAX_BYTES >> 20} MiB, which is too large for a configuration")
        return None
    return raw


def _read_if_regular(file: Path) -> bytes | None:
    # Opening a pipe or a device can block for ever.
    if not stat.S_ISREG(file.stat().st_mode):
        return None
    with file.open("rb") as stream:
        return stream.read(MAX_BYTES + 1)


def _compose(content: Text, report: Report, *, may_be_empty: bool) -> yaml.Node | None:
    text = content.text
    loader = Loader(text, report.file)
    try:
        root = loader.get_single_node()
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark or loader.get_mark()
        place, cause = cause_of(error, text, mark)
        report.fault(place, f"not valid YAML: {cause}")
        content.report_unreadable(report)
        return None
    except (ValueError, OverflowError):
        # PyYAML passes escapes like "\UFFFFFFFF" and endless version numbers to chr() and int() unchecked.
        report.fault(place_of_mark(loader.get_mark()), "not valid YAML: a number or an escape is out of range")
        return None
    finally:
        loader.dispose()
    if root is None and not may_be_empty:
        report.fault(Place(), "the file is empty")
    return root


def _is_valid(root: yaml.Node, report: Report) -> bool:
    """Report tags, forbidden characters, and trees that are too large."""
    before = len(report.faults)
    seen: set[int] = set()
    for visited, (node, depth) in enumerate(_walk(root), 1):
        if visited > MAX_NODES or depth > MAX_DEPTH:
            place = place_of_mark(node.start_mark)
            report.fault(place, "aliases expand into too many values; write the values out")
            break
        if id(node) not in seen:
            seen.add(id(node))
            _check_node(node, report)
    return len(report.faults) == before


def _walk(root: yaml.Node) -> Iterator[tuple[yaml.Node, int]]:
    """Yield all nodes with their depth, as if every alias were a copy."""
    waiting = [(root, 1)]
    while waiting:
        node, depth = waiting.pop()
        yield node, depth
        if isinstance(node, yaml.MappingNode):
            waiting.extend((part, depth + 1) for pair in node.value for part in pair)
        elif isinstance(node, yaml.SequenceNode):
            waiting.extend((item, depth + 1) for item in node.value)


def _check_node(node: yaml.Node, report: Report) -> None:
    if node.tag not in {PLAIN_TAG, STANDARD_TAGS[type(node)]}:
        report.fault(place_of_mark(node.start_mark), "tags (`!...`) are not used here; remove it")
    if isinstance(node, yaml.ScalarNode) and _NO_TEXT.search(node.value):
        report.fault(place_of_mark(node.start_mark), "an escape for a character that text cannot hold; remove it")


def _is_utf8(root: yaml.Node, text: Text, report: Report) -> bool:
    """Report the first byte in a key or a value that is not UTF-8."""
    scalars = [node for node, _ in _walk(root) if isinstance(node, yaml.ScalarNode) and STAND_IN in node.value]
    places = sorted((node.start_mark.index, node.end_mark.index) for node in scalars)
    return not any(text.report_unreadable(report, start=start, end=end) for start, end in places)
