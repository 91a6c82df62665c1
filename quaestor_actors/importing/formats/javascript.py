"""Works out what a JavaScript file exports from its syntax tree, without running the file.

It understands constants, literals, spreads, simple functions, and Node.js's usual helpers for paths and environment
variables. Every other expression evaluates to an `UnknownValue`.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import tree_sitter
import tree_sitter_javascript

from quaestor_actors.importing.formats.javascript_values import (
    UNKNOWN,
    Builtin,
    apply_binary,
    apply_logical,
    call_builtin,
    decode_escape,
    get_property,
    is_truthy,
    override_by_environment,
    to_text,
)
from quaestor_actors.importing.references import has_placeholders
from quaestor_actors.importing.settings import SettingNode
from quaestor_actors.importing.source import SourceFile, SourceLine

SyntaxNode = tree_sitter.Node
Scope = ChainMap[str, Any]

_MAX_STEPS: Final = 500_000
_GLOBALS: Final = ("require", "process", "Object", "String", "Boolean", "Number", "parseInt", "console")
_LITERALS: Final = {"true": True, "false": False, "null": None, "undefined": None}
_FUNCTIONS: Final = frozenset({"arrow_function", "function_expression", "function_declaration"})
_WITHOUT_EFFECT: Final = frozenset({"comment", "empty_statement", "hash_bang_line", "function_declaration"})


@dataclass(frozen=True, slots=True)
class JavaScriptModule:
    exports: SettingNode
    skipped: tuple[SourceLine, ...]
    """The statements whose effect could not be worked out."""
    dotenv_file: str
    """Empty if the module loads none."""


@dataclass(frozen=True, slots=True)
class _Closure:
    syntax: SyntaxNode
    scope: Scope


def read_javascript(source: SourceFile, current_directory: Path, *, is_expression: bool = False) -> JavaScriptModule:
    """Work out what a file exports. With `is_expression` it holds a single value, as JSON with comments does.

    Raises:
        ConfigError: the file is not JavaScript, or takes too many steps.
    """
    before, after = ("module.exports = (", "\n)") if is_expression else ("", "")
    raw = f"{before}{source.text}{after}".encode()
    root = tree_sitter.Parser(tree_sitter.Language(tree_sitter_javascript.language())).parse(raw).root_node
    comments, at, offset = [], len(before), 0
    for each in _walk(root):
        if each.is_error or each.is_missing:
            line = min(each.start_point[0] + 1, source.text.rstrip().count("\n") + 1)
            raise SourceLine(source.file, line).build_error(
                "not valid JavaScript; look for a missing comma, bracket or quote"
            )
        if each.type == "comment":
            at, offset = each.start_byte, offset + len(raw[at : each.start_byte].decode())
            comments.append((offset, offset + len(_get_text(each))))
    source.keep_comments(comments)
    try:
        return _Evaluator(source, current_directory).evaluate_module(root)
    except RecursionError, OverflowError:
        remedy = "write its result with `node -p 'JSON.stringify(require(\"./FILE\"), null, 2)'`, and import that"
        raise SourceLine(source.file).build_error(f"computes too much; {remedy}") from None


def _walk(root: SyntaxNode) -> Iterator[SyntaxNode]:
    stack = [root]
    while stack:
        syntax = stack.pop()
        # The error within an error is closer to the cause.
        if not (syntax.is_error and any(child.has_error for child in syntax.children)):
            yield syntax
        stack += reversed(syntax.children)


def _get_text(syntax: SyntaxNode | None) -> str:
    return "" if syntax is None or syntax.text is None else syntax.text.decode()


def _list_children(syntax: SyntaxNode | None) -> list[SyntaxNode]:
    return [] if syntax is None else [part for part in syntax.named_children if part.type != "comment"]


class _Evaluator:
    def __init__(self, source: SourceFile, current_directory: Path) -> None:
        self._file = source.file
        self._directory = current_directory
        self._steps = 0
        self._skipped: list[SourceLine] = []
        self._dotenv_file = ""
        self._module = {"exports": SettingNode({}, SourceLine(source.file, 1))}
        self._evaluators: dict[str, Callable[[SyntaxNode, Scope], Any]] = {
            "identifier": lambda syntax, scope: scope.get(_get_text(syntax), UNKNOWN),
            "parenthesized_expression": lambda syntax, scope: self._evaluate(_list_children(syntax)[0], scope),
            "meta_property": lambda syntax, _: Builtin(_get_text(syntax)),
            "array": lambda syntax, scope: self._on_items(_list_children(syntax), scope),
            "number": self._on_number,
            "string": self._on_string,
            "template_string": self._on_string,
            "object": self._on_object,
            "member_expression": self._on_access,
            "subscript_expression": self._on_access,
            "call_expression": self._on_call,
            "binary_expression": self._on_binary,
            "unary_expression": self._on_unary,
            "ternary_expression": self._on_ternary,
            "assignment_expression": self._on_assignment,
        }

    def evaluate_module(self, root: SyntaxNode) -> JavaScriptModule:
        names: dict[str, Any] = {name: Builtin(name) for name in _GLOBALS}
        names |= {"module": self._module, "exports": self._module["exports"].value}
        names |= {"__dirname": str(self._file.parent), "__filename": str(self._file)}
        self._run_block(root, ChainMap(names), is_file=True)
        return JavaScriptModule(self._module["exports"], tuple(self._skipped), self._dotenv_file)

    def _locate(self, syntax: SyntaxNode) -> SourceLine:
        return SourceLine(self._file, syntax.start_point[0] + 1)

    def _make_node(self, value: Any, syntax: SyntaxNode) -> SettingNode:
        return SettingNode(UNKNOWN if isinstance(value, Builtin | _Closure) else value, self._locate(syntax))

    def _run_block(self, block: SyntaxNode, scope: Scope, *, is_file: bool = False) -> Any:
        """Return the value of the block's `return`."""
        for statement in _list_children(block):
            if statement.type == "function_declaration":
                scope[_get_text(statement.child_by_field_name("name"))] = _Closure(statement, scope)
        for statement in _list_children(block):
            if statement.type == "return_statement":
                return next((self._evaluate(part, scope) for part in _list_children(statement)), None)
            if not self._run(statement, scope):
                if not is_file:
                    return UNKNOWN
                self._skipped.append(self._locate(statement))
                self._forget_assigned(statement, scope)
        return None

    def _forget_assigned(self, statement: SyntaxNode, scope: Scope) -> None:
        """Mark as unknown every variable that a skipped statement may assign to."""
        for each in _walk(statement):
            if each.type.endswith("assignment_expression") and (name := _get_text(each.children[0])) in scope:
                scope[name] = UNKNOWN

    def _run(self, statement: SyntaxNode, scope: Scope) -> bool:
        """Return whether the statement's effect could be worked out."""
        match statement.type:
            case "lexical_declaration" | "variable_declaration":
                for each in _list_children(statement):
                    self._bind(each.children[0], self._evaluate_field(each, "value", scope), scope)
            case "expression_statement":
                return self._evaluate(_list_children(statement)[0], scope) is not UNKNOWN
            case "import_statement":
                self._run_import(statement, scope)
            case "export_statement" if (value := statement.child_by_field_name("value")) is not None:
                self._module["exports"] = self._make_node(self._evaluate(value, scope), statement)
            case "export_statement" if (declaration := statement.child_by_field_name("declaration")) is not None:
                is_known = self._run(declaration, scope)
                if "apps" in scope:
                    self._module["exports"] = SettingNode(
                        {"apps": self._make_node(scope["apps"], statement)}, SourceLine(self._file, 1)
                    )
                return is_known
            case other:
                return other in _WITHOUT_EFFECT
        return True

    def _run_import(self, statement: SyntaxNode, scope: Scope) -> None:
        module = self._require(self._evaluate_field(statement, "source", scope))
        for each in _walk(statement):
            if each.type == "identifier" and each.parent is not None:
                is_named = each.parent.type == "import_specifier"
                scope[_get_text(each)] = (
                    get_property(module, _get_text(each.parent.children[0]), self._file) if is_named else module
                )

    def _require(self, name: Any) -> Any:
        if name == "dotenv/config":
            self._dotenv_file = ".env"
        is_known = isinstance(name, str) and re.fullmatch(r"(?:node:)?(?:path|os|url|dotenv(?:/config)?)", name)
        return Builtin(name.removeprefix("node:")) if is_known else UNKNOWN

    def _bind(self, pattern: SyntaxNode, value: Any, scope: Scope) -> None:
        """Bind the names in a declaration or parameter to their values, including destructuring patterns."""
        match pattern.type, _list_children(pattern):
            case "identifier" | "shorthand_property_identifier_pattern", _:
                scope[_get_text(pattern)] = value
            case "assignment_pattern" | "object_assignment_pattern", [name, default]:
                self._bind(name, apply_logical(value, "??", lambda: self._evaluate(default, scope)), scope)
            case "object_pattern", parts:
                for part in parts:
                    own = get_property(value, _get_text(next(iter(_list_children(part)), part)), self._file)
                    self._bind(_list_children(part)[1] if part.type == "pair_pattern" else part, own, scope)
            case "array_pattern", parts:
                for at, part in enumerate(parts):
                    self._bind(part, get_property(value, str(at), self._file), scope)
            case _, parts:
                for part in parts:
                    self._bind(part, UNKNOWN, scope)

    def _evaluate_field(self, syntax: SyntaxNode, name: str, scope: Scope) -> Any:
        part = syntax.child_by_field_name(name)
        return None if part is None else self._evaluate(part, scope)

    def _evaluate(self, syntax: SyntaxNode, scope: Scope) -> Any:
        if syntax.type in _LITERALS:
            return _LITERALS[syntax.type]
        if syntax.type in _FUNCTIONS:
            return _Closure(syntax, scope)
        value = self._evaluators[syntax.type](syntax, scope) if syntax.type in self._evaluators else UNKNOWN
        self._steps += 1 + (len(value) // 50 if isinstance(value, str | list | dict) else 0)
        if self._steps > _MAX_STEPS:
            raise OverflowError
        return value

    def _on_number(self, syntax: SyntaxNode, _: Scope) -> Any:
        text = _get_text(syntax).replace("_", "")
        if re.fullmatch("0[0-7]+|.*n", text):
            return UNKNOWN
        return float(int(text, 0)) if re.match("0[xXoObB]", text) else float(text)

    def _on_string(self, syntax: SyntaxNode, scope: Scope) -> Any:
        pieces = []
        for part in syntax.named_children:
            if part.type == "template_substitution":
                pieces.append(to_text(self._evaluate(_list_children(part)[0], scope)))
            else:
                pieces.append(decode_escape(_get_text(part)) if part.type == "escape_sequence" else _get_text(part))
        if None in pieces:
            return UNKNOWN
        try:
            # Two escapes may be the halves of one character.
            return "".join(map(str, pieces)).encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeDecodeError:
            return UNKNOWN

    def _on_items(self, parts: list[SyntaxNode], scope: Scope) -> list[SettingNode]:
        items: list[SettingNode] = []
        for part in parts:
            if part.type == "spread_element":
                spread = self._evaluate(_list_children(part)[0], scope)
                items += spread if isinstance(spread, list) else [self._make_node(UNKNOWN, part)]
            else:
                items.append(self._make_node(self._evaluate(part, scope), part))
        return items

    def _on_object(self, syntax: SyntaxNode, scope: Scope) -> dict[str, SettingNode]:
        entries: dict[str, SettingNode] = {}
        for part in _list_children(syntax):
            name, value = self._on_entry(part, scope)
            if name is not None:
                entries[name] = self._make_node(value, part)
            elif isinstance(value, dict):
                entries |= value
            elif value == Builtin("process.env"):
                # Members inherit the other variables of the launcher anyway.
                entries = {key: override_by_environment(key, node) for key, node in entries.items()}
            elif value not in (None, False):
                entries[f"... (line {self._locate(part).line})"] = self._make_node(UNKNOWN, part)
        return entries

    def _on_entry(self, part: SyntaxNode, scope: Scope) -> tuple[str | None, Any]:
        """The key is None for a spread such as `...other`, and if it cannot be worked out."""
        match part.type, _list_children(part):
            case "shorthand_property_identifier", _:
                return _get_text(part), scope.get(_get_text(part), UNKNOWN)
            case "spread_element", [spread]:
                return None, self._evaluate(spread, scope)
            case "pair", [key, value] if key.type == "property_identifier":
                return _get_text(key), self._evaluate(value, scope)
            case "pair", [key, value]:
                name = to_text(
                    self._evaluate(_list_children(key)[0] if key.type == "computed_property_name" else key, scope)
                )
                return (None, UNKNOWN) if name is None else (name, self._evaluate(value, scope))
            case _:
                return None, UNKNOWN

    def _find_property(self, syntax: SyntaxNode, scope: Scope) -> str | None:
        """Return the name of the accessed property in `a.name` or `a["name"]`."""
        if syntax.type == "member_expression":
            return _get_text(syntax.child_by_field_name("property"))
        return to_text(self._evaluate_field(syntax, "index", scope))

    def _on_access(self, syntax: SyntaxNode, scope: Scope) -> Any:
        name = self._find_property(syntax, scope)
        return (
            UNKNOWN if name is None else get_property(self._evaluate_field(syntax, "object", scope), name, self._file)
        )

    def _on_assignment(self, syntax: SyntaxNode, scope: Scope) -> Any:
        left, value = syntax.children[0], self._evaluate_field(syntax, "right", scope)
        if left.type == "identifier":
            name = _get_text(left)
            next((names for names in scope.maps if name in names), scope)[name] = value
            return value
        owner = self._evaluate_field(left, "object", scope)
        if not isinstance(owner, dict) or (key := self._find_property(left, scope)) is None:
            return UNKNOWN
        owner[key] = self._make_node(value, syntax)
        return value

    def _on_binary(self, syntax: SyntaxNode, scope: Scope) -> Any:
        left, operator = self._evaluate_field(syntax, "left", scope), _get_text(syntax.child_by_field_name("operator"))
        if operator in {"||", "??", "&&"}:
            return apply_logical(left, operator, lambda: self._evaluate_field(syntax, "right", scope))
        return apply_binary(left, operator, self._evaluate_field(syntax, "right", scope))

    def _on_unary(self, syntax: SyntaxNode, scope: Scope) -> Any:
        operator, value = _get_text(syntax.children[0]), self._evaluate_field(syntax, "argument", scope)
        if operator == "!" and (truth := is_truthy(value)) is not None:
            return not truth
        return -value if operator == "-" and isinstance(value, float) else UNKNOWN

    def _on_ternary(self, syntax: SyntaxNode, scope: Scope) -> Any:
        truth = is_truthy(self._evaluate_field(syntax, "condition", scope))
        return (
            UNKNOWN if truth is None else self._evaluate_field(syntax, "consequence" if truth else "alternative", scope)
        )

    def _on_call(self, syntax: SyntaxNode, scope: Scope) -> Any:
        callee, given = syntax.children[0], syntax.child_by_field_name("arguments")
        if given is None or given.type != "arguments":
            return UNKNOWN
        parts = _list_children(given)
        if callee.type == "member_expression":
            owner = self._evaluate_field(callee, "object", scope)
            name = _get_text(callee.child_by_field_name("property"))
            if isinstance(owner, list):
                return self._call_on_list(owner, name, parts, scope)
            function = get_property(owner, name, self._file)
        else:
            function = self._evaluate(callee, scope)
        arguments = [item.value for item in self._on_items(parts, scope)]
        if function == Builtin("require"):
            return self._require(next(iter(arguments), None))
        if function == Builtin("dotenv.config"):
            path = apply_logical(get_property(next(iter(arguments), {}), "path", self._file), "??", lambda: ".env")
            if isinstance(path, str) and not has_placeholders(path):
                self._dotenv_file = path
                return {"parsed": self._make_node(UNKNOWN, syntax)}
        return self._call(function, arguments)

    def _call(self, function: Any, arguments: list[Any]) -> Any:
        if not isinstance(function, _Closure):
            return call_builtin(function, arguments, self._directory)
        scope, syntax = function.scope.new_child(), function.syntax
        single = syntax.child_by_field_name("parameter")
        for at, parameter in enumerate(
            [single] if single else _list_children(syntax.child_by_field_name("parameters"))
        ):
            self._bind(parameter, arguments[at] if at < len(arguments) else None, scope)
        body = syntax.child_by_field_name("body") or syntax
        return self._run_block(body, scope) if body.type == "statement_block" else self._evaluate(body, scope)

    def _call_on_list(self, items: list[SettingNode], method: str, parts: list[SyntaxNode], scope: Scope) -> Any:
        if method == "push":
            items += self._on_items(parts, scope)
            return float(len(items))
        argument = self._evaluate(parts[0], scope) if parts else None
        if method in {"map", "filter", "forEach"}:
            values = [self._call(argument, [item.value, float(at)]) for at, item in enumerate(tuple(items))]
            if method == "filter":
                kept = zip(items, map(is_truthy, values), strict=False)
                return [item if keep else SettingNode(UNKNOWN, item.origin) for item, keep in kept if keep is not False]
            if method == "forEach":
                return UNKNOWN if UNKNOWN in values else None
            return [self._make_node(value, parts[0]) for value in values]
        texts = [to_text(item.value) for item in items]
        if method == "join" and isinstance(argument, str) and None not in texts:
            return argument.join(map(str, texts))
        return UNKNOWN
