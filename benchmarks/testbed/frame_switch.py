"""A switch between network namespaces that can delay frames, and drop them in one direction or at random.

It runs in a process of its own, so that the test does not delay frames. TAP devices exist on every machine, and the
kernel's own means (netem, iptables) do not.

Arguments: a seed, then descriptors of TAP devices. Each line of standard input is a JSON object `{"cut": [[FROM, TO],
...], "loss": PROBABILITY, "delays": [SECONDS, ...]}`, with the numbers of devices. Each device has a delay, for the
frames from it and for those to it. The switch answers with a line when the change is in effect.
"""

from __future__ import annotations

import heapq
import json
import os
import random
import selectors
import sys
import time

FRAME_BYTES = 65_536


class FrameSwitch:
    """Forwards frames to the device that last sent from their destination address, or else to all others."""

    def __init__(self, descriptors: list[int], seed: int) -> None:
        self._descriptors = descriptors
        self._random = random.Random(seed)
        self._ports: dict[bytes, int] = {}
        self._cut: set[tuple[int, int]] = set()
        self._loss = 0.0
        self._delays_s = [0.0] * len(descriptors)
        self._held: list[tuple[float, int, bytes]] = []
        """A heap of frames, each after the time when it is due and its target."""

    def obey(self, line: str) -> None:
        told = json.loads(line)
        self._cut = {(source, target) for source, target in told["cut"]}
        self._loss = told["loss"]
        self._delays_s = told["delays"]

    def pass_on(self, source: int) -> None:
        """Forward one frame, hold it, or drop it."""
        frame = os.read(self._descriptors[source], FRAME_BYTES)
        self._ports[frame[6:12]] = source
        known = self._ports.get(frame[:6])
        for target in range(len(self._descriptors)) if known is None else (known,):
            if target == source or (source, target) in self._cut or self._random.random() < self._loss:
                continue
            if delay_s := self._delays_s[source] + self._delays_s[target]:
                heapq.heappush(self._held, (time.monotonic() + delay_s, target, frame))
            else:
                os.write(self._descriptors[target], frame)

    def release_due_frames(self) -> float | None:
        """Return the seconds until the next frame is due, or None if none is held."""
        while self._held:
            if (left_s := self._held[0][0] - time.monotonic()) > 0:
                return left_s
            _, target, frame = heapq.heappop(self._held)
            os.write(self._descriptors[target], frame)
        return None


def main() -> None:
    descriptors = [int(each) for each in sys.argv[2:]]
    switch = FrameSwitch(descriptors, int(sys.argv[1]))
    with selectors.DefaultSelector() as selector:
        for port, descriptor in enumerate(descriptors):
            selector.register(descriptor, selectors.EVENT_READ, port)
        selector.register(sys.stdin, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select(switch.release_due_frames()):
                if key.data is not None:
                    switch.pass_on(key.data)
                    continue
                line = sys.stdin.readline()
                if not line:
                    return
                switch.obey(line)
                sys.stdout.write("done\n")
                sys.stdout.flush()


if __name__ == "__main__":
    main()
