"""Builds the advice that users get on installing or upgrading etcd.

It never recommends this package's pip extra `[etcd]`, because that etcd is old, and for x86-64 only.
"""

from __future__ import annotations

from typing import Final

ETCD_RELEASES_URL: Final = "https://github.com/etcd-io/etcd/releases"
_ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
"""The names of CPU architectures in etcd's releases, where they differ from the kernel's."""


def format_download_advice(machine: str) -> str:
    """`machine` is the CPU's architecture, as `uname -m` names it."""
    return f"put the linux-{_ARCHITECTURES.get(machine, machine)} build from {ETCD_RELEASES_URL} in PATH"


def format_installation_advice(machine: str) -> str:
    return f"install your distribution's (Debian: etcd-server) or conda-forge's, or {format_download_advice(machine)}"
