"""Finds what a JavaScript file exports, from its syntax tree alone. Nothing of the file runs.

It follows constants, literals, spreads, simple functions and the usual helpers for paths and variables. Every other
expression is `Unknown`.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import tree_sitter
import tree_sitter_javascript

from quaestor_actors.importing.formats.javascript_values import (
    UNKNOWN,
    Builtin,
    called,
    computed,
    is_truthy,
    member_of,
    text_of,
    unescaped,
    with_default,
)
from quaestor_actors.importing.references import has_marks
from quaestor_actors.importing.settings import Node
from quaestor_actors.importing.source import Origin, Source

Syntax = tree_sitter.Node
Scope = ChainMap[str, Any]

_MOST_STEPS: Final = 500_000
_GLOBALS: Final = ("require", "process", "Object", "String", "Boolean", "Number", "parseInt", "console")
_CONSTANTS: Final = {"true": True, "false": False, "null": None, "undefined": None}
_FUNCTIONS: Final = frozenset({"arrow_function", "function_expression", "function_declaration"})
_WITHOUT_EFFECT: Final = frozenset({"comment", "empty_statement", "hash_bang_line", "function_declaration"})


@dataclass(frozen=True, slots=True)
class Module:
    """What a file exports."""

    exported: Node
    skipped: tuple[Origin, ...]
    """The statements whose effect is unknown."""
    dotenv: str
    """The dotenv file that it loads; empty: none."""


@dataclass(frozen=True, slots=True)
class _Function:
    syntax: Syntax
    scope: Scope


def read_javascript(source: Source, *, is_expression: bool = False) -> Module:
    """Return what a file exports. With `is_expression` the file is one value, as in JSON with comments.

    Raises:
        ConfigError: the file is not JavaScript, or takes too many steps.
    """
    before, after = ("module.exports = (", "\n)") if is_expression else ("", "")
    raw = f"{before}{source.text}{after}".encode()
    root = tree_sitter.Parser(tree_sitter.Language(tree_sitter_javascript.language())).parse(raw).root_node
    comments, at, offset = [], len(before), 0
    for each in _below(root):
        if each.is_error or each.is_missing:
            line = min(each.start_point[0] + 1, source.text.rstrip().count("\n") + 1)
            raise Origin(source.file, line).error("not valid JavaScript; look for a missing comma, bracket or quote")
        if each.type == "comment":
            at, offset = each.start_byte, offset + len(raw[at : each.start_byte].decode())
            comments.append((offset, offset + len(_text(each))))
    source.keep_comments(comments)
    try:
        return _Reader(source).module(root)
    except (RecursionError, OverflowError):
        remedy = "write its result with `node -p 'JSON.stringify(require(\"./FILE\"), null, 2)'`, and import that"
        raise Origin(source.file).error(f"computes too much; {remedy}") from None


def _below(root: Syntax) -> Iterator[Syntax]:
    stack = [root]
    while stack:
        syntax = stack.pop()
        # The error within an error is closer to the cause.
        if not (syntax.is_error and any(child.has_error for child in syntax.children)):
            yield syntax
        stack += reversed(syntax.children)


def _text(syntax: Syntax | None) -> str:
    return "" if syntax is None or syntax.text is None else syntax.text.decode()


def _parts(syntax: Syntax | None) -> list[Syntax]:
    return [] if syntax is None else [part for part in syntax.named_children if part.type != "comment"]


class _Reader:
    def __init__(self, source: Source) -> None:
        self._file = source.file
        self._steps = 0
        self._skipped: list[Origin] = []
        self._dotenv = ""
        self._module = {"exports": Node({}, Origin(source.file, 1))}
        self._rules: dict[str, Callable[[Syntax, Scope], Any]] = {
            "identifier": lambda syntax, scope: scope.get(_text(syntax), UNKNOWN),
            "parenthesized_expression": lambda syntax, scope: self._value(_parts(syntax)[0], scope),
            "meta_property": lambda syntax, _: Builtin(_text(syntax)),
            "array": lambda syntax, scope: self._items(_parts(syntax), scope),
            "number": self._number,
            "string": self._string,
            "template_string": self._string,
            "object": self._object,
            "member_expression": self._member,
            "subscript_expression": self._member,
            "call_expression": self._call,
            "binary_expression": self._binary,
            "unary_expression": self._unary,
            "ternary_expression": self._ternary,
            "assignment_expression": self._assignment,
        }

    def module(self, root: Syntax) -> Module:
        names: dict[str, Any] = {name: Builtin(name) for name in _GLOBALS}
        names |= {"module": self._module, "exports": self._module["exports"].value}
        names |= {"__dirname": str(self._file.parent), "__filename": str(self._file)}
        self._block(root, ChainMap(names), is_file=True)
        return Module(self._module["exports"], tuple(self._skipped), self._dotenv)

    def _origin(self, syntax: Syntax) -> Origin:
        return Origin(self._file, syntax.start_point[0] + 1)

    def _node(self, value: Any, syntax: Syntax) -> Node:
        return Node(UNKNOWN if isinstance(value, Builtin | _Function) else value, self._origin(syntax))

    def _block(self, block: Syntax, scope: Scope, *, is_file: bool = False) -> Any:
        """Follow statements; return the value of their `return`."""
        for statement in _parts(block):
            if statement.type == "function_declaration":
                scope[_text(statement.child_by_field_name("name"))] = _Function(statement, scope)
        for statement in _parts(block):
            if statement.type == "return_statement":
                return next((self._value(part, scope) for part in _parts(statement)), None)
            if not self._follows(statement, scope):
                if not is_file:
                    return UNKNOWN
                self._skipped.append(self._origin(statement))
                self._forget(statement, scope)
        return None

    def _forget(self, statement: Syntax, scope: Scope) -> None:
        """Make the variables unknown to which a skipped statement may give another value."""
        for each in _below(statement):
            if each.type.endswith("assignment_expression") and (name := _text(each.children[0])) in scope:
                scope[name] = UNKNOWN

    def _follows(self, statement: Syntax, scope: Scope) -> bool:
        """Follow one statement; return whether its effect is known."""
        match statement.type:
            case "lexical_declaration" | "variable_declaration":
                for each in _parts(statement):
                    self._bind(each.children[0], self._field(each, "value", scope), scope)
            case "expression_statement":
                return self._value(_parts(statement)[0], scope) is not UNKNOWN
            case "import_statement":
                self._import(statement, scope)
            case "export_statement" if (value := statement.child_by_field_name("value")) is not None:
                self._module["exports"] = self._node(self._value(value, scope), statement)
            case "export_statement" if (declaration := statement.child_by_field_name("declaration")) is not None:
                is_known = self._follows(declaration, scope)
                if "apps" in scope:
                    self._module["exports"] = Node(
                        {"apps": self._node(scope["apps"], statement)}, Origin(self._file, 1)
                    )
                return is_known
            case other:
                return other in _WITHOUT_EFFECT
        return True

    def _import(self, statement: Syntax, scope: Scope) -> None:
        module = self._required(self._field(statement, "source", scope))
        for each in _below(statement):
            if each.type == "identifier" and each.parent is not None:
                is_named = each.parent.type == "import_specifier"
                scope[_text(each)] = (
                    member_of(module, _text(each.parent.children[0]), self._file) if is_named else module
                )

    def _required(self, name: Any) -> Any:
        if name == "dotenv/config":
            self._dotenv = ".env"
        is_known = isinstance(name, str) and re.fullmatch(r"(?:node:)?(?:path|os|url|dotenv(?:/config)?)", name)
        return Builtin(name.removeprefix("node:")) if is_known else UNKNOWN

    def _bind(self, pattern: Syntax, value: Any, scope: Scope) -> None:
        """Give the names of a declaration or a parameter their values."""
        match pattern.type, _parts(pattern):
            case "identifier" | "shorthand_property_identifier_pattern", _:
                scope[_text(pattern)] = value
            case "assignment_pattern" | "object_assignment_pattern", [name, default]:
                self._bind(name, with_default(value, "??", lambda: self._value(default, scope)), scope)
            case "object_pattern", parts:
                for part in parts:
                    own = member_of(value, _text(next(iter(_parts(part)), part)), self._file)
                    self._bind(_parts(part)[1] if part.type == "pair_pattern" else part, own, scope)
            case "array_pattern", parts:
                for at, part in enumerate(parts):
                    self._bind(part, member_of(value, str(at), self._file), scope)
            case _, parts:
                for part in parts:
                    self._bind(part, UNKNOWN, scope)

    def _field(self, syntax: Syntax, name: str, scope: Scope) -> Any:
        part = syntax.child_by_field_name(name)
        return None if part is None else self._value(part, scope)

    def _value(self, syntax: Syntax, scope: Scope) -> Any:
        if syntax.type in _CONSTANTS:
            return _CONSTANTS[syntax.type]
        if syntax.type in _FUNCTIONS:
            return _Function(syntax, scope)
        value = self._rules[syntax.type](syntax, scope) if syntax.type in self._rules else UNKNOWN
        self._steps += 1 + (len(value) // 50 if isinstance(value, str | list | dict) else 0)
        if self._steps > _MOST_STEPS:
            raise OverflowError
        return value

    def _number(self, syntax: Syntax, _: Scope) -> Any:
        text = _text(syntax).replace("_", "")
        if re.fullmatch("0[0-7]+|.*n", text):
            return UNKNOWN
        return float(int(text, 0)) if re.match("0[xXoObB]", text) else float(text)

    def _string(self, syntax: Syntax, scope: Scope) -> Any:
        pieces = []
        for part in syntax.named_children:
            if part.type == "template_substitution":
                pieces.append(text_of(self._value(_parts(part)[0], scope)))
            else:
                pieces.append(unescaped(_text(part)) if part.type == "escape_sequence" else _text(part))
        if None in pieces:
            return UNKNOWN
        try:
            # Two escapes may be the halves of one character.
            return "".join(map(str, pieces)).encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeDecodeError:
            return UNKNOWN

    def _items(self, parts: list[Syntax], scope: Scope) -> list[Node]:
        items: list[Node] = []
        for part in parts:
            if part.type == "spread_element":
                spread = self._value(_parts(part)[0], scope)
                items += spread if isinstance(spread, list) else [self._node(UNKNOWN, part)]
            else:
                items.append(self._node(self._value(part, scope), part))
        return items

    def _object(self, syntax: Syntax, scope: Scope) -> dict[str, Node]:
        entries: dict[str, Node] = {}
        for part in _parts(syntax):
            name, value = self._entry(part, scope)
            if name is not None:
                entries[name] = self._node(value, part)
            elif isinstance(value, dict):
                entries |= value
            elif value not in (None, False, Builtin("process.env")):
                # Members inherit the launcher's variables anyway.
                entries[f"... (line {self._origin(part).line})"] = self._node(UNKNOWN, part)
        return entries

    def _entry(self, part: Syntax, scope: Scope) -> tuple[str | None, Any]:
        """Return the name and the value of an entry of an object. Without a name, the value is to be spread."""
        match part.type, _parts(part):
            case "shorthand_property_identifier", _:
                return _text(part), scope.get(_text(part), UNKNOWN)
            case "spread_element", [spread]:
                return None, self._value(spread, scope)
            case "pair", [key, value] if key.type == "property_identifier":
                return _text(key), self._value(value, scope)
            case "pair", [key, value]:
                name = text_of(self._value(_parts(key)[0] if key.type == "computed_property_name" else key, scope))
                return (None, UNKNOWN) if name is None else (name, self._value(value, scope))
            case _:
                return None, UNKNOWN

    def _name(self, syntax: Syntax, scope: Scope) -> str | None:
        """Return the name after the dot, or in the brackets."""
        if syntax.type == "member_expression":
            return _text(syntax.child_by_field_name("property"))
        return text_of(self._field(syntax, "index", scope))

    def _member(self, syntax: Syntax, scope: Scope) -> Any:
        name = self._name(syntax, scope)
        return UNKNOWN if name is None else member_of(self._field(syntax, "object", scope), name, self._file)

    def _assignment(self, syntax: Syntax, scope: Scope) -> Any:
        left, value = syntax.children[0], self._field(syntax, "right", scope)
        if left.type == "identifier":
            next((names for names in scope.maps if _text(left) in names), scope)[_text(left)] = value
            return value
        owner = self._field(left, "object", scope)
        if not isinstance(owner, dict) or (name := self._name(left, scope)) is None:
            return UNKNOWN
        owner[name] = self._node(value, syntax)
        return value

    def _binary(self, syntax: Syntax, scope: Scope) -> Any:
        left, operator = self._field(syntax, "left", scope), _text(syntax.child_by_field_name("operator"))
        if operator in {"||", "??", "&&"}:
            return with_default(left, operator, lambda: self._field(syntax, "right", scope))
        return computed(left, operator, self._field(syntax, "right", scope))

    def _unary(self, syntax: Syntax, scope: Scope) -> Any:
        operator, value = _text(syntax.children[0]), self._field(syntax, "argument", scope)
        if operator == "!" and (truth := is_truthy(value)) is not None:
            return not truth
        return -value if operator == "-" and isinstance(value, float) else UNKNOWN

    def _ternary(self, syntax: Syntax, scope: Scope) -> Any:
        truth = is_truthy(self._field(syntax, "condition", scope))
        return UNKNOWN if truth is None else self._field(syntax, "consequence" if truth else "alternative", scope)

    def _call(self, syntax: Syntax, scope: Scope) -> Any:
        callee, given = syntax.children[0], syntax.child_by_field_name("arguments")
        if given is None or given.type != "arguments":
            return UNKNOWN
        parts = _parts(given)
        if callee.type == "member_expression":
            owner, name = self._field(callee, "object", scope), _text(callee.child_by_field_name("property"))
            if isinstance(owner, list):
                return self._of_list(owner, name, parts, scope)
            function = member_of(owner, name, self._file)
        else:
            function = self._value(callee, scope)
        arguments = [item.value for item in self._items(parts, scope)]
        if function == Builtin("require"):
            return self._required(next(iter(arguments), None))
        if function == Builtin("dotenv.config"):
            path = with_default(member_of(next(iter(arguments), {}), "path", self._file), "??", lambda: ".env")
            if isinstance(path, str) and not has_marks(path):
                self._dotenv = path
                return {"parsed": self._node(UNKNOWN, syntax)}
        return self._applied(function, arguments)

    def _applied(self, function: Any, arguments: list[Any]) -> Any:
        if not isinstance(function, _Function):
            return called(function, arguments, self._file)
        scope, syntax = function.scope.new_child(), function.syntax
        single = syntax.child_by_field_name("parameter")
        for at, parameter in enumerate([single] if single else _parts(syntax.child_by_field_name("parameters"))):
            self._bind(parameter, arguments[at] if at < len(arguments) else None, scope)
        body = syntax.child_by_field_name("body") or syntax
        return self._block(body, scope) if body.type == "statement_block" else self._value(body, scope)

    def _of_list(self, items: list[Node], method: str, parts: list[Syntax], scope: Scope) -> Any:
        if method == "push":
            items += self._items(parts, scope)
            return float(len(items))
        argument = self._value(parts[0], scope) if parts else None
        if method in {"map", "filter", "forEach"}:
            values = [self._applied(argument, [item.value, float(at)]) for at, item in enumerate(tuple(items))]
            if method == "filter":
                kept = zip(items, map(is_truthy, values), strict=False)
                return [item if keep else Node(UNKNOWN, item.origin) for item, keep in kept if keep is not False]
            if method == "forEach":
                return UNKNOWN if UNKNOWN in values else None
            return [self._node(value, parts[0]) for value in values]
        texts = [text_of(item.value) for item in items]
        if method == "join" and isinstance(argument, str) and None not in texts:
            return argument.join(map(str, texts))
        return UNKNOWN
