"""Sends an alert by mail."""

from __future__ import annotations

import ipaddress
import smtplib
import ssl
from collections.abc import Mapping
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid
from hashlib import sha256

from quaestor_actors.adapters.alerts.outcome import AlertNotSentError
from quaestor_actors.core.alerts.message import AlertMessage
from quaestor_actors.core.alerts.placeholders import fill_placeholders
from quaestor_actors.core.spec import MailSpec

SMTP_TIMEOUT_S = 15.0
SMTP_IMPLICIT_TLS_PORT = 465
"""The SMTP port on which TLS begins with the connection, without STARTTLS (RFC 8314)."""


def send_mail(mail: MailSpec, message: AlertMessage, secrets: Mapping[str, str]) -> str:
    """Send an alert as a plain-text mail, and return a description of any recipients that were refused.

    Raises:
        AlertNotSentError: the server does not answer, or refuses it for everybody.
    """
    try:
        with _connect(mail) as server:
            if mail.user is not None:
                server.login(mail.user, fill_placeholders(mail.password, {}, secrets))
            return _describe_refused_recipients(server.send_message(compose_mail(mail, message)))
    except UnicodeEncodeError:
        # Its text would quote a character of the password, and that character's position.
        raise AlertNotSentError(
            "the user, the password or the host has a letter beyond ASCII, which cannot be sent"
        ) from None
    except smtplib.SMTPRecipientsRefused as error:
        raise AlertNotSentError(_describe_refused_recipients(error.recipients)) from error
    except smtplib.SMTPResponseException as error:
        raise AlertNotSentError(f"SMTP {error.smtp_code}: {_decode_reply(error.smtp_error)}") from error
    except (OSError, smtplib.SMTPException) as error:
        raise AlertNotSentError(f"{mail.host}: {error or type(error).__name__}") from error


def compose_mail(mail: MailSpec, message: AlertMessage) -> EmailMessage:
    """Build the mail for an alert, with headers that put all mails about one incident into one thread."""
    # Not every server takes 8 bits.
    found = EmailMessage(policy=SMTP.clone(cte_type="7bit"))
    domain = mail.sender.rpartition("@")[2]
    thread = sha256(f"{message.id} {message.since}".encode()).hexdigest()[:32]
    found["Subject"] = " ".join(message.summary.split())
    found["From"], found["To"] = mail.sender, ", ".join(mail.to)
    found["Date"], found["Message-ID"] = formatdate(), make_msgid(domain=domain)
    found["References"] = f"<{thread}@{domain}>"
    # This suppresses automatic replies (RFC 3834).
    found["Auto-Submitted"] = "auto-generated"
    found.set_content(message.text)
    return found


def _connect(mail: MailSpec) -> smtplib.SMTP:
    """Connect to the SMTP server with TLS, which only a server on this machine may go without."""
    host, port, context = mail.host, mail.port, ssl.create_default_context()
    if port == SMTP_IMPLICIT_TLS_PORT:
        return smtplib.SMTP_SSL(host, port, timeout=SMTP_TIMEOUT_S, context=context)
    server = smtplib.SMTP(host, port, timeout=SMTP_TIMEOUT_S)
    try:
        if not _is_local_server(server):
            server.starttls(context=context)
    except BaseException:
        server.close()
        raise
    return server


def _is_local_server(server: smtplib.SMTP) -> bool:
    return server.sock is not None and ipaddress.ip_address(server.sock.getpeername()[0]).is_loopback


def _describe_refused_recipients(recipients: Mapping[str, tuple[int, bytes]]) -> str:
    return "; ".join(f"{address}: SMTP {code}: {_decode_reply(why)}" for address, (code, why) in recipients.items())


def _decode_reply(answer: bytes | str) -> str:
    return answer.decode(errors="replace") if isinstance(answer, bytes) else answer
