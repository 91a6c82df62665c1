"""Only the placeholders of a member's own address are replaced; other braces belong to the program."""

from __future__ import annotations

import pytest

from quaestor_actors.core.placeholders import fill_placeholders


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{HostName}:{Port}", "a1:5161"),
        ('{"port":{Port}}', '{"port":5161}'),
        ("${HEAP} ${Port} {level} /v1/{name} {{.Name}} {} {port} $Port", None),
    ],
)
def test__text__only_the_placeholders_are_replaced(text: str, expected: str | None) -> None:
    assert fill_placeholders(text, host_name="a1", port=5161) == (expected or text)


def test__member_without_a_port__the_placeholder_is_removed() -> None:
    assert fill_placeholders("-p={Port}", host_name="a1", port=None) == "-p="


def test__host_name_like_a_placeholder__is_not_replaced_again() -> None:
    assert fill_placeholders("{HostName}", host_name="{Port}", port=1) == "{Port}"
