"""Advice on installing or upgrading etcd. It never names the extra `[etcd]`: that is old, and x86-64 only."""

from __future__ import annotations

from typing import Final

RELEASES: Final = "https://github.com/etcd-io/etcd/releases"
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
"""The names of CPU architectures in etcd's releases, where they differ from the kernel's."""


def advise_download(machine: str) -> str:
    """Return where etcd's makers have a build for an architecture, which is named as by `uname -m`."""
    return f"put the linux-{_ARCHITECTURES.get(machine, machine)} build from {RELEASES} in PATH"


def advise_installation(machine: str) -> str:
    """Return how to install an etcd for a CPU architecture."""
    return f"install your distribution's (Debian: etcd-server) or conda-forge's, or {advise_download(machine)}"
