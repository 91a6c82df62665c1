"""The keys of the receivers in `notify` of `clusterConfig`."""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.core.keys.declaration import ConfigKey, SectionKeys, ValueDisplayStyle
from quaestor_actors.core.keys.value_types import (
    CommandText,
    FileName,
    HeaderName,
    HeaderValue,
    HostName,
    MailAddress,
    Name,
    Password,
    Port,
    PositiveSeconds,
    Seconds,
    Subsection,
    UserName,
    WebAddress,
)
from quaestor_actors.core.spec import (
    IncidentKind,
    MailSpec,
    ReceiverSpec,
    WebhookSpec,
)


class WebhookKeys(SectionKeys):
    """The keys of a receiver's `webhook`."""

    url: ConfigKey[WebAddress | None] = ConfigKey(
        None,
        "the URL, which may be a secret",
        default_text="required",
        fills={WebhookSpec: "url"},
        display=ValueDisplayStyle.SECRET,
    )
    headers: ConfigKey[Mapping[HeaderName, HeaderValue]] = ConfigKey(
        {},
        'further headers, such as `{Authorization: "Bearer {secret:token}"}`',
        fills={WebhookSpec: "headers"},
        display=ValueDisplayStyle.SECRET_BY_NAME,
    )
    body: ConfigKey[object] = ConfigKey(
        None,
        "the JSON document to send. It may contain placeholders such as `{Summary}`",
        default_text="[the message](alerts.md#the-message)",
        fills={WebhookSpec: "body"},
        display=ValueDisplayStyle.SECRET,
    )


class MailKeys(SectionKeys):
    """The keys of a receiver's `mail`."""

    host: ConfigKey[HostName | None] = ConfigKey(
        None, "the SMTP server", default_text="required", fills={MailSpec: "host"}
    )
    port: ConfigKey[Port] = ConfigKey(
        587, "the server's port. 465 uses TLS from the start, and others use STARTTLS", fills={MailSpec: "port"}
    )
    sender: ConfigKey[MailAddress | None] = ConfigKey(
        None, "the sender's address", name="from", default_text="required", fills={MailSpec: "sender"}
    )
    to: ConfigKey[tuple[MailAddress, ...]] = ConfigKey(
        (), "the recipients", default_text="required", fills={MailSpec: "to"}
    )
    user: ConfigKey[UserName | None] = ConfigKey(
        None, "the credentials. Write the password as `{secret:NAME}`", fills={MailSpec: "user"}
    )
    password: ConfigKey[Password] = ConfigKey("", user.meaning, fills={MailSpec: "password"})
    use_tls: ConfigKey[bool] = ConfigKey(
        True,  # noqa: FBT003 - the default
        "`false` sends in plain text",
        details="Use that for a relay that has no TLS",
        name="useTLS",
        fills={MailSpec: "use_tls"},
    )


class NotifyKeys(SectionKeys):
    """The keys of one receiver in `notify` of `clusterConfig`."""

    program: ConfigKey[CommandText] = ConfigKey(
        "",
        "a command that gets each message as JSON on its standard input",
        details="It runs as the cluster's user",
        fills={ReceiverSpec: "program"},
        display=ValueDisplayStyle.COMMAND_LINE,
    )
    webhook: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "sends an HTTP request for each message",
        fills={ReceiverSpec: "webhook"},
        section=WebhookKeys,
    )
    mail: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "sends a mail for each message",
        fills={ReceiverSpec: "mail"},
        section=MailKeys,
    )
    secrets_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a private file with a line `NAME SECRET` for each `{secret:NAME}`",
        details="Such a secret may stand in `webhook` and `mail`",
        fills={ReceiverSpec: "secrets_file"},
    )
    incidents: ConfigKey[tuple[IncidentKind, ...]] = ConfigKey(
        (),
        "the [kinds of incidents](alerts.md) to report",
        details="They are `given_up`, `unhealthy`, `host_lost`, `etcd_away`, `etcd_space`, `deploy_failed`, "
        "`certificate` and `job_failed`",
        default_text="all",
        fills={ReceiverSpec: "incidents"},
    )
    agents: ConfigKey[tuple[Name, ...]] = ConfigKey(
        (),
        "the agents and actors whose incidents are reported",
        default_text="all incidents",
        fills={ReceiverSpec: "agents"},
    )
    unhealthy_seconds: ConfigKey[Seconds] = ConfigKey(
        60.0,
        "how long a member, a host or etcd must be down before that is an incident",
        fills={ReceiverSpec: "unhealthy_s"},
    )
    repeat_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the time after which the alert about an open incident is [repeated](alerts.md#repeats)",
        default_text="no repeats",
        fills={ReceiverSpec: "repeat_s"},
    )
