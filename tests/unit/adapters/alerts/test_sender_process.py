"""Messages arrive at real programs and servers, and secrets stay where they are."""

from __future__ import annotations

import base64
import json
import os
import select
import ssl
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.alert_receivers import PASSWORD, USER, mailbox, webhook
from support.certificates import Authority
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S

from quaestor_actors.adapters.alerts import mail, sender_process
from quaestor_actors.adapters.alerts.sender_process import DeliveryAttempt
from quaestor_actors.core.alerts.delivery import DeliveryOutcome, NotSentError, Refusal
from quaestor_actors.core.alerts.message import AlertMessage, build_test_message, to_receiver_json
from quaestor_actors.core.spec import MailSpec, ReceiverSpec, WebhookSpec

LINK = "https://ops.example.org/#view=tree"
MESSAGE = build_test_message(cluster="shop", host="a1", link=LINK, at=0.0)
PASSWORD_PLACE = "{secret:smtp}"  # noqa: S105 - it only names the password


def send(receiver: ReceiverSpec, message: AlertMessage = MESSAGE) -> DeliveryOutcome:
    """Send a message as the notifier does, but in this process, which saves the time to start one."""
    return sender_process._deliver(receiver, message)


def secrets(tmp_path: Path, **named: str) -> str:
    """Return a file with secrets."""
    file = tmp_path / "secrets"
    file.touch(mode=0o600)
    file.write_text("".join(f"{name} {secret}\n" for name, secret in named.items()))
    return str(file)


# Programs


def test__program__gets_the_message_as_json_and_in_variables(tmp_path: Path) -> None:
    script = f"cat > {tmp_path}/document; echo $QUAESTOR_ALERT_LINK $QUAESTOR_ALERT_SUMMARY > {tmp_path}/variables"
    begun = DeliveryAttempt(ReceiverSpec(name="r", program=("/bin/sh", "-c", script)), MESSAGE)
    assert select.select([begun.pidfd], [], [], PATIENCE_S)[0]
    assert begun.finish() == DeliveryOutcome()
    assert json.loads((tmp_path / "document").read_text()) == to_receiver_json(MESSAGE)
    assert (tmp_path / "variables").read_text() == f"{LINK} shop: this is a test\n"


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        (("/bin/sh", "-c", "echo no modem >&2; exit 3"), "/bin/sh exited with code 3: no modem"),
        (("/bin/sh", "-c", "kill -9 $$"), "/bin/sh killed by signal 9"),
        (("/missing/page",), "/missing/page: No such file or directory"),
    ],
)
def test__program_that_fails__says_why(command: tuple[str, ...], problem: str) -> None:
    refusal = Refusal.MAYBE if command[0] == "/bin/sh" else Refusal.NO
    assert send(ReceiverSpec(name="r", program=command)) == DeliveryOutcome(problem=problem, refusal=refusal)


def test__program_that_hangs__is_killed_with_all_that_it_has_started(tmp_path: Path) -> None:
    fifo = tmp_path / "fifo"
    script = f"mkfifo {fifo}; sleep 1000 > {fifo} & cat > /dev/null; wait"
    begun = DeliveryAttempt(ReceiverSpec(name="r", program=("/bin/sh", "-c", script)), MESSAGE)
    while not fifo.exists():
        assert not select.select([begun.pidfd], [], [], 0.01)[0]
    with fifo.open("rb") as end_of_sleep:
        assert begun.finish() == DeliveryOutcome(
            problem=f"not done within {sender_process.DELIVERY_ATTEMPT_TIMEOUT_S:g} s"
        )
        assert end_of_sleep.read() == b""


# Webhooks


def test__webhook__gets_the_own_document_or_the_filled_body(tmp_path: Path) -> None:
    with webhook() as server:
        assert send(ReceiverSpec(name="r", webhook=WebhookSpec(url=server.url))) == DeliveryOutcome()
        body = {"text": '{Summary} "{Reason}"', "key": "{secret:key}", "at": [1, True, None, "{other}"]}
        spec = WebhookSpec(url="{secret:url}", headers=(("Authorization", "Bearer {secret:key}"),), body=body)
        file = secrets(tmp_path, key="k{Text}", url=server.url)
        assert send(ReceiverSpec(name="r", webhook=spec, secrets_file=file)) == DeliveryOutcome()
    own, filled = server.documents
    assert own == to_receiver_json(MESSAGE)
    text = f'{MESSAGE.summary} "{MESSAGE.reason}"'
    assert filled == {"text": text, "key": "k{Text}", "at": [1, True, None, "{other}"]}
    assert server.headers[1]["Authorization"] == "Bearer k{Text}"


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        ((400, {}, "long"), DeliveryOutcome(problem="HTTP 400 Bad Request: long", refusal=Refusal.YES)),
        ((404, {}, "no_service at /hook"), DeliveryOutcome(problem="HTTP 404 Not Found: no_service at /***")),
        (
            (302, {"Location": "http://127.0.0.1:1/"}, ""),
            DeliveryOutcome(
                problem="HTTP 302: a redirect, which is not followed; the address has moved, or needs credentials"
            ),
        ),
        (
            (429, {"Retry-After": "30"}, "slow"),
            DeliveryOutcome(problem="HTTP 429 Too Many Requests: slow", wait_s=30.0),
        ),
        (
            (503, {"Retry-After": "Fri, 31 Dec 1999 23:59:59 GMT"}, ""),
            DeliveryOutcome(problem="HTTP 503 Service Unavailable:"),
        ),
        (
            (500, {"Retry-After": "soon"}, "a\x1b[31m\nb"),
            DeliveryOutcome(problem="HTTP 500 Internal Server Error: a [31m b", refusal=Refusal.MAYBE),
        ),
    ],
)
def test__webhook_that_refuses__says_why_without_its_path(answer: Any, expected: DeliveryOutcome) -> None:
    with webhook() as server:
        server.answers.append(answer)
        assert send(ReceiverSpec(name="r", webhook=WebhookSpec(url=server.url))) == expected


def test__webhook__without_a_connection_or_a_secret__says_so(tmp_path: Path) -> None:
    spec = WebhookSpec(url=f"http://127.0.0.1:{free_port()}/")
    assert send(ReceiverSpec(name="r", webhook=spec)).problem.startswith("no connection: [Errno 111]")
    lacking = ReceiverSpec(name="r", webhook=WebhookSpec(url="{secret:url}"), secrets_file=secrets(tmp_path, other="x"))
    assert send(lacking).problem == f"{tmp_path}/secrets has no secret url"
    file = secrets(tmp_path, url="ftp://hidden")
    wrong = ReceiverSpec(name="r", webhook=WebhookSpec(url="{secret:url}"), secrets_file=file)
    assert send(wrong).problem == "the address does not begin with https:// or http://"


def test__webhook_with_user_and_password__uses_basic_authentication_and_shows_neither(tmp_path: Path) -> None:
    credentials = base64.b64encode("shop:tulip/gärden@42".encode()).decode()
    with webhook() as server:
        file = secrets(tmp_path, url=server.url.replace("://", "://shop:tulip%2Fgärden@42@"))
        receiver = ReceiverSpec(name="r", webhook=WebhookSpec(url="{secret:url}"), secrets_file=file)
        assert send(receiver) == DeliveryOutcome()
        server.answers.append((401, {}, f"{' ' * 490}{json.dumps('tulip/gärden@42')} in Basic {credentials}"))
        assert send(receiver).problem == 'HTTP 401 Unauthorized: "***" in Basic c2hvcD***'
    assert server.headers[0]["Authorization"] == f"Basic {credentials}"


@pytest.mark.parametrize(
    "rest", ["shop:tulip/x@127.0.0.1/", "shop:tulip#x@127.0.0.1/", "[tulip]/", "127.0.0.1/tu lip", "127.0.0.1/tülip"]
)
def test__webhook_with_an_invalid_address__quotes_no_part_of_it(tmp_path: Path, rest: str) -> None:
    file = secrets(tmp_path, url=f"http://{rest}")
    problem = send(ReceiverSpec(name="r", webhook=WebhookSpec(url="{secret:url}"), secrets_file=file)).problem
    assert (
        problem
        == "the address is not a valid URL; percent-encode spaces, letters beyond ASCII, and / ? # in a password"
    )


@pytest.mark.parametrize("proxy", ["http:/shop:tulip@127.0.0.1", "http://shop:tulip"])
def test__invalid_proxy__is_not_quoted(monkeypatch: pytest.MonkeyPatch, proxy: str) -> None:
    monkeypatch.setenv("http_proxy", proxy)
    monkeypatch.setenv("no_proxy", "")
    problem = send(ReceiverSpec(name="r", webhook=WebhookSpec(url=f"http://127.0.0.1:{free_port()}/"))).problem
    assert problem == "the name of a header, or the proxy in https_proxy or http_proxy, is not valid"


def test__program_that_prints_its_credentials__is_quoted_without_them(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PAGER_TOKEN", "tulip-garden")
    monkeypatch.setenv("https_proxy", "http://shop:rose-garden@127.0.0.1:1")
    command = ("/bin/sh", "-c", 'echo "$PAGER_TOKEN $https_proxy $1" >&2; exit 1', "--password", "sunshine")
    problem = send(ReceiverSpec(name="r", program=command)).problem
    assert problem == "/bin/sh exited with code 1: *** http://shop:***@127.0.0.1:1 ***"


def test__secrets_file_that_is_replaced__works_with_a_remark_unless_others_control_it(tmp_path: Path) -> None:
    with webhook() as server:
        file = Path(secrets(tmp_path, url=server.url))
        receiver = ReceiverSpec(name="r", webhook=WebhookSpec(url="{secret:url}"), secrets_file=str(file))
        flaw = f"users other than its owner can access {file}; run: chmod 600 {file}"
        file.chmod(0o644)
        assert send(receiver) == DeliveryOutcome(remark=flaw)
        file.chmod(0o666)
        assert send(receiver) == DeliveryOutcome(problem=flaw)
        file.unlink()
        os.mkfifo(file, 0o600)
        assert send(receiver) == DeliveryOutcome(problem=f"{file} is not a regular file; name the file itself")
    assert len(server.documents) == 1


def test__webhook_with_tls__needs_a_trusted_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority = Authority(tmp_path, is_strict=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("localhost"))
    with webhook(context) as server:
        receiver = ReceiverSpec(name="r", webhook=WebhookSpec(url=server.url))
        assert "CERTIFICATE_VERIFY_FAILED" in send(receiver).problem
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.root_file))
        assert send(receiver) == DeliveryOutcome()
    assert len(server.documents) == 1


# Mails


def test__mail__arrives_with_all_letters_and_no_foreign_headers(tmp_path: Path) -> None:
    message = AlertMessage(
        **{**to_values(MESSAGE), "summary": "Grüße\r\nBcc: all@example.org", "output": "日本\n.\nend"}
    )
    spec = MailSpec(
        host="127.0.0.1", port=free_port(), sender="a@b", to=("c@d", "e@f"), user=USER, password=PASSWORD_PLACE
    )
    receiver = ReceiverSpec(name="r", mail=spec, secrets_file=secrets(tmp_path, smtp=PASSWORD))
    with mailbox(spec.port, has_login=True) as server:
        assert send(receiver, message) == DeliveryOutcome()
        secrets(tmp_path, smtp="wrong")
        assert "535" in send(receiver, message).problem
    (found,) = server.mails
    assert (found["Subject"], found["Bcc"]) == ("Grüße Bcc: all@example.org", None)
    assert (found["From"], found["To"], found["Auto-Submitted"]) == ("a@b", "c@d, e@f", "auto-generated")
    assert found.get_content().replace("\r\n", "\n").strip() == message.text.replace("\r\n", "\n")


def test__mails_of_one_incident__are_one_thread_with_own_ids_and_literal_subjects() -> None:
    subjects = ["=?utf-8?q?Billing?=", "ü =?utf-8?q?a=0D=0ABcc:_x?= " * 9 + "end", "long " * 40 + "end"]
    with mailbox(free_port()) as server:
        spec = MailSpec(host="127.0.0.1", port=server.port, sender="a@b", to=("c@d",))
        for subject in subjects:
            mail.send_mail(spec, replace(MESSAGE, summary=subject), {})
    assert [each["Subject"] for each in server.mails] == subjects
    assert [len({each[name] for each in server.mails}) for name in ("Message-ID", "References")] == [3, 1]


def test__mail__has_arrived_or_is_too_long__whatever_answers_quit() -> None:
    with mailbox(free_port(), data_size_limit=1000) as server:
        server.farewell = "421 closing"
        receiver = ReceiverSpec(name="r", mail=MailSpec(host="127.0.0.1", port=server.port, sender="a@b", to=("c@d",)))
        assert send(receiver) == DeliveryOutcome()
        assert send(receiver, replace(MESSAGE, output="o" * 1000)).refusal is Refusal.YES
        server.refused["c@d"] = "552 too long for this recipient"
        assert send(receiver).refusal is Refusal.YES


def to_values(message: AlertMessage) -> dict[str, str]:
    """Return the fields of a message."""
    return {name: value for name, value in to_receiver_json(message).items() if name != "text"}


def test__mail__that_is_deferred_for_one__names_that_one_for_the_next_try() -> None:
    spec = MailSpec(host="127.0.0.1", port=free_port(), sender="a@b", to=("c@d", "e@f", "g@h"))
    with mailbox(spec.port) as server:
        server.refused |= {"e@f": "450 greylisted", "g@h": "550 no such user"}
        outcome = send(ReceiverSpec(name="r", mail=spec))
    assert (list(outcome.deferred_recipients), len(server.mails)) == (["e@f"], 1)
    assert outcome.problem.startswith("e@f: SMTP 450: greylisted")


def test__mail__that_some_may_not_get__has_arrived_with_a_remark() -> None:
    spec = MailSpec(host="127.0.0.1", port=free_port(), sender="a@b", to=("c@d", "e@f"))
    with mailbox(spec.port) as server:
        server.refused["e@f"] = "550 no such user"
        assert send(ReceiverSpec(name="r", mail=spec)) == DeliveryOutcome(remark="e@f: SMTP 550: no such user")
        server.refused["c@d"] = "451 later"
        assert send(ReceiverSpec(name="r", mail=spec)).problem.startswith("c@d: SMTP 451: later; e@f: SMTP 550")
    assert len(server.mails) == 1
    refused = send(ReceiverSpec(name="r", mail=spec)).problem
    assert refused == "127.0.0.1: [Errno 111] Connection refused"


@pytest.mark.parametrize("without", ["PLAIN", "LOGIN"])
def test__mail_password_beyond_ascii__is_sent_and_not_quoted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, without: str
) -> None:
    monkeypatch.setattr("support.alert_receivers.PASSWORD", "gärden")
    with mailbox(free_port(), has_login=True, auth_exclude_mechanism=[without]) as server:
        spec = MailSpec(
            host="127.0.0.1", port=server.port, sender="a@b.c", to=("d@e.f",), user=USER, password=PASSWORD_PLACE
        )
        receiver = ReceiverSpec(name="r", mail=spec, secrets_file=secrets(tmp_path, smtp="gärden"))
        assert send(receiver) == DeliveryOutcome()
        secrets(tmp_path, smtp="wröng")
        assert send(receiver).problem == "SMTP 535: 5.7.8 Authentication credentials invalid"
    assert len(server.mails) == 1


def test__mail_server_on_this_machine__may_demand_tls_with_any_certificate(tmp_path: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*Authority(tmp_path).issue("mail.example.org"))
    with mailbox(free_port(), context=context, require_starttls=True) as server:
        mail.send_mail(MailSpec(host="127.0.0.1", port=server.port, sender="a@b", to=("c@d",)), MESSAGE, {})
    assert LINK in server.mails[0].get_content().splitlines()


@pytest.mark.parametrize("is_tls_port", [False, True])
def test__mail_to_another_machine__needs_tls_and_a_trusted_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_tls_port: bool
) -> None:
    authority = Authority(tmp_path, is_strict=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("localhost"))
    spec = MailSpec(host="localhost", port=free_port(), sender="a@b", to=("c@d",))
    # The server is on this machine.
    monkeypatch.setattr(mail, "_is_local", lambda _server: False)
    monkeypatch.setattr(mail, "SMTP_IMPLICIT_TLS_PORT", spec.port if is_tls_port else 465)
    attempt: Callable[[], None] = lambda: mail.send_mail(spec, MESSAGE, {})  # noqa: E731
    if not is_tls_port:
        with mailbox(spec.port) as relay:
            with pytest.raises(NotSentError, match="write `useTLS: false`"):
                attempt()
            mail.send_mail(replace(spec, use_tls=False), MESSAGE, {})
        assert len(relay.mails) == 1
    with mailbox(spec.port, context=context, is_tls_port=is_tls_port) as server:
        with pytest.raises(NotSentError, match="CERTIFICATE_VERIFY_FAILED"):
            attempt()
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.root_file))
        attempt()
    assert len(server.mails) == 1
