"""Asks an etcd for its space and its open addresses, as a program: a process that has used gRPC must not fork.

It reads a pickled `StoreSpec` with its `SpaceRules` from its input, and writes the pickled result of `observe`.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import sys
from contextlib import aclosing

from quaestor_actors.adapters.etcd.exposure import probe_open_addresses
from quaestor_actors.adapters.etcd.space import SpaceReader
from quaestor_actors.core.etcd.space import Space, SpaceRules
from quaestor_actors.core.spec import StoreSpec


async def observe(store: StoreSpec, rules: SpaceRules | None) -> tuple[tuple[str, ...], Space | None]:
    """Return the open addresses, and the space; without rules, that is not read."""
    if rules is None:
        return await probe_open_addresses(store, os.environ), None
    async with aclosing(SpaceReader([store], rules, environ=os.environ)) as reader:
        addresses, space = await asyncio.gather(probe_open_addresses(store, os.environ), reader.read())
    return addresses, space


if __name__ == "__main__":
    pickle.dump(asyncio.run(observe(*pickle.load(sys.stdin.buffer))), sys.stdout.buffer)  # noqa: S301 - from its parent
