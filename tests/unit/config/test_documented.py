"""The tables of docs/reference/configuration.md follow from the declarations of the keys.

The page decides only the order of the rows, and the table in which each stands. QUAESTOR_REWRITE_GOLDEN=1 rewrites the
rows, and puts the row of a new key below that of the key declared before it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path

import pytest
from support.golden import expect_golden

from quaestor_actors.core.keys.agent import AgentKeys, FloatingKeys
from quaestor_actors.core.keys.balancer import BalancingKeys, DnsKeys, GatewayKeys, LoadBalancerKeys, XdsKeys
from quaestor_actors.core.keys.cluster import ActorKeys, ApiKeys, ClusterKeys, EtcdKeys, HostKeys, MetricsKeys
from quaestor_actors.core.keys.declaration import ConfigKey, SectionKeys
from quaestor_actors.core.keys.notify import MailKeys, NotifyKeys, WebhookKeys
from quaestor_actors.core.keys.sections import KEY_SECTIONS

REFERENCE = Path(__file__).parents[3] / "docs" / "reference" / "configuration.md"

CHAPTERS: dict[str, tuple[type[SectionKeys], ...]] = {
    "clusterConfig": (ClusterKeys, HostKeys, MetricsKeys),
    "etcd": (EtcdKeys,),
    "api": (ApiKeys,),
    "notify": (NotifyKeys, WebhookKeys, MailKeys),
    "actors": (ActorKeys,),
    "agents": (AgentKeys, FloatingKeys),
    "loadBalancerConfig": (LoadBalancerKeys, XdsKeys, DnsKeys, BalancingKeys, GatewayKeys),
}
"""The keys below each heading of the page."""

PARENTS: dict[type[SectionKeys], str] = {
    HostKeys: "hosts.NAME.",
    MetricsKeys: "metrics.",
    WebhookKeys: "webhook.",
    MailKeys: "mail.",
    FloatingKeys: "floating.",
    XdsKeys: "xds.",
    DnsKeys: "dns.",
    BalancingKeys: "services.NAME.",
    GatewayKeys: "services.NAME.gateway.",
}
"""The path to the keys that are nested within their chapter."""


def build_rows(kinds: tuple[type[SectionKeys], ...]) -> dict[str, str]:
    """Return the rows by their first cells, in the order of the declarations. Keys with one meaning share a row."""
    defaults_by_meaning: dict[str, dict[str, str]] = defaultdict(dict)
    for kind in kinds:
        for key in kind.list_keys():
            defaults_by_meaning[key.meaning][f"`{PARENTS.get(kind, '')}{key.name}`"] = key.format_default()
    rows = {}
    for meaning, defaults in defaults_by_meaning.items():
        names, default = ", ".join(defaults), ", ".join(filter(None, defaults.values()))
        assert names not in rows, f"{names} would have two rows below one heading"
        rows[names] = f"| {names} | {default}{' ' if default else ''}| {meaning} |"
    return rows


def rewrite_chapter(chapter: str, rows: dict[str, str]) -> str:
    """Return the text below a heading with exactly these rows."""
    # Each row stands for itself by its first cell, until the last line of this function.
    lines = [(line.split(" | ")[0][2:],) if line.startswith("| `") else line for line in chapter.split("\n")]
    at = next(at for at, line in enumerate(lines) if isinstance(line, tuple)) - 1
    for names in rows:
        if (names,) not in lines:
            lines.insert(at + 1, (names,))
        at = lines.index((names,))
    return "\n".join(
        line if isinstance(line, str) else rows[line[0]] for line in lines if isinstance(line, str) or line[0] in rows
    )


def test__reference__has_the_declared_keys() -> None:
    chapters = re.split(r"(?m)^(?=## )", REFERENCE.read_text(encoding="utf-8"))
    headings = [chapter.partition("\n")[0].strip("# `") for chapter in chapters]
    assert {kind for heading in headings for kind in CHAPTERS.get(heading, ())} == set(KEY_SECTIONS)
    page = "".join(
        rewrite_chapter(chapter, build_rows(CHAPTERS[heading])) if heading in CHAPTERS else chapter
        for heading, chapter in zip(headings, chapters, strict=True)
    )
    expect_golden(REFERENCE, page.removesuffix("\n"))


def test__rewriting__adds_changes_and_removes_rows_in_place() -> None:
    chapter = "text\n| `c` | old |\n| `gone` | old |\n\nmore\n| `a` | old |\n"
    rows = {name: f"| {name} | new |" for name in ("`a`", "`b`", "`c`")}
    assert rewrite_chapter(chapter, rows) == "text\n| `c` | new |\n\nmore\n| `a` | new |\n| `b` | new |\n"


@pytest.mark.parametrize("kind", KEY_SECTIONS)
def test__default_in_words__begins_with_the_default(kind: type[SectionKeys]) -> None:
    for key in kind.list_keys():
        # Where there is no value, the reference describes what happens.
        assert key.format_default().lower().startswith(ConfigKey(key.default, "").format_default().lower()), key.name
