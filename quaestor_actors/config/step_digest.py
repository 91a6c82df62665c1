"""Tells the runs of a floating one-off step apart, in the same way on every host."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from quaestor_actors.config.keys.models import AgentKeys
    from quaestor_actors.core.spec import AgentSpec

_ROUNDS: Final = 50_000
"""Everybody who can read etcd sees the digest. That must not make it cheap to try passwords."""


def compute_step_digest(keys: AgentKeys, spec: AgentSpec, *, cluster: str, directory: Path) -> str:
    """Return the digest of what a step is started with. etcd holds it, so every version must compute the same one.

    Paths count as they are written, because hosts may keep the configuration in different directories.

    Args:
        keys: of the step, with the values of their variables.
        spec: its specification.
        cluster: the name of the cluster.
        directory: that of the configuration.
    """
    started_with = (
        keys.executable_path,
        keys.working_directory,
        spec.release and os.path.relpath(spec.release, directory),
        spec.arguments,
        sorted(spec.environment),
        sorted(spec.secrets),
        spec.user,
    )
    return hashlib.pbkdf2_hmac("sha256", ascii(started_with).encode(), ascii(cluster).encode(), _ROUNDS, 16).hex()
