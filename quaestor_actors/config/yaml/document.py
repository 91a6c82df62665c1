"""Parses a YAML file safely, with limits on size and depth, and reports each error's position."""

from __future__ import annotations

import errno
import re
import stat
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.yaml.loader import (
    MAX_NESTING_DEPTH,
    MAX_NODES,
    STANDARD_TAGS,
    UNQUOTED_SCALAR_TAG,
    LimitedYamlLoader,
)
from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
from quaestor_actors.config.yaml.syntax_errors import explain_syntax_error, to_place
from quaestor_actors.config.yaml.text import REPLACEMENT_CHARACTER, DecodedFile, decode_yaml_file
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

MAX_CONFIG_BYTES: Final = 2 * 1024 * 1024
"""Enough for thousands of agents. A larger configuration is too slow to read, and makes actor messages too large."""

_FORBIDDEN_CHARACTER: Final = re.compile("[\0\ud800-\udfff]")


def read_document(file: Path, report: ConfigReport) -> yaml.Node | None:
    """Return a file's root node, or None after reporting an error. A tree that is returned is within the limits."""
    raw = read_config_bytes(file, report)
    return None if raw is None else parse_document(raw, report)


def parse_document(raw: bytes, report: ConfigReport, *, may_be_empty: bool = False) -> yaml.Node | None:
    """As `read_document`. With `may_be_empty`, an empty file gives None and no error."""
    text = decode_yaml_file(raw, report)
    root = None if text is None else _compose(text, report, may_be_empty=may_be_empty)
    if text is None or root is None or not _check_tree(root, report):
        return None
    return root if not text.invalid_bytes or _check_utf8(root, text, report) else None


def read_config_bytes(file: Path, report: ConfigReport) -> bytes | None:
    """Return the content of a file, or None after reporting an error.

    Raises:
        UnresponsiveError: the file does not answer.
    """
    try:
        raw = bounded.read_with_timeout(file.absolute(), _read_regular, file)
    except UnresponsiveError:
        raise
    except FileNotFoundError, NotADirectoryError:
        report.add_error(PlaceInFile(), "there is no such file", may_be_temporary=True)
        return None
    except OSError as error:
        is_lasting = error.errno in {errno.EACCES, errno.ELOOP}
        report.add_error(PlaceInFile(), f"cannot be read: {error.strerror}", may_be_temporary=not is_lasting)
        return None
    if raw is None:
        report.add_error(PlaceInFile(), "not a regular file")
        return None
    if len(raw) > MAX_CONFIG_BYTES:
        report.add_error(
            PlaceInFile(), f"larger than {MAX_CONFIG_BYTES >> 20} MiB, which is too large for a configuration"
        )
        return None
    return raw


def _read_regular(file: Path) -> bytes | None:
    # Opening a pipe or a device can block for ever.
    if not stat.S_ISREG(file.stat().st_mode):
        return None
    with file.open("rb") as stream:
        return stream.read(MAX_CONFIG_BYTES + 1)


def _compose(content: DecodedFile, report: ConfigReport, *, may_be_empty: bool) -> yaml.Node | None:
    text = content.text
    loader = LimitedYamlLoader(text, report.file)
    try:
        root = loader.get_single_node()
    except yaml.MarkedYAMLError as error:
        position = error.problem_mark or error.context_mark or loader.get_mark()
        place, cause = explain_syntax_error(error, text, position)
        report.add_error(place, f"not valid YAML: {cause}")
        content.report_invalid_byte(report)
        return None
    except ValueError, OverflowError:
        # PyYAML passes escapes like "\UFFFFFFFF" and endless version numbers to chr() and int() unchecked.
        report.add_error(to_place(loader.get_mark()), "not valid YAML: a number or an escape is out of range")
        return None
    finally:
        loader.dispose()
    if root is None and not may_be_empty:
        report.add_error(PlaceInFile(), "the file is empty")
    return root


def _check_tree(root: yaml.Node, report: ConfigReport) -> bool:
    """Return whether a YAML tree is acceptable, and report its tags, forbidden characters or excess size."""
    before = len(report.errors)
    seen: set[int] = set()
    for visited, (node, depth) in enumerate(_walk(root), 1):
        if visited > MAX_NODES or depth > MAX_NESTING_DEPTH:
            place = to_place(node.start_mark)
            report.add_error(place, "aliases expand into too many values; write the values out")
            break
        if id(node) not in seen:
            seen.add(id(node))
            _check_node(node, report)
    return len(report.errors) == before


def _walk(root: yaml.Node) -> Iterator[tuple[yaml.Node, int]]:
    """Yield each node with its depth, once for each alias of it."""
    stack = [(root, 1)]
    while stack:
        node, depth = stack.pop()
        yield node, depth
        if isinstance(node, yaml.MappingNode):
            stack.extend((part, depth + 1) for pair in node.value for part in pair)
        elif isinstance(node, yaml.SequenceNode):
            stack.extend((item, depth + 1) for item in node.value)


def _check_node(node: yaml.Node, report: ConfigReport) -> None:
    if node.tag not in {UNQUOTED_SCALAR_TAG, STANDARD_TAGS[type(node)]}:
        report.add_error(to_place(node.start_mark), "tags (`!...`) are not used here; remove it")
    if isinstance(node, yaml.ScalarNode) and _FORBIDDEN_CHARACTER.search(node.value):
        report.add_error(to_place(node.start_mark), "an escape for a character that text cannot hold; remove it")


def _check_utf8(root: yaml.Node, text: DecodedFile, report: ConfigReport) -> bool:
    """Return whether all keys and values are valid UTF-8, and report the first byte that is not."""
    scalars = [
        node for node, _ in _walk(root) if isinstance(node, yaml.ScalarNode) and REPLACEMENT_CHARACTER in node.value
    ]
    places = sorted((node.start_mark.index, node.end_mark.index) for node in scalars)
    return not any(text.report_invalid_byte(report, start=start, end=end) for start, end in places)
