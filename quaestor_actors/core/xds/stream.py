"""Tracks one xDS stream: the client's subscriptions, what it was sent, and what to send next.

`apply_request` takes a request. `plan_next_response` compares the client's subscriptions with what it was sent last, so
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
"""The maximum number of resources of one kind that an xDS client may subscribe to by name."""

WILDCARD = "*"
"""The resource name with which an xDS client subscribes to all resources."""


class ResourceKind(StrEnum):
    """The kinds of xDS resources, in the order in which changes are sent.

    No resource refers to a resource that comes later.
    """

    CLUSTER = "cluster"
    ENDPOINTS = "endpoints"
    LISTENER = "listener"


_RESOURCE_KINDS = tuple(ResourceKind)
"""All resource kinds as a tuple, which is faster to iterate than the enumeration.

Each change iterates over them once per client.
"""

_RESOURCE_KINDS_ALWAYS_SENT_IN_FULL = frozenset({ResourceKind.CLUSTER, ResourceKind.LISTENER})
"""The resource kinds for which a state-of-the-world response must contain every resource.

The client drops the resources that are missing.
"""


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
    """The reason why the client rejects the response named by `nonce`, or empty if it does not."""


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
    """An xDS response, with the names and the version of the resources that are sent to a client."""

    kind: ResourceKind
    names: tuple[str, ...]
    removed_names: tuple[str, ...] = ()
    """The names of the resources that no longer exist, which only a delta response lists."""
    version: str
    """The version of the response, which is the same for equal content.

    It is also the nonce, so equal responses can share their bytes.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class Subscription:
    """An xDS client's subscription to the resources of one kind."""

    names: frozenset[str] = frozenset()
    is_implicit_wildcard: bool = False
    """Whether the client subscribes to all resources because its first request named none."""
    sent_versions: Mapping[str, str] = field(default_factory=dict)
    """The version of each resource that was last sent to the client, by resource name."""
    last_response: XdsResponse | None = None
    is_last_response_answered: bool = True
    """Whether the client has accepted or rejected the last response."""
    rejections: tuple[Rejection, ...] = ()

    @property
    def is_wildcard(self) -> bool:
        """Whether the client subscribes to all resources, including future ones."""
        return self.is_implicit_wildcard or WILDCARD in self.names


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsStreamState:
    """The state of one xDS stream, with the client's subscriptions by resource kind."""

    is_delta: bool
    subscriptions: Mapping[ResourceKind, Subscription] = field(default_factory=dict)

    @property
    def rejections(self) -> tuple[Rejection, ...]:
        """The resources that the client has rejected, and of which it has accepted no later version."""
        return tuple(rejection for each in self.subscriptions.values() for rejection in each.rejections)


def apply_request(
    stream: XdsStreamState, request: StateOfWorldRequest | DeltaRequest
) -> tuple[XdsStreamState, tuple[Rejection, ...]]:
    """Apply a client's request to the stream, and return the new state and the resources that it rejects.

    Raises:
        TooManyNamesError: The client names too many resources.
    """
    before = stream.subscriptions.get(request.kind)
    after = (
        _update_subscription(before, request)
        if isinstance(request, StateOfWorldRequest)
        else _update_delta_subscription(before, request)
    )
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
        after = _copy_subscription(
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


def _update_subscription(before: Subscription | None, request: StateOfWorldRequest) -> Subscription:
    names = frozenset(request.resource_names)
    if before is None:
        return Subscription(
            names=names, is_implicit_wildcard=not names and request.kind in _RESOURCE_KINDS_ALWAYS_SENT_IN_FULL
        )
    if names == before.names:
        return before
    after = replace(before, names=names, is_implicit_wildcard=False)
    return _forget_unsubscribed_versions(_forget_sent_versions(after, before.names - names))


def _update_delta_subscription(before: Subscription | None, request: DeltaRequest) -> Subscription:
    subscribed, unsubscribed = frozenset(request.subscribed_names), frozenset(request.unsubscribed_names)
    if before is None:
        is_implicit = not subscribed and request.kind in _RESOURCE_KINDS_ALWAYS_SENT_IN_FULL
        return Subscription(names=subscribed, is_implicit_wildcard=is_implicit, sent_versions=dict(request.versions))
    if not subscribed and not unsubscribed:
        return before
    after = replace(
        before,
        names=(before.names | subscribed) - unsubscribed,
        is_implicit_wildcard=before.is_implicit_wildcard and WILDCARD not in unsubscribed,
    )
    # A client that subscribes again has forgotten the resource.
    return _forget_unsubscribed_versions(_forget_sent_versions(after, subscribed | unsubscribed))


def _copy_subscription(
    subscription: Subscription,
    *,
    sent: Mapping[str, str],
    last: XdsResponse | None,
    is_answered: bool,
    rejections: tuple[Rejection, ...] | None = None,
) -> Subscription:
    """Return a copy of a subscription with new values for what was sent and answered.

    `replace` would take three times as long.

    This runs for each client at each change.
    """
    return Subscription(
        names=subscription.names,
        is_implicit_wildcard=subscription.is_implicit_wildcard,
        sent_versions=sent,
        last_response=last,
        is_last_response_answered=is_answered,
        rejections=subscription.rejections if rejections is None else rejections,
    )


def _forget_sent_versions(subscription: Subscription, names: frozenset[str]) -> Subscription:
    """Return the subscription with the named resources marked as not sent, so that they can be sent again."""
    if subscription.sent_versions.keys().isdisjoint(names):
        return subscription
    return replace(
        subscription,
        sent_versions={name: version for name, version in subscription.sent_versions.items() if name not in names},
    )


def _forget_unsubscribed_versions(subscription: Subscription) -> Subscription:
    """Return the subscription without the sent versions of resources that the client has unsubscribed from.

    The client has dropped these resources.
    """
    if subscription.is_wildcard:
        return subscription
    return _forget_sent_versions(subscription, frozenset(subscription.sent_versions.keys() - subscription.names))


def _parse_rejections(response: XdsResponse, error: str) -> tuple[Rejection, ...]:
    """Return a rejection for each resource that a client's error message names.

    Clients name the resources only in the text.
    """
    named = response.names if len(response.names) == 1 else tuple(name for name in response.names if name in error)
    return tuple(Rejection(kind=response.kind.value, resource=name, reason=error) for name in named or ("",))


def plan_next_response(stream: XdsStreamState, catalog: ResourceCatalog) -> tuple[XdsStreamState, XdsResponse] | None:
    """Return the stream's new state and the next response to send, or None if the client is up to date."""
    for kind in _RESOURCE_KINDS:
        subscription = stream.subscriptions.get(kind)
        if subscription is None:
            continue
        names = _list_subscribed_names(kind, subscription, catalog)
        wanted = {name: version for name in names or () if (version := catalog.get_version(kind, name)) is not None}
        if names is None or (kind in _RESOURCE_KINDS_ALWAYS_SENT_IN_FULL and len(wanted) < len(names)):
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
            kind: _copy_subscription(subscription, sent=sent, last=response, is_answered=False),
        }
        if kind is ResourceKind.CLUSTER and ResourceKind.ENDPOINTS in subscriptions:
            # Envoy uses a changed cluster only after it has got the endpoints once more, and does not ask for them:
            # https://github.com/envoyproxy/envoy/issues/13009
            subscriptions[ResourceKind.ENDPOINTS] = _forget_sent_versions(
                subscriptions[ResourceKind.ENDPOINTS], changed
            )
        return XdsStreamState(is_delta=stream.is_delta, subscriptions=subscriptions), response
    return None


def _list_subscribed_names(
    kind: ResourceKind, subscription: Subscription, catalog: ResourceCatalog
) -> frozenset[str] | None:
    """Return the names of all resources that the client subscribes to, or None if they are not known yet."""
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
    if kind in _RESOURCE_KINDS_ALWAYS_SENT_IN_FULL and not is_delta:
        # The client drops what is missing here.
        changed = sorted(wanted)
    version = (
        wanted[changed[0]] if len(changed) == 1 and not removed else _compute_response_version(wanted, changed, removed)
    )
    return XdsResponse(kind=kind, names=tuple(changed), removed_names=tuple(removed), version=version)


def _compute_response_version(wanted: Mapping[str, str], changed: Collection[str], removed: Collection[str]) -> str:
    text = "\n".join((*(f"{name} {wanted[name]}" for name in changed), "", *removed))
    return f"{len(changed)}-{crc32(text.encode()):08x}"
