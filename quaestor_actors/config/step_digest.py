"""Computes the digest that identifies a run of a floating one-off step, in the same way on every host."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from quaestor_actors.core.keys.agent import AgentKeys
    from quaestor_actors.core.spec import AgentSpec

_PBKDF2_ITERATIONS: Final = 50_000
"""The number of PBKDF2 iterations for the digest of a one-off step.

Everybody who can read etcd sees the digest, so trying passwords must be expensive.
"""


def compute_one_off_step_digest(keys: AgentKeys, spec: AgentSpec, *, cluster: str, directory: Path) -> str:
    """Return a hash of the program, arguments, environment and user of a one-off step.

    etcd holds the hash, so every version must compute the same one.

    Paths count as they are written, because hosts may keep the configuration in different directories.

    Args:
        keys: the keys of the step, with the values of their variables.
        spec: its specification.
        cluster: the name of the cluster.
        directory: the directory of the configuration.
    """
    started_with = (
        keys.executable_path,
        keys.working_directory,
        spec.release and os.path.relpath(spec.release, directory),
        spec.arguments,
        sorted(spec.environment),
        sorted(spec.secrets),
        spec.user,
        *spec.member_values[:1],
    )
    return hashlib.pbkdf2_hmac(
        "sha256", ascii(started_with).encode(), ascii(cluster).encode(), _PBKDF2_ITERATIONS, 16
    ).hex()
