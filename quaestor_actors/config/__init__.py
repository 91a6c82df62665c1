"""Loads the YAML configuration into immutable objects, and reports errors with file and line."""

from __future__ import annotations

from quaestor_actors.config.balancer import load_balancer
from quaestor_actors.config.cluster import load_cluster
from quaestor_actors.config.loaded import LoadedCluster
from quaestor_actors.config.locate import (
    find_config_directory,
    find_default_config_directory,
    find_leading_file,
    list_files_to_watch,
)
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE

__all__ = [
    "CLUSTER_FILE",
    "LOAD_BALANCER_FILE",
    "LoadedCluster",
    "find_config_directory",
    "find_default_config_directory",
    "find_leading_file",
    "list_files_to_watch",
    "load_balancer",
    "load_cluster",
]
