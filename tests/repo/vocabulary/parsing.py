"""Reads the names, texts and comparisons of a source file, in Python or JavaScript."""

from __future__ import annotations

import ast
import gc
import re
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache
from pathlib import Path
from typing import NamedTuple

import tree_sitter
import tree_sitter_javascript
from testbed.cluster import ROOT

PACKAGE = ROOT / "quaestor_actors"

_STRING_OR_COMMENT = re.compile(
    r"""
    "{3}(?:[^"\\]++|\\.|"(?!""))*+"{3} | '{3}(?:[^'\\]++|\\.|'(?!''))*+'{3}
    | "(?:[^"\\]++|\\.)*+" | '(?:[^'\\]++|\\.)*+'
    | \#[^\n]*+(?:\n\ *\#[^\n]*+)*+
    """,
    re.VERBOSE | re.DOTALL,
)
"""A string literal, or a run of comment lines. `tokenize` would take longer than all checks together."""

_STRING_NODES = (ast.Constant, ast.JoinedStr)

_JAVASCRIPT = tree_sitter.Language(tree_sitter_javascript.language())
_JAVASCRIPT_FUNCTIONS = {"function_declaration", "generator_function_declaration", "method_definition"}
_JAVASCRIPT_NAMES = {"identifier", "shorthand_property_identifier_pattern", "property_identifier"}
_JAVASCRIPT_MARKUP = re.compile(r"(?m)@typedef \{(?s:.*?)\} \w+|@\w+ \{.*\}|^ *(//|/\*\*|\*(?!/)) ?")
"""The parts of a comment that are no prose: the types of JSDoc, and what begins a line."""


class Text(NamedTuple):
    """A piece of prose, and where it begins."""

    file: Path
    line: int
    text: str


class NameKind(Enum):
    """What a name stands for."""

    CLASS = auto()
    FUNCTION = auto()
    PREDICATE = auto()
    """A function that is declared to return a boolean."""
    VALUE = auto()
    """Everything that a noun names: a variable, a parameter, a field, a property, a command or a file."""


class Definition(NamedTuple):
    """A name, and where it is defined."""

    file: Path
    line: int
    scope: tuple[str, ...]
    """The classes and functions around the name. That of `self.name` ends with the class."""
    name: str
    kind: NameKind


@dataclass
class SourceFile:
    """What the checks need of one file."""

    file: Path
    definitions: list[Definition] = field(default_factory=list)
    comments: list[Text] = field(default_factory=list)
    """The comments, and the docstrings that are no help of a command."""
    strings: list[Text] = field(default_factory=list)
    """The help of commands, and the string literals of Python that have several words."""
    classes: list[ast.ClassDef] = field(default_factory=list)
    comparisons: list[ast.Compare | ast.Match | ast.Set] = field(default_factory=list)
    """The comparisons, the `match` statements, and the sets that are written out."""
    method_calls: list[ast.Call] = field(default_factory=list)
    """The calls of methods whose first argument is a string literal."""


@cache
def parse_package() -> tuple[SourceFile, ...]:
    """Return the modules of the package and the scripts of its page, without generated code."""
    files = sorted(file for pattern in ("*.py", "*.js") for file in PACKAGE.rglob(pattern))
    # The collector would search the syntax trees for cycles again and again, which doubles the time.
    gc.disable()
    try:
        return tuple(parse(file, file.read_text(encoding="utf-8")) for file in files if "_pb2" not in file.name)
    finally:
        gc.enable()


def parse(file: Path, source: str) -> SourceFile:
    """Return what a file with this content has."""
    parsed = SourceFile(file)
    *directories, name = file.relative_to(PACKAGE).parts
    parsed.definitions += [Definition(file, 1, (), each, NameKind.VALUE) for each in (*directories, name)]
    if file.suffix == ".js":
        _read_javascript(parsed, source)
    else:
        _PythonReader(parsed, source).read()
    return parsed


class _PythonReader:
    """Fills a `SourceFile` in one pass over the syntax tree."""

    def __init__(self, parsed: SourceFile, source: str) -> None:
        self._parsed = parsed
        self._source = source
        self._lines = source.encode().splitlines()
        self._helps: set[ast.AST] = set()

    def read(self) -> None:
        self._visit_children(ast.parse(self._source), (), ())
        line, offset = 1, 0
        for match in _STRING_OR_COMMENT.finditer(self._source):
            if match[0][0] == "#":
                line, offset = line + self._source.count("\n", offset, match.start()), match.start()
                self._parsed.comments.append(Text(self._parsed.file, line, re.sub(r"(?m)^ *# ?", "", match[0])))

    def _visit_children(self, parent: ast.AST, scope: tuple[str, ...], class_scope: tuple[str, ...]) -> None:
        for name in parent._fields:
            value = getattr(parent, name)
            for node in value if type(value) is list else (value,):
                if name != "ctx" and isinstance(node, ast.AST):
                    self._visit(node, scope, class_scope)

    def _visit(self, node: ast.AST, scope: tuple[str, ...], class_scope: tuple[str, ...]) -> None:  # noqa: C901, PLR0912 - one arm for each kind of node
        parsed = self._parsed
        match node:
            case ast.Name():
                if type(node.ctx) is ast.Store:
                    self._define(node, scope, node.id)
                return
            case ast.Constant():
                self._add_string(node)
                return
            case ast.Attribute():
                if type(node.ctx) is ast.Store and getattr(node.value, "id", "") == "self":
                    self._define(node, class_scope, node.attr)
            case ast.Call():
                if type(node.func) is ast.Attribute and node.args and type(node.args[0]) in _STRING_NODES:
                    parsed.method_calls.append(node)
            case ast.arg():
                self._define(node, scope, node.arg)
            case ast.Expr(value=ast.Constant(value=str() as text)) if node not in self._helps:
                # The names in a list of arguments are checked as names.
                parsed.comments.append(Text(parsed.file, node.lineno, _unindent(re.sub(r"\n +\w+: ", "\n", text))))
                return
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                self._define(node, scope, node.name, self._classify_function(node))
                scope = (*scope, node.name)
            case ast.Compare() | ast.Match() | ast.Set():
                parsed.comparisons.append(node)
            case ast.ClassDef():
                self._define(node, scope, node.name, NameKind.CLASS)
                parsed.classes.append(node)
                scope = class_scope = (*scope, node.name)
            case (
                ast.alias(asname=str() as name)
                | ast.ExceptHandler(name=str() as name)
                | ast.MatchAs(name=str() as name)
                | ast.MatchStar(name=str() as name)
            ):
                self._define(node, scope, name)
        self._visit_children(node, scope, class_scope)

    def _define(self, node: ast.AST, scope: tuple[str, ...], name: str, kind: NameKind = NameKind.VALUE) -> None:
        self._parsed.definitions.append(Definition(self._parsed.file, node.lineno, scope, name, kind))

    def _add_string(self, node: ast.Constant) -> None:
        # A single word is a name: a field, a state, an option.
        has_words = isinstance(node.value, str) and " " in node.value.strip()
        # Raw strings are patterns, which match what other programs and earlier versions write.
        if has_words and not self._lines[node.lineno - 1].startswith(b'r"', node.col_offset):
            self._parsed.strings.append(Text(self._parsed.file, node.lineno, _unindent(node.value)))

    def _classify_function(self, function: ast.FunctionDef | ast.AsyncFunctionDef) -> NameKind:
        for decorator in function.decorator_list:
            name = get_last_name(decorator.func if isinstance(decorator, ast.Call) else decorator)
            if name in {"command", "group"}:
                self._helps.add(function.body[0])
            if name in {"command", "group", "property", "cached_property", "setter", "fixture"}:
                return NameKind.VALUE
        return NameKind.PREDICATE if get_last_name(function.returns) in {"bool", "TypeGuard"} else NameKind.FUNCTION


def get_last_name(node: ast.AST | None) -> str:
    """Return `b` for `b`, `a.b` and `b[T]`; empty for other expressions."""
    if isinstance(node, ast.Subscript):
        node = node.value
    return getattr(node, "id", "") or getattr(node, "attr", "")


def _unindent(text: str) -> str:
    return re.sub(r"\n +", "\n", text) if "\n" in text else text


def _read_javascript(parsed: SourceFile, source: str) -> None:
    """Add the comments and the names. Each use of a variable counts as a definition, and the file is its scope."""
    pending = [tree_sitter.Parser(_JAVASCRIPT).parse(source.encode()).root_node]
    while pending:
        node = pending.pop()
        pending += reversed(node.named_children)
        if node.type == "comment":
            text = _JAVASCRIPT_MARKUP.sub(lambda match: "\n" * match[0].count("\n"), node.text.decode())
            parsed.comments.append(Text(parsed.file, node.start_point[0] + 1, text))
        elif node.type in _JAVASCRIPT_NAMES and not _is_foreign_property(node):
            line, scope = node.start_point[0] + 1, (parsed.file.stem,)
            parsed.definitions.append(Definition(parsed.file, line, scope, node.text.decode(), _classify(node)))


def _is_foreign_property(name: tree_sitter.Node) -> bool:
    """Return whether a name is the `b` of `a.b`, which the browser or a JSON document may define."""
    owner = name.parent.child_by_field_name("object")
    return name.type == "property_identifier" and owner is not None and owner.type != "this"


def _classify(name: tree_sitter.Node) -> NameKind:
    parent = name.parent
    if parent.child_by_field_name("name") != name or name.text == b"constructor":
        return NameKind.VALUE
    if parent.type == "class_declaration":
        return NameKind.CLASS
    value = parent.child_by_field_name("value")
    is_function = parent.type in _JAVASCRIPT_FUNCTIONS or (value is not None and value.type == "arrow_function")
    return NameKind.FUNCTION if is_function else NameKind.VALUE
