"""A helper program that reads an etcd's disk usage and its unprotected addresses.

It is a separate program because a process that has used gRPC must not fork.

It reads a pickled `StoreSpec` with its `EtcdQuotaSettings` from its input, and writes the pickled result of
`observe_etcd`.
"""

from __future__ import annotations

import asyncio
import os
import pickle
import sys
from contextlib import aclosing

from quaestor_actors.adapters.etcd.exposure import probe_unprotected_addresses
from quaestor_actors.adapters.etcd.space import DatabaseSizeReader
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.etcd.space import DatabaseSpace
from quaestor_actors.core.spec import StoreSpec


async def observe_etcd(
    store: StoreSpec, rules: EtcdQuotaSettings | None
) -> tuple[tuple[str, ...], DatabaseSpace | None]:
    """Return the addresses at which an etcd answers without credentials, and its disk usage.

    Without `rules`, the disk usage is not read.
    """
    if rules is None:
        return await probe_unprotected_addresses(store, os.environ), None
    async with aclosing(DatabaseSizeReader([store], rules, environ=os.environ)) as reader:
        addresses, space = await asyncio.gather(probe_unprotected_addresses(store, os.environ), reader.read())
    return addresses, space


if __name__ == "__main__":
    pickle.dump(asyncio.run(observe_etcd(*pickle.load(sys.stdin.buffer))), sys.stdout.buffer)  # noqa: S301 - from its parent
