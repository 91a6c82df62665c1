"""A variant of PyYAML's safe loader that only builds nodes, with limits on depth and size.

Scalars stay unresolved (`UNQUOTED_SCALAR_TAG`), because PyYAML reads them by the rules of YAML 1.1, where `no` is
false. Tabs are white space where YAML 1.2 allows them (sections 6.2 and 7.3.3); PyYAML refuses them.
"""

from __future__ import annotations

import re
from typing import Final

import yaml

UNQUOTED_SCALAR_TAG: Final = "plain"
"""The tag of an unquoted scalar without a tag of its own. Its text determines its type."""

MAX_NESTING_DEPTH: Final = 40
MAX_NODES: Final = 400_000
"""Each alias counts as a full copy."""

STANDARD_TAGS: Final[dict[type[yaml.Node], str]] = {
    yaml.ScalarNode: "tag:yaml.org,2002:str",
    yaml.SequenceNode: "tag:yaml.org,2002:seq",
    yaml.MappingNode: "tag:yaml.org,2002:map",
}

# PyYAML ends its text with a NUL.
_WORD: Final = r"(?:[^\0 \t\r\n:]+|:(?![\0 \t\r\n]))+"
_WORD_IN_BRACKETS: Final = r"(?:[^\0 \t\r\n:,\[\]{}]+|:(?![\0 \t\r\n,\[\]{}]))+"
_LINE: Final = re.compile(rf"{_WORD}(?:[ \t]+(?!#){_WORD})*")
_LINE_IN_BRACKETS: Final = re.compile(rf"{_WORD_IN_BRACKETS}(?:[ \t]+(?!#){_WORD_IN_BRACKETS})*")
_SURROGATE_PAIR: Final = re.compile("[\ud800-\udbff][\udc00-\udfff]")
_TRAILING_BLANKS: Final = re.compile(r"[ \t]*(?=[#\r\n\0])")


class LimitedYamlLoader(yaml.SafeLoader):
    def __init__(self, text: str, file: str = "") -> None:
        super().__init__(text)
        self.name = file
        self._depth = 0
        self._node_count = 0

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        self._node_count += 1
        if self._node_count > MAX_NODES:
            problem = f"more than {MAX_NODES} values, which is too much for a configuration"
            raise yaml.composer.ComposerError(problem=problem, problem_mark=self.get_mark())
        self._depth += 1
        if self._depth > MAX_NESTING_DEPTH:
            problem = f"nested deeper than {MAX_NESTING_DEPTH} levels"
            raise yaml.composer.ComposerError(problem=problem, problem_mark=self.get_mark())
        node = super().compose_node(parent, index)
        self._depth -= 1
        return node

    def resolve(self, kind: type[yaml.Node], value: object, implicit: object) -> str:  # noqa: ARG002 - overrides
        match implicit:
            case (True, _) if kind is yaml.ScalarNode:
                return UNQUOTED_SCALAR_TAG
            case _:
                return STANDARD_TAGS[kind]

    def scan_flow_scalar(self, style: str) -> yaml.ScalarToken:
        """Join surrogate pairs: JSON writes a character beyond U+FFFF as two escapes."""
        token = super().scan_flow_scalar(style)
        token.value = _SURROGATE_PAIR.sub(
            lambda pair: pair[0].encode("utf-16", "surrogatepass").decode("utf-16"), token.value
        )
        return token

    def scan_to_next_token(self) -> None:
        """Also skip tabs."""
        super().scan_to_next_token()
        while self.peek() == "\t" and (blanks := self._count_blanks()):
            self.forward(blanks)
            super().scan_to_next_token()

    def _count_blanks(self) -> int:
        """Return how many tabs and spaces the scanner may skip at its position, or 0 if they are indentation.

        Blanks are not indentation in the middle of a line, inside brackets, or on a line that is empty or holds only a
        comment.
        """
        if self.flow_level or not self.allow_simple_key:
            return 1
        found = _TRAILING_BLANKS.match(self.buffer, self.pointer)
        return 0 if found is None else len(found[0])

    def scan_block_scalar_ignored_line(self, start_mark: yaml.Mark) -> None:
        """Skip the rest of the line after the `|` or `>` that begins a block scalar, including tabs."""
        if found := _TRAILING_BLANKS.match(self.buffer, self.pointer):
            self.forward(len(found[0]))
        super().scan_block_scalar_ignored_line(start_mark)

    def scan_plain(self) -> yaml.ScalarToken:
        """Scan text without quotes, which may continue on the next lines."""
        pattern = _LINE_IN_BRACKETS if self.flow_level else _LINE
        start = end = self.get_mark()
        indent = self.indent + 1
        parts: list[str] = []
        between: list[str] = []
        while self.peek() != "#" and (found := pattern.match(self.buffer, self.pointer)):
            self.allow_simple_key = False
            parts += [*between, found[0]]
            self.forward(len(found[0]))
            end = self.get_mark()
            while self.peek() in " \t":
                self.forward()
            between = self.scan_plain_spaces(indent, start) or []
            if not between or (not self.flow_level and self.column < indent):
                break
        return yaml.ScalarToken("".join(parts), True, start, end)  # noqa: FBT003 - positional only
