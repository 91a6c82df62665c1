"""Loads the YAML configuration into immutable objects, and reports errors with file and line."""

from __future__ import annotations

from quaestor_actors.config.balancer import load_standalone_balancer
from quaestor_actors.config.cluster import load_cluster
from quaestor_actors.config.loaded import LoadedClusterConfig
from quaestor_actors.config.locate import (
    find_config_directory,
    find_default_config_directory,
    find_main_config_file,
    list_files_to_watch,
)
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE

__all__ = [
    "CLUSTER_FILE",
    "LOAD_BALANCER_FILE",
    "LoadedClusterConfig",
    "find_config_directory",
    "find_default_config_directory",
    "find_main_config_file",
    "list_files_to_watch",
    "load_cluster",
    "load_standalone_balancer",
]
