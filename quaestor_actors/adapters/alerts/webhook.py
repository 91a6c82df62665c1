"""Sends an alert to a webhook as an HTTP request."""

from __future__ import annotations

import base64
import email.message
import json
import re
import time
import urllib.request
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from http.client import HTTPException, InvalidURL
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.parse import quote, unquote_to_bytes, urlsplit

from quaestor_actors.adapters.machine.package_version import get_package_version
from quaestor_actors.core.alerts.delivery import NotSentError, Refusal
from quaestor_actors.core.alerts.message import AlertMessage, to_receiver_json
from quaestor_actors.core.alerts.placeholders import fill_placeholders
from quaestor_actors.core.secrets.secret_values import select_credentials
from quaestor_actors.core.spec import WebhookSpec

_TIMEOUT_S = 15.0
_MAX_ERROR_BYTES = 8192
"""So much of an error's body is read. Far less is shown, but a secret must be whole to be masked."""
MAX_RETRY_AFTER_S = 3600.0
_REFUSAL_BY_STATUS = dict.fromkeys((400, 413, 414, 422, 431), Refusal.YES) | dict.fromkeys((403, 500), Refusal.MAYBE)
"""Discord and Telegram answer a long text with 400. A firewall may answer 403, and a relay 500."""

_URL = re.compile(
    r"(?P<scheme>https?://)(?:(?P<login>[^/?#]*)@)?(?P<host>[^/?#]*)(?P<route>.*)", re.IGNORECASE | re.DOTALL
)
_INVALID_URL = "the address is not a valid URL; percent-encode spaces, letters beyond ASCII, and / ? # in a password"


class _NoRedirectHandler(urllib.request.HTTPRedirectHandler):
    """With a redirect, a POST would become a GET without a body, and secrets would reach another server."""

    def redirect_request(self, *_: Any) -> None:
        """Refuse the redirect, so that the response becomes an HTTP error."""


def post_to_webhook(webhook: WebhookSpec, message: AlertMessage, secrets: Mapping[str, str]) -> None:
    """Proxies are those of the environment, and certificates are checked against the system's roots.

    Raises:
        NotSentError: no answer, or another one than 2xx.
    """
    values = message.placeholder_values
    url = fill_placeholders(webhook.url, {name: quote(value, safe="") for name, value in values.items()}, secrets)
    url, login = _split_login(url)
    body = to_receiver_json(message) if webhook.body is None else fill_placeholders(webhook.body, values, secrets)
    # HTTP has no line breaks in headers, and other letters than ASCII travel as bytes.
    headers = {
        name: " ".join(fill_placeholders(value, values, secrets).split()).encode().decode("latin-1")
        for name, value in webhook.headers
    }
    own = {"Content-Type": "application/json", "User-Agent": f"quaestor/{get_package_version()}"}
    if login:
        own["Authorization"] = f"Basic {base64.b64encode(login).decode()}"
    request = urllib.request.Request(url, json.dumps(body).encode(), {**own, **headers})  # noqa: S310 - checked above
    try:
        with urllib.request.build_opener(_NoRedirectHandler).open(request, timeout=_TIMEOUT_S):
            return
    except HTTPError as error:
        with error:
            answer = error.read(_MAX_ERROR_BYTES).decode(errors="replace")
        refusal, wait_s = _REFUSAL_BY_STATUS.get(error.code, Refusal.NO), _parse_retry_after(error.headers)
        raise NotSentError(_describe_error(error, answer), refusal, wait_s=wait_s) from error
    except URLError as error:
        raise NotSentError(f"no connection: {error.reason}") from error
    except InvalidURL, ValueError:
        # Its text would quote a part of the proxy's address, or a header.
        raise NotSentError("the name of a header, or the proxy in https_proxy or http_proxy, is not valid") from None
    except (OSError, HTTPException) as error:
        raise NotSentError(f"no answer: {error or type(error).__name__}") from error


def list_secrets(webhook: WebhookSpec, secrets: Mapping[str, str]) -> list[str]:
    """Return what must be masked in the server's answer: the address, its path, and the credentials in headers."""
    urls = [webhook.url, *secrets.values()]
    routes = [found["route"].removeprefix("/") for url in urls if (found := _URL.fullmatch(url))]
    return [webhook.url, *routes, *select_credentials(webhook.headers)]


def _split_login(url: str) -> tuple[str, bytes]:
    """Split a URL into the URL without credentials and `user:password`, which is empty if there are none.

    Raises:
        NotSentError: it is not valid. The errors of urllib would quote parts of it.
    """
    if (found := _URL.fullmatch(url.strip())) is None:
        raise NotSentError("the address does not begin with https:// or http://")
    address = found["scheme"] + found["host"] + found["route"]
    sent = address.partition("#")[0]
    try:
        parts = urlsplit(address)
        is_valid = bool((parts.hostname or "").encode("idna")) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or " " in sent or not sent.isprintable() or not (parts.path + parts.query).isascii():
        raise NotSentError(_INVALID_URL)
    if not found["login"]:
        return address, b""
    user, _, password = found["login"].partition(":")
    return address, unquote_to_bytes(f"{user}:{password}")


def _describe_error(error: HTTPError, answer: str) -> str:
    if 300 <= error.code < 400:  # noqa: PLR2004 - redirects
        return f"HTTP {error.code}: a redirect, which is not followed; the address has moved, or needs credentials"
    return f"HTTP {error.code} {error.reason}: {answer}"


def _parse_retry_after(headers: email.message.Message) -> float:
    """Return the seconds to wait. The header holds seconds or a date (RFC 9110, section 10.2.3)."""
    text = headers.get("Retry-After", "0")
    try:
        wait_s = float(text) if text.isdecimal() else parsedate_to_datetime(text).timestamp() - time.time()
    except ValueError:
        return 0.0
    return min(max(0.0, wait_s), MAX_RETRY_AFTER_S)
