"""Builds the advice that users get on installing or upgrading etcd.

It never recommends this package's pip extra `[etcd]`, because that etcd is old, and for x86-64 only.
"""

from __future__ import annotations

from typing import Final

ETCD_RELEASES_URL: Final = "https://github.com/etcd-io/etcd/releases"
_ETCD_ARCHITECTURE_NAMES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
"""The names of CPU architectures in etcd's releases, where they differ from the kernel's."""


def format_download_advice(machine: str) -> str:
    """Return advice on downloading etcd's official build for a CPU architecture.

    The architecture is named as by `uname -m`.
    """
    return f"put the linux-{_ETCD_ARCHITECTURE_NAMES.get(machine, machine)} build from {ETCD_RELEASES_URL} in PATH"


def format_installation_advice(machine: str) -> str:
    """Return how to install an etcd for a CPU architecture."""
    return f"install your distribution's (Debian: etcd-server) or conda-forge's, or {format_download_advice(machine)}"
