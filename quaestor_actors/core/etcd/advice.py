"""How to get an etcd, or a better one. The extra `[etcd]` is no advice: it has an old etcd, and only for x86-64."""

from __future__ import annotations

from typing import Final

RELEASES: Final = "https://github.com/etcd-io/etcd/releases"
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
"""The names of processors in etcd's releases, where they differ from the kernel's."""


def advise_download(machine: str) -> str:
    """Return where etcd's makers have a build for a processor, which is named as by `uname -m`."""
    return f"put the linux-{_ARCHITECTURES.get(machine, machine)} build from {RELEASES} in PATH"


def advise_installation(machine: str) -> str:
    """Return how to get an etcd for a processor."""
    return f"install your distribution's (Debian: etcd-server) or conda-forge's, or {advise_download(machine)}"
