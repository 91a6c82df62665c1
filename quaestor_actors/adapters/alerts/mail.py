"""Sends an alert by mail."""

from __future__ import annotations

import ipaddress
import smtplib
import ssl
from base64 import b64encode
from collections.abc import Mapping
from contextlib import closing, suppress
from email.header import Header
from email.message import EmailMessage
from email.policy import SMTP
from email.utils import formatdate, make_msgid
from hashlib import sha256

from quaestor_actors.core.alerts.delivery import NotSentError, Refusal
from quaestor_actors.core.alerts.message import AlertMessage
from quaestor_actors.core.alerts.placeholders import fill_placeholders
from quaestor_actors.core.spec import MailSpec

_TIMEOUT_S = 15.0
SMTP_IMPLICIT_TLS_PORT = 465
"""The SMTP port on which TLS begins with the connection, without STARTTLS (RFC 8314)."""
_SEND_MORE, _LOGGED_IN = 334, 235
_TRANSIENT_CODES = range(400, 500)
_REFUSAL_BY_CODE = {552: Refusal.YES, 550: Refusal.MAYBE, 554: Refusal.MAYBE}
"""552 means too much data (RFC 5321). Filters of the content answer with the other two, which have many causes."""


def send_mail(mail: MailSpec, message: AlertMessage, secrets: Mapping[str, str]) -> str:
    """Send an alert as a plain-text mail, and return a description of any recipients that were refused.

    Raises:
        NotSentError: the server does not answer, refuses it for everybody, or defers it for some.
    """
    try:
        with closing(_connect(mail)) as server:
            if mail.use_tls and not isinstance(server, smtplib.SMTP_SSL):
                _start_tls(server, mail.host)
            if mail.user is not None:
                _log_in(server, mail.user, fill_placeholders(mail.password, {}, secrets))
            refused = server.send_message(_compose(mail, message))
            # The server has taken the mail, whatever it answers now.
            with suppress(OSError):
                server.quit()
    except UnicodeEncodeError:
        # Its text would quote a character, perhaps of a secret.
        raise NotSentError("an address or the host has a letter that cannot be sent") from None
    except smtplib.SMTPRecipientsRefused as error:
        code = min(code for code, _ in error.recipients.values())
        refusal = _REFUSAL_BY_CODE.get(code, Refusal.NO)
        raise NotSentError(_describe_refused(error.recipients), refusal) from error
    except smtplib.SMTPResponseException as error:
        refusal = _REFUSAL_BY_CODE.get(error.smtp_code, Refusal.NO)
        raise NotSentError(f"SMTP {error.smtp_code}: {_decode_reply(error.smtp_error)}", refusal) from error
    except (OSError, smtplib.SMTPException) as error:
        raise NotSentError(f"{mail.host}: {error or type(error).__name__}") from error
    if deferred := [address for address, (code, _) in refused.items() if code in _TRANSIENT_CODES]:
        raise NotSentError(_describe_refused(refused), deferred=tuple(deferred))
    return _describe_refused(refused)


def _compose(mail: MailSpec, message: AlertMessage) -> EmailMessage:
    """The headers put all mails about one incident into one thread."""
    # Not every server takes 8 bits.
    found = EmailMessage(policy=SMTP.clone(cte_type="7bit"))
    domain = mail.sender.rpartition("@")[2]
    thread = sha256(f"{message.id} {message.since}".encode()).hexdigest()[:32]
    # What looks like an encoded word (RFC 2047) must be encoded itself. An assignment to the header would decode it.
    subject = " ".join(message.summary.split())
    found.set_raw("Subject", Header(subject, "utf-8" if "=?" in subject else None, header_name="Subject").encode())
    found["From"], found["To"] = mail.sender, ", ".join(mail.to)
    found["Date"], found["Message-ID"] = formatdate(), make_msgid(domain=domain)
    found["References"] = f"<{thread}@{domain}>"
    # This suppresses automatic replies (RFC 3834).
    found["Auto-Submitted"] = "auto-generated"
    found.set_content(message.text)
    return found


def _connect(mail: MailSpec) -> smtplib.SMTP:
    if mail.use_tls and mail.port == SMTP_IMPLICIT_TLS_PORT:
        return smtplib.SMTP_SSL(mail.host, mail.port, timeout=_TIMEOUT_S, context=ssl.create_default_context())
    return smtplib.SMTP(mail.host, mail.port, timeout=_TIMEOUT_S)


def _start_tls(server: smtplib.SMTP, host: str) -> None:
    """Start TLS, unless the server has none and is on this machine."""
    server.ehlo_or_helo_if_needed()
    context, is_local = ssl.create_default_context(), _is_local(server)
    if is_local:
        # Such a server may demand TLS, and seldom has a certificate for `localhost`. Nobody else is on the way.
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        server.starttls(context=context)
    except (smtplib.SMTPNotSupportedError, smtplib.SMTPResponseException) as error:
        if not is_local:
            remedy = "to send in plain text, write `useTLS: false` in `mail`"
            raise NotSentError(f"{host} does not start TLS ({error}); {remedy}") from error


def _log_in(server: smtplib.SMTP, user: str, password: str) -> None:
    """Servers expect letters beyond ASCII as UTF-8 (RFC 4616), and smtplib does not take them."""
    if user.isascii() and password.isascii():
        server.login(user, password)
        return
    server.ehlo_or_helo_if_needed()
    offered = server.esmtp_features.get("auth", "").upper().split()
    if "PLAIN" in offered:
        mechanism, answers = "PLAIN", [f"\0{user}\0{password}"]
    elif "LOGIN" in offered:
        mechanism, answers = "LOGIN", [user, password]
    else:
        raise NotSentError("the server offers neither AUTH PLAIN nor LOGIN, which letters beyond ASCII need")
    code, reply = server.docmd("AUTH", mechanism)
    for answer in answers:
        if code == _SEND_MORE:
            code, reply = server.docmd(b64encode(answer.encode()).decode())
    if code != _LOGGED_IN:
        raise smtplib.SMTPAuthenticationError(code, reply)


def _is_local(server: smtplib.SMTP) -> bool:
    return server.sock is not None and ipaddress.ip_address(server.sock.getpeername()[0]).is_loopback


def _describe_refused(recipients: Mapping[str, tuple[int, bytes]]) -> str:
    return "; ".join(f"{address}: SMTP {code}: {_decode_reply(why)}" for address, (code, why) in recipients.items())


def _decode_reply(answer: bytes | str) -> str:
    return answer.decode(errors="replace") if isinstance(answer, bytes) else answer
