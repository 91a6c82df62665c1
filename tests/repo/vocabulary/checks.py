"""The rules of the vocabulary. Each returns the places that break it, without regard to exceptions."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import NamedTuple

from repo.vocabulary.parsing import PACKAGE, Definition, NameKind, SourceFile, Text, get_last_name
from repo.vocabulary.retired_words import RETIRED_IN_NAMES
from testbed.cluster import ROOT

VERBS = Path(__file__).with_name("verbs.txt").read_text(encoding="utf-8").splitlines()
"""The verbs that a function may begin with. Add one that is missing, if it is the field's word."""

_PREDICATE_WORDS = {"is", "are", "was", "were", "has", "have", "can", "could", "may", "must", "should", "will", "would"}
_PREPOSITIONS = {"on", "to", "from", "as", "with"}
"""The first words of event handlers, converters and copies."""
_FIRST_WORDS = {*VERBS, *_PREDICATE_WORDS, *_PREPOSITIONS, "does", "did", "needs", "main"}

_CODE = re.compile(r"`[\w.-]+`|[\w-]+\.(pem|py)\b|no-folder")
"""Names that stay as they are: a field or a value in backquotes, a file, and a kind of fault of `quaestor chaos`."""

_STATE_WORDS = {"state", "phase", "outcome", "presence", "result", "status", "standing", "verb", "health"}
"""The last words of names that hold a state."""
_STATE_ENUMERATION = re.compile(r".*(State|Phase|Outcome|Presence)")
_KIND_WORDS = {"name", "kind", "type", "op", "command", "key"}
"""The last words of names that hold no state, even if one of their values reads like one, as the message `stopped`."""

_SPLITTING_METHODS = {"partition", "rpartition", "split", "rsplit", "find", "rfind", "index", "rindex"}
_NON_MEMBER_WORDS = {"path", "key", "directory", "pattern", "root", "target", "image", "method", "actor", "reason"}
"""Words in an expression that show that it is no member's name."""


class Violation(NamedTuple):
    """A place that breaks a rule."""

    file: Path
    line: int
    advice: str
    qualified_name: tuple[str, ...] = ()
    """The name that breaks the rule, after its scope; empty if no name does. Exceptions refer to it."""

    def __str__(self) -> str:
        return f"{self.file.relative_to(ROOT)}:{self.line}: {self.advice}"


@cache
def split_words(name: str) -> tuple[str, ...]:
    """Return the words of a name in any style, in lower case."""
    return tuple(word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name))


def find_retired_words(texts: Iterable[Text], retired: Mapping[str, str]) -> Iterator[Violation]:
    """Yield each retired word in prose."""
    # One search for all patterns spares most texts the search for each.
    any_of_them = re.compile(rf"\b(?:{'|'.join(retired)})\b")
    for file, line, text in texts:
        # A line may end between two words.
        if not any_of_them.search(text.lower().replace("\n", " ")):
            continue
        prose = _CODE.sub("_", text)
        is_about_chaos = _is_about_chaos(file) or prose.startswith("Inject faults")
        for pattern, word in retired.items():
            for match in re.finditer(rf"\b(?:{pattern})\b", prose.replace("\n", " "), re.IGNORECASE):
                if not (is_about_chaos and match[0].lower().startswith("fault")):
                    yield Violation(file, line + prose.count("\n", 0, match.start()), f"{match[0]!r}: write {word!r}")


def find_retired_names(sources: Sequence[SourceFile]) -> Iterator[Violation]:
    """Yield each name of a file, a directory or anything in the code that has a retired word."""
    any_of_them = re.compile(rf"\b(?:{'|'.join(RETIRED_IN_NAMES)})\b")
    search = cache(lambda name: any_of_them.search(" ".join(split_words(name))))
    for each in _list_definitions(sources):
        if search(each.name):
            for pattern, word in RETIRED_IN_NAMES.items():
                match = re.search(rf"\b(?:{pattern})\b", " ".join(split_words(each.name)))
                if match and not (match[0].startswith("fault") and _is_about_chaos(each.file)):
                    yield _report(each, f"has {match[0]!r}: write {word!r}")


def find_functions_without_verb(sources: Sequence[SourceFile]) -> Iterator[Violation]:
    """Yield each function whose name does not say what it does, or what is true."""
    for each in _list_definitions(sources):
        if each.kind not in {NameKind.FUNCTION, NameKind.PREDICATE} or each.name.endswith("__"):
            continue
        words = split_words(each.name) or ("",)
        is_predicate = words[0] in _PREDICATE_WORDS or each.kind is NameKind.PREDICATE
        if words[0] not in _FIRST_WORDS and not (is_predicate and _is_third_person(words[0])):
            yield _report(each, "does not begin with a verb of verbs.txt")
        elif words[-1] == "of" and not is_predicate:
            yield _report(each, "reads as a noun: begin with a verb, and drop 'of'")


def find_shared_class_names(sources: Sequence[SourceFile]) -> Iterator[Violation]:
    """Yield each class that has the name of another one. A class in `aio` may have that of its synchronous twin."""
    classes_by_name = defaultdict(list)
    for each in _list_definitions(sources):
        if each.kind is NameKind.CLASS:
            classes_by_name[each.file.suffix, each.name.lstrip("_")].append(each)
    for classes in classes_by_name.values():
        for each in classes:
            if others := [other for other in classes if other is not each and not _are_twins(each.file, other.file)]:
                yield _report(each, f"is also a class of {others[0].file.relative_to(PACKAGE)}")


def find_state_literals(sources: Sequence[SourceFile]) -> Iterator[Violation]:
    """Yield each comparison of a state with a string literal, and each set of states that is written as literals."""
    states = {
        statement.value.value
        for source in sources
        for each in source.classes
        if _STATE_ENUMERATION.fullmatch(each.name) and any("Enum" in get_last_name(base) for base in each.bases)
        for statement in each.body
        if isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Constant)
    }
    for source in sources:
        # A set in a comparison is found twice.
        literals = {each.lineno: each for node in source.comparisons for each in _find_compared_states(node, states)}
        for line, literal in literals.items():
            yield Violation(source.file, line, f"{literal.value!r} is a state: use its enumeration")


def find_split_member_names(sources: Sequence[SourceFile]) -> Iterator[Violation]:
    """Yield each place outside `MemberName` that takes a text apart at a slash, unless the text is a path or a key."""
    for source in sources:
        for call in source.method_calls:
            if source.file.name != "member_name.py" and _splits_member_name(call):
                advice = f"{ast.unparse(call)}: use MemberName, or name the text as a path or a key"
                yield Violation(source.file, call.lineno, advice)


def _list_definitions(sources: Sequence[SourceFile]) -> Iterator[Definition]:
    return (each for source in sources for each in source.definitions)


def _report(definition: Definition, advice: str) -> Violation:
    name = (*definition.scope, definition.name)
    return Violation(definition.file, definition.line, f"{'.'.join(name)} {advice}", name)


def _is_about_chaos(file: Path) -> bool:
    """Return whether a file is about the faults that `quaestor chaos` injects."""
    return "chaos" in (file.stem, file.parent.name)


def _is_third_person(word: str) -> bool:
    return word.endswith("s") and not _FIRST_WORDS.isdisjoint((word[:-1], word[:-2], f"{word[:-3]}y"))


def _are_twins(one: Path, other: Path) -> bool:
    first, second = (each.relative_to(PACKAGE).with_suffix("").parts for each in (one, other))
    return first[0] == second[0] and ("aio" in first) != ("aio" in second)


def _find_compared_states(node: ast.AST, states: set[str]) -> list[ast.Constant]:
    """Return the literals in a comparison, a `match` or a set that stand for states."""
    if isinstance(node, ast.Set):
        literals = _list_literals(node)
        return literals if len(literals) > 1 and all(each.value in states for each in literals) else []
    if isinstance(node, ast.Match):
        operands = [node.subject, *(case.pattern for case in node.cases)]
    elif isinstance(node.ops[0], ast.In | ast.NotIn) and isinstance(node.left, ast.Constant):
        # This looks for a key or a part of a text.
        return []
    else:
        operands = [node.left, *node.comparators]
    literals = [each for operand in operands for each in _list_literals(operand)]
    last_words = (
        {word for operand in operands for word in split_words(_name_operand(operand))[-1:]} if literals else set()
    )
    if last_words & _STATE_WORDS:
        return literals
    return [] if last_words & _KIND_WORDS else [each for each in literals if each.value in states]


def _list_literals(node: ast.AST) -> list[ast.Constant]:
    """Return the strings that an operand or a pattern consists of. An empty one is no state."""
    match node:
        case ast.Constant(value=str() as text) if text:
            return [node]
        case ast.MatchValue(value=value):
            return _list_literals(value)
        case ast.Tuple() | ast.List() | ast.Set():
            return [each for part in node.elts for each in _list_literals(part)]
        case ast.MatchOr() | ast.MatchSequence():
            return [each for part in node.patterns for each in _list_literals(part)]
    return []


def _name_operand(node: ast.AST) -> str:
    """Return `state` for `state`, `a.state`, `a.state.value`, `a["state"]` and `a.get("state")`."""
    match node:
        case ast.Attribute(attr="value", value=inner) | ast.NamedExpr(target=inner):
            return _name_operand(inner)
        case (
            ast.Subscript(slice=ast.Constant(value=str() as key))
            | ast.Call(func=ast.Attribute(attr="get"), args=[ast.Constant(value=str() as key), *_])
        ):
            return key
    return get_last_name(node)


def _splits_member_name(call: ast.Call) -> bool:
    method, argument = call.func, call.args[0]
    if method.attr in {"startswith", "removeprefix"}:
        splits = re.fullmatch(r"f'\{[\w.]*agent(_name|\.name)?\}/'", ast.unparse(argument)) is not None
    else:
        splits = method.attr in _SPLITTING_METHODS and getattr(argument, "value", None) == "/"
    return splits and _NON_MEMBER_WORDS.isdisjoint(split_words(ast.unparse(method.value)))
