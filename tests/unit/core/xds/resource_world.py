"""A client of xDS and the resources that it follows, for tests of the protocol without messages."""

from __future__ import annotations

from collections.abc import Collection

from quaestor_actors.core.xds.stream import (
    WILDCARD,
    DeltaRequest,
    ResourceKind,
    StateOfWorldRequest,
    XdsResponse,
    XdsStreamState,
    apply_request,
    plan_response,
)

WHOLE = (ResourceKind.CLUSTER, ResourceKind.LISTENER)


class World:
    """Resources with versions. Names that are not there have the version `none`, as services without members do."""

    def __init__(self) -> None:
        self.versions: dict[ResourceKind, dict[str, str]] = {kind: {} for kind in ResourceKind}
        self.is_known = True

    def list_names(self, kind: ResourceKind) -> Collection[str] | None:
        return self.versions[kind].keys() if self.is_known else None

    def get_version(self, kind: ResourceKind, name: str) -> str | None:
        return self.versions[kind].get(name, "none") if self.is_known or kind is ResourceKind.LISTENER else None


class Client:
    """A client that keeps what it gets, as the protocol demands."""

    def __init__(self, world: World, *, is_delta: bool) -> None:
        self.world = world
        self.is_delta = is_delta
        self.has: dict[ResourceKind, dict[str, str]] = {kind: {} for kind in ResourceKind}
        self.follows: dict[ResourceKind, set[str]] = {}
        self.follows_all: set[ResourceKind] = set()
        """The kinds of which the client named nothing at first, and so follows all."""
        self.connect()

    def connect(self) -> None:
        """Open a new stream, and ask for everything again."""
        self.stream = XdsStreamState(is_delta=self.is_delta)
        self.nonces = dict.fromkeys(ResourceKind, "")
        self.received: list[XdsResponse] = []
        # On a new stream, a request without names means all resources again.
        self.follows = {kind: names for kind, names in self.follows.items() if names or kind in self.follows_all}
        for kind, names in self.follows.items():
            if kind in self.follows_all and names:
                names.add(WILDCARD)
            self._ask(kind, subscribed=names, versions=self.has[kind])

    def follow(self, kind: ResourceKind, *names: str) -> None:
        """Follow exactly these resources; for a first request, none means all."""
        wanted, before = set(names), self.follows.get(kind, set())
        if kind not in self.follows and not names and kind in WHOLE:
            self.follows_all.add(kind)
        elif (names and not self.is_delta) or WILDCARD in before - wanted:
            self.follows_all.discard(kind)
        self.follows[kind] = wanted
        dropped = self.has[kind].keys() - wanted if WILDCARD in before - wanted else before - wanted
        for name in dropped:
            self.has[kind].pop(name, None)
        self._ask(kind, subscribed=wanted - before, unsubscribed=before - wanted)

    def _ask(
        self,
        kind: ResourceKind,
        *,
        subscribed: Collection[str] = (),
        unsubscribed: Collection[str] = (),
        versions: dict[str, str] | None = None,
        error: str = "",
    ) -> None:
        nonce = self.nonces[kind]
        request: StateOfWorldRequest | DeltaRequest = (
            DeltaRequest(
                kind=kind,
                subscribed_names=subscribed,
                unsubscribed_names=unsubscribed,
                versions=versions or {},
                nonce=nonce,
                error=error,
            )
            if self.is_delta
            else StateOfWorldRequest(kind=kind, resource_names=self.follows[kind], nonce=nonce, error=error)
        )
        self.stream, self.rejected = apply_request(self.stream, request)

    def receive(self, *, error: str = "") -> XdsResponse | None:
        """Take the next response, if there is one, and accept or reject it."""
        found = plan_response(self.stream, self.world)
        if found is None:
            return None
        self.stream, response = found
        self.received.append(response)
        kind = response.kind
        self.nonces[kind] = response.version
        if not error:
            if kind in WHOLE and not self.is_delta:
                self.has[kind] = {}
            self.has[kind] |= {name: str(self.world.get_version(kind, name)) for name in response.names}
            for name in response.removed_names if self.is_delta else ():
                self.has[kind].pop(name, None)
        self._ask(kind, error=error)
        return response

    def catch_up(self) -> list[XdsResponse]:
        """Take and accept all responses."""
        found = []
        while (response := self.receive()) is not None:
            found.append(response)
            assert len(found) < 10, "the responses never end"
        return found

    def should_have(self, kind: ResourceKind) -> dict[str, str]:
        """Return what the client has to have when it has caught up."""
        names = self.follows.get(kind)
        if names is None:
            return {}
        follows_all = WILDCARD in names or kind in self.follows_all
        wanted = names - {WILDCARD} | (set(self.world.versions[kind]) if follows_all else set())
        return {name: str(self.world.get_version(kind, name)) for name in wanted}
