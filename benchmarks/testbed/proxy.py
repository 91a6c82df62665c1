"""A proxy that a test can cut: all data is then lost, and neither side notices."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from quaestor_actors.adapters.connections.event_loop import LoopThread


class Proxy:
    """Listens on its own port, and forwards all data."""

    def __init__(self, target: tuple[str, int], address: str) -> None:
        self.endpoint = (address, 0)
        self._target = target
        self._is_open = asyncio.Event()
        self._is_open.set()
        self._abandoned: list[asyncio.Event] = []
        self._writers: set[asyncio.StreamWriter] = set()
        self.crashes: list[BaseException] = []
        self.loop = LoopThread(name="proxy", on_crash=self.crashes.append)

    async def listen(self) -> None:
        self._server = await asyncio.start_server(self._connected, *self.endpoint)
        self.endpoint = self._server.sockets[0].getsockname()

    async def close(self) -> None:
        self._server.close()
        for writer in list(self._writers):
            writer.transport.abort()
        # They end now, because both sides have closed their connections.
        for is_open in self._abandoned:
            is_open.set()

    def cut(self) -> None:
        """Drop all data from now on."""
        self.loop.call(self._set(is_open=False)).result()

    def abandon(self) -> None:
        """Drop all further data of the present connections; new ones are forwarded."""
        self.cut()
        self._abandoned.append(self._is_open)
        self._is_open = asyncio.Event()
        self.heal()

    def heal(self) -> None:
        """Forward new data, and the data that has arrived meanwhile."""
        self.loop.call(self._set(is_open=True)).result()

    def redirect(self, target: tuple[str, int]) -> None:
        """Forward new connections elsewhere."""
        self._target = target

    async def _set(self, *, is_open: bool) -> None:
        if is_open:
            self._is_open.set()
        else:
            self._is_open.clear()

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        is_open = self._is_open
        # The proxy may end at any moment in between, and a socket that stays open fails the test with a warning.
        with ExitStack() as opened:
            opened.callback(writer.transport.abort)
            await is_open.wait()
            try:
                there, back = await asyncio.open_connection(*self._target)
            except OSError:
                return
            opened.callback(back.transport.abort)
            await asyncio.gather(self._pass_on(reader, back, is_open), self._pass_on(there, writer, is_open))

    async def _pass_on(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, is_open: asyncio.Event) -> None:
        self._writers.add(sink)
        try:
            while data := await source.read(65536):
                await is_open.wait()
                sink.write(data)
                await sink.drain()
        except ConnectionError:
            return
        finally:
            self._writers.discard(sink)
            sink.transport.abort()


@contextmanager
def run_proxy(target: tuple[str, int], address: str = "127.0.0.1") -> Iterator[Proxy]:
    """Run a proxy on an address of this machine during the block."""
    proxy = Proxy(target, address)
    proxy.loop.start()
    try:
        proxy.loop.call(proxy.listen()).result()
        try:
            yield proxy
        finally:
            # A socket that a failed test leaves open fails a later one with a warning.
            proxy.loop.call(proxy.close()).result()
        assert not proxy.crashes
    finally:
        proxy.loop.stop()
