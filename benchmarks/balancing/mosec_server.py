"""mosec with the work of `web_worker.py`, in its own environment. It takes its options, and the variable WORKERS."""

import os

import mosec
from web_worker import work


class _Worker(mosec.Worker):
    def forward(self, call: dict[str, float]) -> dict[str, float]:
        return work(call)


if __name__ == "__main__":
    server = mosec.Server()
    server.append_worker(_Worker, num=int(os.environ["WORKERS"]), route="/do")
    server.run()
