"""Decides which of the services on a gateway's port gets a request: by its path, else by its model, else the rest."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from urllib.parse import unquote

from quaestor_actors.core.gateway import GatewaySpec

REST = ""
"""The prefix of all paths. The configuration writes it as `/`, or names no route at all."""


def list_routes(models: Iterable[str], prefix: str | None) -> Iterator[tuple[str, str]]:
    """Yield the key and the value of each route of a service. No two services of a port may have the same."""
    names = dict.fromkeys(models)
    yield from (("models", each) for each in names)
    if prefix is not None or not names:
        yield "pathPrefix", prefix or REST


class Routes:
    def __init__(self, specs: Iterable[GatewaySpec]) -> None:
        self.models: dict[str, GatewaySpec] = {}
        self.prefixes: dict[str, GatewaySpec] = {}
        for spec in specs:
            for key, value in list_routes(spec.models, spec.path_prefix):
                (self.models if key == "models" else self.prefixes)[value] = spec
        self.rest = self.prefixes.pop(REST, None)

    def find_by_path(self, path: str) -> GatewaySpec | None:
        """The longest prefix wins. A path with `..` has none, because a proxy in front may have judged another path."""
        fitting = [each for each in self.prefixes if path == each or path.startswith(f"{each}/")]
        if not fitting or ".." in unquote(path).split("/"):
            return None
        return self.prefixes[max(fitting, key=len)]

    def describe(self) -> str:
        known = ("models", self.models), ("paths", self.prefixes)
        return "; ".join(f"the {kind} are: {', '.join(sorted(names))}" for kind, names in known if names)


def widen_limits(specs: Sequence[GatewaySpec]) -> GatewaySpec:
    """Return settings with the limits for a body whose service is not known yet."""
    sizes = [each.max_body_bytes or 0 for each in specs]
    max_spool_bytes = max(each.max_spool_bytes for each in specs)
    return replace(specs[0], max_body_bytes=max(sizes) if all(sizes) else None, max_spool_bytes=max_spool_bytes)


def strip_prefix(target: str, prefix: str) -> str:
    """`target` is a path with that prefix, and perhaps a query."""
    rest = target.removeprefix(prefix)
    return rest if rest.startswith("/") else f"/{rest}"
