"""Decides whether a submission repeats the one that has its `Idempotency-Key`: both must have the same *proof*."""

from __future__ import annotations

import re
from hashlib import sha256
from operator import itemgetter

from quaestor_actors.adapters.connections.store_socket import Question, Verb
from quaestor_actors.core.location import split_address
from quaestor_actors.gateway import headers
from quaestor_actors.gateway.exchange import Exchange

_VARYING = re.compile(
    "connection|keep-alive|proxy-connection|te|transfer-encoding|content-length|expect|via|date|priority"
    "|user-agent|accept-encoding|prefer|x-forwarded-(port|proto|server)|x-stainless-.*|x-envoy-(attempt|expected)-.*"
    "|(x-)?(request|correlation)-id|(x-)?request-(timeout|start)|connect-timeout-ms|cf-ray"
    "|traceparent|tracestate|baggage|b3|x-b3-.*|sentry-trace|x-datadog-.*|x-amzn-trace-id|x-cloud-trace-context"
)
"""The headers that differ between the tries of one client."""
_OF_ADDRESS = re.compile("x-forwarded-for|forwarded|x-real-ip|(true|x)-client-ip|cf-connecting-ip")
_RANDOM_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[47][0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", re.IGNORECASE)
"""No other caller chooses the same, so its client may change its address. Without dashes, it could be a digest."""
_UNNAMED_HOST = re.compile(r"localhost|[\d.]+|\[.*\]")
_BOUNDARY = re.compile(r';\s*boundary=("[^"]*"|[^;]*)', re.IGNORECASE)
_FORWARDED_HOST = re.compile("host=[^;,]*", re.IGNORECASE)
_CREDENTIAL = re.compile("auth|cookie|key|secret|session|token|user")


def read_key(exchange: Exchange) -> str:
    """Return its digest, or ""."""
    key = exchange.headers.get(headers.IDEMPOTENCY_KEY, "")
    return key and sha256(key.encode(errors="surrogateescape")).hexdigest()


def build_claim(exchange: Exchange, key: str) -> Question:
    """Call this when the body is complete."""
    if not key:
        return Question(verb=Verb.CLAIM)
    named = (exchange.shared.spec.caller_header or "").lower()
    fields = [(name.lower(), value) for name, value in exchange.headers.items()]
    kept = [(name, _even_out(exchange, name, value)) for name, value in fields if not _VARYING.fullmatch(name)]
    kept = [each for each in (*kept, ("prefer", headers.read_preferences(exchange.request).others)) if each[1]]
    addresses = [each for each in kept if _OF_ADDRESS.fullmatch(each[0])]
    others = [each for each in kept if each not in addresses]
    if _RANDOM_UUID.search(exchange.headers[headers.IDEMPOTENCY_KEY]):
        addresses = [(name, host) for name, value in addresses for host in _FORWARDED_HOST.findall(value)]
    else:
        addresses = addresses or [("x-forwarded-for", exchange.request.remote or "")]
    compared = sorted([*others, *addresses, *(each for each in fields if each[0] == named)], key=itemgetter(0))
    first_proof = ""
    if all(name in {named, "accept", "content-type", "range"} or _CREDENTIAL.search(name) for name, _ in others):
        credentials = sorted(each for each in fields if each[0] == named or _CREDENTIAL.search(each[0]))
        first_proof = add_caller(_digest(exchange, credentials), exchange.caller)
    return Question(verb=Verb.CLAIM, key=key, proof=_digest(exchange, {"all": compared}), first_proof=first_proof)


def add_caller(proof: str, caller: str) -> str:
    """The proof of 0.6.0 lacks the address and most headers. A repeat matches it only without such headers."""
    return f"{proof} {caller.partition('~')[0]}"


def _digest(exchange: Exchange, fields: object) -> str:
    return sha256(exchange.upload.input + ascii(fields).encode()).hexdigest()


def _even_out(exchange: Exchange, name: str, value: str) -> str:
    """A repeat may have another boundary, and go to another host of the cluster. Other names may be tenants'."""
    if name == "content-type":
        return _BOUNDARY.sub("", value)
    if name not in {"host", "x-forwarded-host"}:
        return value
    spec, host = exchange.shared.spec, re.sub(r":\d+\Z", "", value.lower())
    own = {split_address(each)[0].lower() for each in (spec.balancer, *spec.other_balancers)}
    return "" if host in own or _UNNAMED_HOST.fullmatch(host) else value.lower()
