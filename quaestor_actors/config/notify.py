"""Reads `notify` of `clusterConfig`: who hears of incidents, and how."""

from __future__ import annotations

import re
import shlex
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from quaestor_actors.config.checks.private_file import Need, read_private_file
from quaestor_actors.config.checks.process import ExecutableNotUsableError, find_executable
from quaestor_actors.config.keys.messages import name_hint
from quaestor_actors.config.keys.models import MailKeys, NotifyKeys, WebhookKeys
from quaestor_actors.config.keys.plain_data import plain_data
from quaestor_actors.config.keys.sections import read_entries, read_section
from quaestor_actors.core.alerts.placeholders import NAMES, secrets_in, secrets_named, texts_in, without_placeholders
from quaestor_actors.core.secrets.configuration_masking import masked
from quaestor_actors.core.spec import IncidentKind, MailSpec, ReceiverSpec, WebhookSpec
from quaestor_actors.util.paths import absolute
from quaestor_actors.util.secret_file import PRIVATE

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quaestor_actors.config.keys.models import ClusterKeys
    from quaestor_actors.config.keys.sections import Section
    from quaestor_actors.config.yaml.report import Report

_WAYS: Final = ("program", "webhook", "mail")
_TOKEN: Final = re.compile(r"/(?=[\w-]*\d)(?=[\w-]*[A-Za-z])[\w-]{20,}", re.ASCII)
"""The part of an address that only its owner should know."""
_IN_BRACES: Final = re.compile(r"(?<![{$])\{([A-Za-z]+)\}", re.ASCII)


def read_notify(
    cluster: Section[ClusterKeys],
    *,
    subjects: Sequence[str],
    folder: Path,
    links: Mapping[str, str],
    search_path: str,
    report: Report,
) -> tuple[ReceiverSpec, ...]:
    """Return those who hear of the incidents of a cluster; report their faults.

    Args:
        cluster: the keys of `clusterConfig`.
        subjects: the names of all agents and actors.
        folder: the folder in which relative paths start.
        links: those in its path.
        search_path: PATH.
        report: takes the faults and warnings.
    """
    entry = cluster.entries.get("notify")
    if entry is None or "notify" in cluster.broken:
        return ()
    receivers = []
    for name, inner in read_entries(entry.node, None, report=report, path=entry.value.path).items():
        section = read_section(inner.node, NotifyKeys, report=report, place=inner.value)
        ways = [way for way in _WAYS if way in section.entries]
        if len(ways) != 1 and not section.broken & set(_WAYS):
            found = f"found {' and '.join(ways)}; give each a receiver of its own" if ways else "found none"
            report.fault(section.place, f"expected one of program, webhook and mail, {found}")
        keys = section.keys
        receiver = ReceiverSpec(
            name=name,
            program=_program(section, folder, links, search_path, report),
            webhook=_webhook(section, report),
            mail=_mail(section, report),
            secrets_file=None if keys.secrets_file is None else absolute(folder / keys.secrets_file),
            incidents=keys.incidents or tuple(IncidentKind),
            agents=_agents(section, subjects, report),
            unhealthy_s=keys.unhealthy_seconds,
        )
        _check_secrets(receiver, section, report)
        receivers.append(receiver)
    return tuple(receivers)


def _program(
    section: Section[NotifyKeys], folder: Path, links: Mapping[str, str], search_path: str, report: Report
) -> tuple[str, ...]:
    """Return the command; report a missing program."""
    if not section.keys.program:
        return ()
    name, *arguments = shlex.split(section.keys.program)
    try:
        name = find_executable(name, folders=[folder], links=links, search_path=search_path)
    except ExecutableNotUsableError as error:
        report.lack(section.place_of("program"), str(error))
    return name, *arguments


def _agents(section: Section[NotifyKeys], subjects: Sequence[str], report: Report) -> tuple[str, ...]:
    known = {name.lower(): name for name in subjects}
    for at, name in enumerate(section.keys.agents):
        if name.lower() not in known:
            place = section.entries["agents"].item(at)
            report.fault(place, f"there is no agent or actor {name} ({name_hint(name, subjects)})")
    return tuple(known.get(name.lower(), name) for name in section.keys.agents)


def _webhook(section: Section[NotifyKeys], report: Report) -> WebhookSpec | None:
    entry = section.entries.get("webhook")
    if entry is None or "webhook" in section.broken:
        return None
    inner = read_section(entry.node, WebhookKeys, report=report, place=entry.value)
    if "url" not in inner.entries.keys() | inner.broken:
        report.fault(inner.place.named(inner.path_of("url")), "missing; write the address that gets the messages")
    body = inner.entries.get("body")
    data: Any = None if body is None else plain_data(body.node, body.value.path, report)
    keys = inner.keys
    for key, value in (("url", keys.url), ("headers", keys.headers), ("body", data)):
        for text in texts_in(value):
            if problem := _problem_in(text):
                report.fault(inner.place_of(key), problem)
            elif masked(bare := without_placeholders(text)) != bare or _TOKEN.search(bare):
                report.warn(
                    inner.place_of(key), "has a secret; write it into secretsFile, and {secret:NAME} in its place"
                )
    return WebhookSpec(url=keys.url or "", headers=tuple(keys.headers.items()), body=data)


def _problem_in(text: str) -> str:
    """Return the fault of a text that has a misspelt placeholder; empty: it has none."""
    for name in _IN_BRACES.findall(text):
        close = get_close_matches(name.capitalize()[:100], NAMES, n=1, cutoff=0.75)
        if name not in NAMES and close:
            return f"unknown placeholder {{{name}}} (did you mean {{{close[0]}}}?)"
    return ""


def _mail(section: Section[NotifyKeys], report: Report) -> MailSpec | None:
    entry = section.entries.get("mail")
    if entry is None or "mail" in section.broken:
        return None
    inner = read_section(entry.node, MailKeys, report=report, place=entry.value)
    for key, what in (("host", "the SMTP server"), ("from", "the sender's address"), ("to", "the addresses")):
        if key not in inner.entries.keys() | inner.broken:
            report.fault(inner.place.named(inner.path_of(key)), f"missing; write {what}")
    keys = inner.keys
    if bool(keys.user) != bool(keys.password) and not inner.broken & {"user", "password"}:
        report.fault(inner.place_of("user" if keys.user else "password"), "authentication needs both user and password")
    return MailSpec(
        host=keys.host or "",
        port=keys.port,
        sender=keys.sender or "",
        to=keys.to,
        user=keys.user,
        password=keys.password,
    )


def _check_secrets(receiver: ReceiverSpec, section: Section[NotifyKeys], report: Report) -> None:
    """Report a file of secrets that others can read, and secrets that it lacks."""
    webhook, mail = receiver.webhook, receiver.mail
    parts = () if webhook is None else (webhook.url, dict(webhook.headers), webhook.body)
    needed = secrets_named((*parts, "" if mail is None else mail.password))
    if (path := receiver.secrets_file) is None:
        if needed:
            place = section.place.named(section.path_of("secretsFile"))
            report.fault(place, f"missing; name the file with the secret {needed[0]}")
        return
    place = section.place_of("secretsFile")
    name = needed[0] if needed else "NAME"
    to_make = f'make it with: (umask 077; echo "{name} SECRET" > {shlex.quote(path)})'
    file = read_private_file(path, PRIVATE, Need.MAY_BE_MISSING, to_make=to_make, place=place, report=report)
    if file is None:
        return
    try:
        known = secrets_in(file.content)
    except ValueError as error:
        report.fault(place, f"{path}: {error}")
        return
    for name in needed:
        if name not in known:
            report.fault(place, f"{path} has no secret {name}; add a line: {name} SECRET")
