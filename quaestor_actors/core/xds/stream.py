"""Tracks one xDS stream: the client's subscriptions, what it was sent, and what to send next.

`apply_request` takes a request. `plan_response` compares the client's subscriptions with what it was sent last, so
any order of requests and changes leads to the same state, and of several changes the client gets only the last.

The rules are those of https://www.envoyproxy.io/docs/envoy/latest/api-docs/xds_protocol. Each resource that a client
names exists, so no response ever says that one is missing.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import field, replace
from enum import StrEnum
from typing import Protocol
from zlib import crc32

from quaestor_actors.core.xds.clients import Rejection
from quaestor_actors.util.data_classes import dataclass

MAX_SUBSCRIBED_NAMES = 10_000
"""The limit is for each client and each kind of resource."""

WILDCARD = "*"
"""With this name, a client subscribes to all resources."""


class ResourceKind(StrEnum):
    """The kinds of xDS resources, in the order in which changes are sent.

    No resource refers to a resource that comes later.
    """

    CLUSTER = "cluster"
    ENDPOINTS = "endpoints"
    LISTENER = "listener"


_KINDS = tuple(ResourceKind)
"""A tuple is faster to iterate than the enumeration, and each change does so once per client."""

_SENT_IN_FULL = frozenset({ResourceKind.CLUSTER, ResourceKind.LISTENER})
"""A state-of-the-world response must have every resource of these kinds. The client drops those that are missing."""


class TooManyNamesError(ValueError):
    """The client names more than `MAX_SUBSCRIBED_NAMES` resources of one kind."""


class ResourceCatalog(Protocol):
    """The source of the current xDS resources and their versions for one client."""

    def list_names(self, kind: ResourceKind) -> Collection[str] | None:
        """Return the names of all resources of a kind, or None if they are not known yet."""
        ...

    def get_version(self, kind: ResourceKind, name: str) -> str | None:
        """Return the version of a resource, which changes with its content, or None if it is not known yet."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class StateOfWorldRequest:
    """An xDS state-of-the-world request, which names all resources that the client subscribes to."""

    kind: ResourceKind
    resource_names: Collection[str] = ()
    version: str = ""
    """The version that the client has accepted last, perhaps over an earlier stream."""
    nonce: str = ""
    """The nonce of the response to which the client refers."""
    error: str = ""
    """Why the client rejects that response, or empty if it does not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeltaRequest:
    """An incremental (delta) xDS request, which adds and removes subscriptions to resources."""

    kind: ResourceKind
    subscribed_names: Collection[str] = ()
    unsubscribed_names: Collection[str] = ()
    versions: Mapping[str, str] = field(default_factory=dict)
    """The versions that the client has from an earlier stream, by resource name."""
    nonce: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsResponse:
    kind: ResourceKind
    names: tuple[str, ...]
    removed_names: tuple[str, ...] = ()
    """Those that no longer exist. Only a delta response lists them."""
    version: str
    """It is the same for equal content. It is also the nonce, so equal responses can share their bytes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    names: frozenset[str] = frozenset()
    is_implicit_wildcard: bool = False
    """Whether the client subscribes to all resources because its first request named none."""
    sent_versions: Mapping[str, str] = field(default_factory=dict)
    """By the name of the resource."""
    last_response: XdsResponse | None = None
    is_answered: bool = True
    """Whether the client has accepted or rejected the last response."""
    rejections: tuple[Rejection, ...] = ()

    @property
    def is_wildcard(self) -> bool:
        """Whether the client subscribes to all resources, including future ones."""
        return self.is_implicit_wildcard or WILDCARD in self.names


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsStreamState:
    is_delta: bool
    subscriptions: Mapping[ResourceKind, Subscription] = field(default_factory=dict)

    @property
    def rejections(self) -> tuple[Rejection, ...]:
        return tuple(rejection for each in self.subscriptions.values() for rejection in each.rejections)


def apply_request(
    stream: XdsStreamState, request: StateOfWorldRequest | DeltaRequest
) -> tuple[XdsStreamState, tuple[Rejection, ...]]:
    """Return the new state and the resources that the request rejects, or raise `TooManyNamesError`."""
    before = stream.subscriptions.get(request.kind)
    after = _subscribe(before, request) if isinstance(request, StateOfWorldRequest) else _apply_delta(before, request)
    if len(after.names) > MAX_SUBSCRIBED_NAMES:
        raise TooManyNamesError(f"at most {MAX_SUBSCRIBED_NAMES:,} resources of one kind can be followed on one stream")
    rejected: tuple[Rejection, ...] = ()
    if after.last_response is not None and request.nonce == after.last_response.version:
        named = after.last_response.names
        if request.error:
            rejected = _parse_rejections(after.last_response, request.error)
            # Without a name, the rejection is about any of the resources.
            named = tuple(rejection.resource for rejection in rejected)
        kept = tuple(each for each in after.rejections if each.resource and each.resource not in named)
        after = _copy(
            after, sent=after.sent_versions, last=after.last_response, is_answered=True, rejections=(*kept, *rejected)
        )
    subscriptions = {**stream.subscriptions, request.kind: after}
    return XdsStreamState(is_delta=stream.is_delta, subscriptions=subscriptions), rejected


def is_from_new_client(first_request: StateOfWorldRequest | DeltaRequest) -> bool:
    """Return whether the first request of a stream shows that the client has no resources from an earlier one."""
    return not (first_request.versions if isinstance(first_request, DeltaRequest) else first_request.version)


def asks_for_resources(before: XdsStreamState, after: XdsStreamState, kind: ResourceKind) -> bool:
    """Return whether a request asks for anything, besides accepting or rejecting a response."""
    old, new = before.subscriptions.get(kind), after.subscriptions[kind]
    return old is None or old.names is not new.names or old.sent_versions is not new.sent_versions


def _subscribe(before: Subscription | None, request: StateOfWorldRequest) -> Subscription:
    names = frozenset(request.resource_names)
    if before is None:
        return Subscription(names=names, is_implicit_wildcard=not names and request.kind in _SENT_IN_FULL)
    if names == before.names:
        return before
    after = replace(before, names=names, is_implicit_wildcard=False)
    return _forget_unsubscribed(_mark_unsent(after, before.names - names))


def _apply_delta(before: Subscription | None, request: DeltaRequest) -> Subscription:
    subscribed, unsubscribed = frozenset(request.subscribed_names), frozenset(request.unsubscribed_names)
    if before is None:
        is_implicit = not subscribed and request.kind in _SENT_IN_FULL
        return Subscription(names=subscribed, is_implicit_wildcard=is_implicit, sent_versions=dict(request.versions))
    if not subscribed and not unsubscribed:
        return before
    after = replace(
        before,
        names=(before.names | subscribed) - unsubscribed,
        is_implicit_wildcard=before.is_implicit_wildcard and WILDCARD not in unsubscribed,
    )
    # A client that subscribes again has forgotten the resource.
    return _forget_unsubscribed(_mark_unsent(after, subscribed | unsubscribed))


def _copy(
    subscription: Subscription,
    *,
    sent: Mapping[str, str],
    last: XdsResponse | None,
    is_answered: bool,
    rejections: tuple[Rejection, ...] | None = None,
) -> Subscription:
    """`replace` would take three times as long, and this runs for each client at each change."""
    return Subscription(
        names=subscription.names,
        is_implicit_wildcard=subscription.is_implicit_wildcard,
        sent_versions=sent,
        last_response=last,
        is_answered=is_answered,
        rejections=subscription.rejections if rejections is None else rejections,
    )


def _mark_unsent(subscription: Subscription, names: frozenset[str]) -> Subscription:
    if subscription.sent_versions.keys().isdisjoint(names):
        return subscription
    return replace(
        subscription,
        sent_versions={name: version for name, version in subscription.sent_versions.items() if name not in names},
    )


def _forget_unsubscribed(subscription: Subscription) -> Subscription:
    """The client has dropped those resources."""
    if subscription.is_wildcard:
        return subscription
    return _mark_unsent(subscription, frozenset(subscription.sent_versions.keys() - subscription.names))


def _parse_rejections(response: XdsResponse, error: str) -> tuple[Rejection, ...]:
    """Clients name the rejected resources only in the text of their error."""
    named = response.names if len(response.names) == 1 else tuple(name for name in response.names if name in error)
    return tuple(Rejection(kind=response.kind.value, resource=name, reason=error) for name in named or ("",))


def plan_response(stream: XdsStreamState, catalog: ResourceCatalog) -> tuple[XdsStreamState, XdsResponse] | None:
    """Return the stream's new state and the next response to send, or None if the client is up to date."""
    for kind in _KINDS:
        subscription = stream.subscriptions.get(kind)
        if subscription is None:
            continue
        names = _list_subscribed(kind, subscription, catalog)
        wanted = {name: version for name in names or () if (version := catalog.get_version(kind, name)) is not None}
        if names is None or (kind in _SENT_IN_FULL and len(wanted) < len(names)):
            # The client keeps what it has, until everything is known.
            continue
        if wanted == subscription.sent_versions and subscription.last_response is not None:
            continue
        response = _build_response(
            kind, subscription, wanted, gone=subscription.sent_versions.keys() - names, is_delta=stream.is_delta
        )
        if response is None:
            continue
        changed = frozenset(name for name in response.names if subscription.sent_versions.get(name) != wanted[name])
        sent = {
            name: version for name, version in subscription.sent_versions.items() if name not in response.removed_names
        } | wanted
        subscriptions = {
            **stream.subscriptions,
            kind: _copy(subscription, sent=sent, last=response, is_answered=False),
        }
        if kind is ResourceKind.CLUSTER and ResourceKind.ENDPOINTS in subscriptions:
            # Envoy uses a changed cluster only after it has got the endpoints once more, and does not ask for them:
            # https://github.com/envoyproxy/envoy/issues/13009
            subscriptions[ResourceKind.ENDPOINTS] = _mark_unsent(subscriptions[ResourceKind.ENDPOINTS], changed)
        return XdsStreamState(is_delta=stream.is_delta, subscriptions=subscriptions), response
    return None


def _list_subscribed(kind: ResourceKind, subscription: Subscription, catalog: ResourceCatalog) -> frozenset[str] | None:
    """Return None if the names are not known yet."""
    if not subscription.is_wildcard:
        return subscription.names
    known = catalog.list_names(kind)
    return None if known is None else subscription.names.union(known) - {WILDCARD}


def _build_response(
    kind: ResourceKind, subscription: Subscription, wanted: Mapping[str, str], *, gone: Collection[str], is_delta: bool
) -> XdsResponse | None:
    """Return the response that brings a client up to date, or None if the client has everything."""
    changed = sorted(name for name, version in wanted.items() if subscription.sent_versions.get(name) != version)
    removed = sorted(gone)
    # A client that follows everything waits for an answer even if there is nothing.
    if not changed and not removed and (subscription.last_response is not None or not subscription.is_wildcard):
        return None
    if kind in _SENT_IN_FULL and not is_delta:
        # The client drops what is missing here.
        changed = sorted(wanted)
    version = wanted[changed[0]] if len(changed) == 1 and not removed else _compute_version(wanted, changed, removed)
    return XdsResponse(kind=kind, names=tuple(changed), removed_names=tuple(removed), version=version)


def _compute_version(wanted: Mapping[str, str], changed: Collection[str], removed: Collection[str]) -> str:
    text = "\n".join((*(f"{name} {wanted[name]}" for name in changed), "", *removed))
    return f"{len(changed)}-{crc32(text.encode()):08x}"
