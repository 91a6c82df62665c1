"""`quaestor schema`: print a configuration file's JSON schema, which editors use to complete and check it."""

from __future__ import annotations

import json
from enum import StrEnum

import click

from quaestor_actors.util.json_types import JsonObject


class ConfigFile(StrEnum):
    """The configuration files that `--file` can choose."""

    CLUSTER = "cluster"
    LOAD_BALANCER = "load-balancer"


@click.command
@click.option(
    "--file",
    type=click.Choice([each.value for each in ConfigFile]),
    default=ConfigFile.CLUSTER.value,
    show_default=True,
    help="Print the schema of quaestor.cluster.config.yml or quaestor.loadbalancer.config.yml.",
)
def schema(file: str) -> None:
    """Print the JSON schema of a configuration file. Editors use it to complete and check the file.

    `quaestor check` finds more errors than a schema can, such as a key that needs another key. An editor with the YAML
    language server reads the schema's path from the first line of the file:
    # yaml-language-server: $schema=cluster.schema.json

    Example: quaestor schema --file cluster > cluster.schema.json
    """
    click.echo(json.dumps(build_configuration_schema(ConfigFile(file)), indent=2))


def build_configuration_schema(file: ConfigFile) -> JsonObject:
    # Imported late: the package loads the validation library, which takes a tenth of a second.
    from quaestor_actors.config.keys.json_schema import build_json_schema

    return build_json_schema(is_cluster_file=file is ConfigFile.CLUSTER)
