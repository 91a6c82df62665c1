"""Reads `notify` of `clusterConfig`: which receivers are notified of incidents, and how."""

from __future__ import annotations

import re
import shlex
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final

from quaestor_actors.config.checks.private_file import FileNeed, read_private_file
from quaestor_actors.config.checks.process import ProgramCannotStartError, find_executable
from quaestor_actors.config.context import LoadContext
from quaestor_actors.config.keys.entries import read_json_value
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.messages import suggest_name
from quaestor_actors.core.alerts.placeholders import (
    PLACEHOLDER_NAMES,
    iter_texts,
    list_secret_names,
    parse_secrets,
    strip_placeholders,
)
from quaestor_actors.core.keys.notify import MailKeys, NotifyKeys, WebhookKeys
from quaestor_actors.core.secrets.configuration_masking import mask_secrets
from quaestor_actors.core.spec import IncidentKind, MailSpec, ReceiverSpec, WebhookSpec
from quaestor_actors.util.paths import make_absolute
from quaestor_actors.util.secret_file import PRIVATE_FILE_RULES

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quaestor_actors.config.keys.sections import ConfigSection
    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.keys.cluster import ClusterKeys

_WAYS: Final = ("program", "webhook", "mail")
_TOKEN_IN_URL: Final = re.compile(r"/(?=[\w-]*\d)(?=[\w-]*[A-Za-z])[\w-]{20,}", re.ASCII)
_PLACEHOLDER: Final = re.compile(r"(?<![{$])\{([A-Za-z]+)\}", re.ASCII)


def read_receivers(
    cluster: ConfigSection[ClusterKeys], subjects: Sequence[str], context: LoadContext
) -> tuple[ReceiverSpec, ...]:
    """`subjects` are the names of all agents and actors."""
    report, receivers = context.report, []
    for name, _, section in cluster.read_named("notify", NotifyKeys, report):
        ways = [way for way in _WAYS if way in section.entries]
        if len(ways) != 1 and not section.invalid_keys & set(_WAYS):
            found = f"found {' and '.join(ways)}; give each a receiver of its own" if ways else "found none"
            report.add_error(section.place, f"expected one of program, webhook and mail, {found}")
        keys = section.keys
        receiver = build_spec(
            ReceiverSpec,
            keys,
            name=name,
            program=_read_program(section, context),
            webhook=_read_webhook(section, report),
            mail=_read_mail(section, report),
            secrets_file=None if keys.secrets_file is None else make_absolute(context.directory / keys.secrets_file),
            incidents=keys.incidents or tuple(IncidentKind),
            agents=_read_agents(section, subjects, report),
        )
        _check_secrets(receiver, section, report)
        if "api" not in cluster.entries and any("{Link}" in text for text in _list_texts(receiver.webhook)):
            report.warn(section.locate_key("webhook"), "{Link} is empty without `api`; add `api: {port: 5180}`")
        receivers.append(receiver)
    return tuple(receivers)


def _list_texts(webhook: WebhookSpec | None) -> list[str]:
    return [] if webhook is None else list(iter_texts((webhook.url, dict(webhook.headers), webhook.body)))


def _read_program(section: ConfigSection[NotifyKeys], context: LoadContext) -> tuple[str, ...]:
    if not section.keys.program:
        return ()
    name, *arguments = shlex.split(section.keys.program)
    try:
        name = find_executable(
            name, directories=[context.directory], links=context.links, search_path=context.search_path
        )
    except ProgramCannotStartError as error:
        context.report.add_lack(section.locate_key("program"), str(error))
    return name, *arguments


def _read_agents(section: ConfigSection[NotifyKeys], subjects: Sequence[str], report: ConfigReport) -> tuple[str, ...]:
    known = {name.lower(): name for name in subjects}
    for at, name in enumerate(section.keys.agents):
        if name.lower() not in known:
            place = section.entries["agents"].locate_item(at)
            message = f"there is no agent or actor {name} ({suggest_name(name, subjects)})"
            report.add_error(place, message, may_be_temporary=report.may_lack_agents)
    return tuple(known.get(name.lower(), name) for name in section.keys.agents)


def _read_webhook(section: ConfigSection[NotifyKeys], report: ConfigReport) -> WebhookSpec | None:
    if (inner := section.read_inner("webhook", WebhookKeys, report)) is None:
        return None
    inner.require("url", "write the address that gets the messages", report)
    body = inner.entries.get("body")
    data = None if body is None else read_json_value(body.value_node, body.value_place.key_path, report)
    keys = inner.keys
    for key, value in (("url", keys.url), ("headers", keys.headers), ("body", data)):
        for text in iter_texts(value):
            if problem := _explain_typo(text):
                report.add_error(inner.locate_key(key), problem)
            elif mask_secrets(bare := strip_placeholders(text)) != bare or _TOKEN_IN_URL.search(bare):
                report.warn(
                    inner.locate_key(key), "has a secret; write it into secretsFile, and {secret:NAME} in its place"
                )
    return build_spec(WebhookSpec, keys, url=keys.url or "", body=data)


def _explain_typo(text: str) -> str:
    for name in _PLACEHOLDER.findall(text):
        close = get_close_matches(name.capitalize()[:100], PLACEHOLDER_NAMES, n=1, cutoff=0.75)
        if name not in PLACEHOLDER_NAMES and close:
            return f"unknown placeholder {{{name}}} (did you mean {{{close[0]}}}?)"
    return ""


def _read_mail(section: ConfigSection[NotifyKeys], report: ConfigReport) -> MailSpec | None:
    if (inner := section.read_inner("mail", MailKeys, report)) is None:
        return None
    for key, what in (("host", "the SMTP server"), ("from", "the sender's address"), ("to", "the addresses")):
        inner.require(key, f"write {what}", report)
    keys = inner.keys
    if bool(keys.user) != bool(keys.password) and not inner.invalid_keys & {"user", "password"}:
        report.add_error(
            inner.locate_key("user" if keys.user else "password"), "authentication needs both user and password"
        )
    if keys.user and not keys.use_tls:
        report.warn(inner.locate_key("useTLS"), "the password is sent in plain text; use TLS, or a relay without login")
    return build_spec(MailSpec, keys, host=keys.host or "", sender=keys.sender or "", to=keys.to)


def _check_secrets(receiver: ReceiverSpec, section: ConfigSection[NotifyKeys], report: ConfigReport) -> None:
    password = "" if receiver.mail is None else receiver.mail.password
    needed = list_secret_names((*_list_texts(receiver.webhook), password))
    if (path := receiver.secrets_file) is None:
        if needed:
            place = section.locate_missing("secretsFile")
            report.add_error(place, f"missing; name the file with the secret {needed[0]}")
        return
    place = section.locate_key("secretsFile")
    name = needed[0] if needed else "NAME"
    to_make = f'make it with: (umask 077; echo "{name} SECRET" > {shlex.quote(path)})'
    file = read_private_file(
        path, PRIVATE_FILE_RULES, FileNeed.MAY_BE_MISSING, hint=to_make, place=place, report=report
    )
    if file is None:
        return
    try:
        known = parse_secrets(file.content)
    except ValueError as error:
        report.add_error(place, f"{path}: {error}")
        return
    for name in needed:
        if name not in known:
            report.add_error(place, f"{path} has no secret {name}; add a line: {name} SECRET")
