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
        "the URL to which the webhook sends its requests. It may contain `{secret:NAME}`",
        default_text="required",
        fills={WebhookSpec: "url"},
        display=ValueDisplayStyle.SECRET,
    )
    headers: ConfigKey[Mapping[HeaderName, HeaderValue]] = ConfigKey(
        {},
        'further HTTP headers of the requests, such as `{Authorization: "Bearer {secret:token}"}`',
        fills={WebhookSpec: "headers"},
        display=ValueDisplayStyle.SECRET_BY_NAME,
    )
    body: ConfigKey[object] = ConfigKey(
        None,
        "the JSON document that the webhook sends. It may contain placeholders such as `{Summary}`",
        default_text="[the standard message](alerts.md#the-message)",
        fills={WebhookSpec: "body"},
        display=ValueDisplayStyle.SECRET,
    )


class MailKeys(SectionKeys):
    """The keys of a receiver's `mail`."""

    host: ConfigKey[HostName | None] = ConfigKey(
        None, "the host name or address of the SMTP server", default_text="required", fills={MailSpec: "host"}
    )
    port: ConfigKey[Port] = ConfigKey(
        587,
        "the port of the SMTP server. On port 465, quaestor uses TLS from the start, and on other ports STARTTLS",
        fills={MailSpec: "port"},
    )
    sender: ConfigKey[MailAddress | None] = ConfigKey(
        None, "the mail address of the sender", name="from", default_text="required", fills={MailSpec: "sender"}
    )
    to: ConfigKey[tuple[MailAddress, ...]] = ConfigKey(
        (), "the mail addresses of the recipients", default_text="required", fills={MailSpec: "to"}
    )
    user: ConfigKey[UserName | None] = ConfigKey(
        None,
        "the user name and the password for the SMTP server. Write the password as `{secret:NAME}`",
        fills={MailSpec: "user"},
    )
    password: ConfigKey[Password] = ConfigKey("", user.meaning, fills={MailSpec: "password"})
    use_tls: ConfigKey[bool] = ConfigKey(
        True,  # noqa: FBT003 - the default
        "if false, quaestor sends the mail without encryption",
        details="Use `false` for a relay that has no TLS",
        name="useTLS",
        fills={MailSpec: "use_tls"},
    )


class NotifyKeys(SectionKeys):
    """The keys of one receiver in `notify` of `clusterConfig`."""

    program: ConfigKey[CommandText] = ConfigKey(
        "",
        "a command that quaestor runs for each alert. It gets the alert as JSON on its standard input",
        details="It runs as the cluster's user",
        fills={ReceiverSpec: "program"},
        display=ValueDisplayStyle.COMMAND_LINE,
    )
    webhook: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "makes quaestor send an HTTP request for each alert",
        fills={ReceiverSpec: "webhook"},
        section=WebhookKeys,
    )
    mail: ConfigKey[Subsection | None] = ConfigKey(
        None,
        "makes quaestor send a mail for each alert",
        fills={ReceiverSpec: "mail"},
        section=MailKeys,
    )
    secrets_file: ConfigKey[FileName | None] = ConfigKey(
        None,
        "a private file with the receiver's secrets. A line `NAME SECRET` gives the value of `{secret:NAME}` in "
        "`webhook` and `mail`",
        fills={ReceiverSpec: "secrets_file"},
    )
    incidents: ConfigKey[tuple[IncidentKind, ...]] = ConfigKey(
        (),
        "the [kinds of incidents](alerts.md#incidents) about which the receiver gets alerts",
        details="They are `given_up`, `unhealthy`, `host_lost`, `etcd_away`, `etcd_space`, `deploy_failed`, "
        "`certificate` and `job_failed`",
        default_text="all kinds",
        fills={ReceiverSpec: "incidents"},
    )
    agents: ConfigKey[tuple[Name, ...]] = ConfigKey(
        (),
        "limits the receiver's alerts to the incidents of these agents and actors. The receiver then gets no alerts "
        "about hosts, disks, etcd or failed changes",
        default_text="all incidents",
        fills={ReceiverSpec: "agents"},
    )
    unhealthy_seconds: ConfigKey[Seconds] = ConfigKey(
        60.0,
        "how long a member, a host or etcd must be down before the receiver gets an alert",
        fills={ReceiverSpec: "unhealthy_s"},
    )
    repeat_seconds: ConfigKey[PositiveSeconds | None] = ConfigKey(
        None,
        "the interval at which quaestor [sends the alert again](alerts.md#repeats) while an incident is still open",
        default_text="no repeated alerts",
        fills={ReceiverSpec: "repeat_s"},
    )
