"""Copies the user's configuration for the test cluster, with free ports, short deadlines and its own directories.

The copy is made by editing YAML nodes, so that all other keys stay as they are.
"""

from __future__ import annotations

import json
import os
import random
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

import yaml

from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, find_config_directory, load_cluster
from quaestor_actors.config.gateway import find_gateways
from quaestor_actors.config.keys.variables import expand_variables
from quaestor_actors.config.locate import select_config_file, select_main_config_file
from quaestor_actors.config.store import is_etcd_client_installed
from quaestor_actors.config.yaml.document import read_document
from quaestor_actors.config.yaml.lists import expand_port_ranges, to_env_file_list_node
from quaestor_actors.config.yaml.loader import UNQUOTED_SCALAR_TAG, LimitedYamlLoader
from quaestor_actors.config.yaml.nodes import find_value, get_text
from quaestor_actors.config.yaml.report import ConfigReport
from quaestor_actors.config.yaml.values import is_null
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, ClusterSpec
from quaestor_actors.errors import ConfigError, OperationError
from quaestor_actors.util import ports
from quaestor_actors.util.etcd_program import find_any_etcd

ENDED_JOBS_FILE = "ended-jobs"
"""Here the member of `chaos/jobs.py` reports a child that has ended before it. Each line is a failure."""
_LOWEST_PORT, _HIGHEST_PORT = 10_000, 29_999
"""The range lies below the kernel's ephemeral ports, so that the kernel does not assign one of them meanwhile."""

_CLUSTER_VALUES = {
    "heartBeatIntervalSeconds": "1",
    "memberResponseTimeOutSeconds": "2",
    "memberMaxShutdownTimeSeconds": "5",
    "logLevel": "info",
}
_OMITTED_KEYS = frozenset({"notify", "api", "metrics"})
"""With these keys, the test cluster would alert the real receivers, and take the ports of the real cluster."""
_AGENT_VALUES = {
    "backoffInitialSeconds": "0.1",
    "backoffMaxSeconds": "1",
    "drainSeconds": "2",
    "startupWaitSeconds": "20",
    "clusterShutdownAction": "Kill",
}
"""The short delays make each step quick. With `clusterShutdownAction: Kill`, no member outlives the run."""

_PATH_KEYS = frozenset(
    {
        "workingdirectory",
        "certificate",
        "privatekeyfile",
        "cacertificatefile",
        "clientcertificate",
        "clientprivatekeyfile",
        "storepasswordfile",
    }
)
_ETCD_AGENT = """
agentType: KeyValueStore
ports: [0]
commandLineArguments: "--unsafe-no-fsync --heartbeat-interval 50 --election-timeout 500 --log-level warn"
"""
"""This etcd elects a leader quickly and skips fsync, so its data would not survive a power failure."""
_JOBS_AGENT = """
agentType: Jobs
executablePath: {python}
commandLineArguments: "-m quaestor_actors.chaos.jobs {ended_jobs}"
probe: none
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationCopy:
    """A copy of the user's configuration that can run at the same time as the original."""

    original_directory: Path
    directory: Path
    cluster_spec: ClusterSpec
    intact_text: str
    """The text of the copied cluster file, before any fault changes it."""

    @property
    def path(self) -> Path:
        return self.directory / CLUSTER_FILE

    def valid_variant(self) -> str:
        """Return the text with a change that affects no member."""
        return self.intact_text.replace("logLevel: info", "logLevel: warning", 1)

    def invalid_variant(self) -> str:
        return self.intact_text.replace("logLevel: info", "logLevle: info", 1)


def copy_configuration(
    original: Path | None, directory: Path, *, name: str, environ: Mapping[str, str]
) -> ConfigurationCopy:
    """Write a copy of a configuration into an empty directory, under another name and on free ports.

    Without an `original`, the sample is copied, with etcd if that is installed.

    Raises:
        ConfigError: the original cannot be used.
        OperationError: it registers in an etcd that does not belong to the cluster.
    """
    found = find_config_directory(original, CLUSTER_FILE, cwd=Path.cwd())
    loaded = load_cluster(found, environ=environ)
    spec = loaded.spec
    _refuse_foreign_etcd(spec, found)
    has_etcd = any(agent.agent_type == KEY_VALUE_STORE for agent in spec.agents)
    program = find_any_etcd(search_path=environ.get("PATH", os.defpath)) if is_etcd_client_installed() else None
    adds_etcd = original is None and not has_etcd and program is not None
    editor = _Editor(spec, found, directory)
    root = _inline_agents(
        _read_yaml(select_main_config_file(found, CLUSTER_FILE), environ), loaded.included_files, environ
    )
    extra_agents = [_ETCD_AGENT] if adds_etcd else []
    if original is None:
        extra_agents.append(_JOBS_AGENT.format(python=sys.executable, ended_jobs=directory / ENDED_JOBS_FILE))
    cluster_file = editor.rewrite_cluster(root, name, extra_agents=extra_agents)
    (directory / CLUSTER_FILE).write_text(cluster_file, encoding="utf-8")
    if (balancer_file := select_config_file(found, LOAD_BALANCER_FILE)).exists():
        text = editor.rewrite_balancer(_read_yaml(balancer_file, environ))
        (directory / LOAD_BALANCER_FILE).write_text(text, encoding="utf-8")
    copied = load_cluster(directory, environ=environ).spec
    return ConfigurationCopy(
        original_directory=found, directory=directory, cluster_spec=copied, intact_text=cluster_file
    )


def _refuse_foreign_etcd(spec: ClusterSpec, found: Path) -> None:
    etcd = (agent for agent in spec.agents if agent.agent_type == KEY_VALUE_STORE and agent.process_count)
    own = {port for agent in etcd for port in agent.ports}
    endpoints = [endpoint for store in spec.stores for endpoint in store.endpoints]
    if foreign := [f"{host}:{port}" for host, port in endpoints if port not in own or len(endpoints) > len(own)]:
        raise OperationError(
            f"{found} registers in an etcd that does not belong to the cluster ({', '.join(foreign)}), and chaos "
            "would write there; use a configuration without this etcd, or with an etcd of its own"
        )


class _Editor:
    def __init__(self, spec: ClusterSpec, original: Path, directory: Path) -> None:
        self._agents = {agent.agent_type: agent for agent in spec.agents}
        self._balancer_port = spec.balancer.port if spec.balancer else None
        self._original = original
        self._directory = directory
        used = {port for agent in spec.agents for port in agent.ports} | {self._balancer_port}
        self._unused_ports = (port for port in _free_ports() if port not in used)
        self._new_ports: dict[int, int] = {}

    def rewrite_cluster(self, root: yaml.MappingNode, name: str, *, extra_agents: Iterable[str]) -> str:
        config = _ensure_mapping(root, "clusterConfig")
        for key, value in {"name": name, **_CLUSTER_VALUES}.items():
            _set_value(config, key, value)
        config.value = [pair for pair in config.value if pair[0].value.casefold() not in _OMITTED_KEYS]
        self._anchor_paths(config)
        for section in (find_value(root, "loadBalancerConfig"), find_value(root, "serverConfig")):
            if isinstance(section, yaml.MappingNode):
                self._edit_balancer(section)
        if isinstance(defaults := find_value(root, "agentDefaults"), yaml.MappingNode):
            self._anchor_paths(defaults)
        agents = find_value(root, "agents")
        if isinstance(agents, yaml.CollectionNode):
            # A copy of a job would do the real one's work a second time.
            jobs = [agent for _, agent in _list_agents(agents) if find_value(agent, "schedule") is not None]
            is_list = isinstance(agents, yaml.SequenceNode)
            agents.value = [each for each in agents.value if (each if is_list else each[1]) not in jobs]
        if isinstance(agents, yaml.SequenceNode):
            agents.value += [yaml.compose(text, Loader=LimitedYamlLoader) for text in extra_agents]
        for agent_type, agent in _list_agents(agents):
            self._edit_agent(agent, agent_type)
        return _serialize(root)

    def rewrite_balancer(self, root: yaml.MappingNode) -> str:
        self._edit_balancer(_ensure_mapping(root, "loadBalancerConfig"))
        for _, agent in _list_agents(find_value(root, "agents")):
            self._remap_ports(agent)
            self._anchor_paths(agent)
        return _serialize(root)

    def _edit_balancer(self, config: yaml.MappingNode) -> None:
        self._anchor_paths(config)
        if self._balancer_port is not None:
            _set_value(config, "port", str(self._remap_port(self._balancer_port)))
        sections = find_value(config, "xds"), find_value(config, "dns"), *find_gateways(config)
        ports = {each: get_text(find_value(each, "port")) for each in sections if isinstance(each, yaml.MappingNode)}
        # Services that share a port go on sharing one.
        new_ports = {port: next(self._unused_ports) for port in ports.values()}
        for section, port in ports.items():
            _set_value(section, "port", str(new_ports[port]))

    def _edit_agent(self, agent: yaml.MappingNode, agent_type: str) -> None:
        spec = self._agents.get(agent_type, AgentSpec(agent_type=agent_type))
        self._anchor_paths(agent)
        if spec.is_builtin_balancer:
            if find_value(agent, "ports") is None and self._balancer_port is not None:
                _set_value(agent, "ports", f"[{self._balancer_port}]")
            self._remap_ports(agent)
            return
        if (agent_type != KEY_VALUE_STORE or find_value(agent, "executablePath")) and spec.executable is not None:
            _set_value(agent, "executablePath", spec.executable)
        for key, value in _AGENT_VALUES.items():
            _set_value(agent, key, value)
        if agent_type == KEY_VALUE_STORE:
            if find_value(agent, "ports") is None:
                _set_value(agent, "ports", "[2379]")
            _set_value(agent, "dataDirectory", str(self._directory / "etcd-data"))
            if find_value(agent, "executablePath") is None:
                _set_value(agent, "peerPort", str(next(self._unused_ports)))
        self._remap_ports(agent)

    def _remap_ports(self, agent: yaml.MappingNode) -> None:
        given = find_value(agent, "ports")
        if given is not None and not is_null(given):
            ports = ", ".join(str(self._remap_port(int(each.value))) for each in expand_port_ranges(given).value)
            _set_value(agent, "ports", f"[{ports}]")

    def _remap_port(self, port: int) -> int:
        if port not in self._new_ports:
            self._new_ports[port] = next(self._unused_ports)
        return self._new_ports[port]

    def _anchor_paths(self, section: yaml.MappingNode) -> None:
        """Make the relative paths in a YAML section absolute, based on the original directory."""
        for key, value in section.value:
            if key.value.casefold() in _PATH_KEYS and isinstance(value, yaml.ScalarNode) and value.value:
                value.value = str(self._original.resolve() / value.value)
        given = find_value(section, "envFile")
        if given is not None and isinstance(files := to_env_file_list_node(given), yaml.SequenceNode):
            items = [
                {key.value.lower(): value.value for key, value in each.value if not is_null(value)}
                if isinstance(each, yaml.MappingNode)
                else {"path": each.value}
                for each in files.value
            ]
            absolute = [{**each, "path": str(self._original.resolve() / each["path"])} for each in items]
            _set_value(section, "envFile", json.dumps(absolute))


def _free_ports() -> Iterator[int]:
    """Yield free loopback ports from a random one on, so that simultaneous runs get different ones."""
    span = _HIGHEST_PORT - _LOWEST_PORT + 1
    start = random.randrange(span)  # noqa: S311 - no secret
    for number in range(span):
        port = _LOWEST_PORT + (start + number) % span
        if not ports.is_taken("localhost", port):
            yield port


class _Dumper(yaml.SafeDumper):
    """Quotes only the strings that were quoted in the input, which `LimitedYamlLoader` must have read."""

    resolve = LimitedYamlLoader.resolve


def _serialize(root: yaml.MappingNode) -> str:
    return str(yaml.serialize(root, Dumper=_Dumper, allow_unicode=True))


def _inline_agents(root: yaml.MappingNode, included: tuple[Path, ...], environ: Mapping[str, str]) -> yaml.MappingNode:
    """Merge the agents of the included files into a YAML document, and remove its `include` key."""
    root.value = [pair for pair in root.value if pair[0].value.casefold() != "include"]
    documents = (read_document(file, ConfigReport(file=str(file))) for file in included)
    others = [expand_variables(each, environ.get, ConfigReport(file="")) for each in documents if each is not None]
    if others or find_value(root, "agents") is None:
        files = (each for each in (root, *others) if isinstance(each, yaml.MappingNode))
        agents = [pair for each in files for pair in _list_agents(find_value(each, "agents"))]
        for agent_type, agent in agents:
            _set_value(agent, "agentType", json.dumps(agent_type))
        _set_value(root, "agents", "[]")
        root.value[-1][1].value = [agent for _, agent in agents]
    return root


def _read_yaml(file: Path, environ: Mapping[str, str]) -> yaml.MappingNode:
    """Read a file that `load_cluster` has checked, with its environment variables expanded."""
    report = ConfigReport(file=str(file))
    root = read_document(file, report)
    root = None if root is None else expand_variables(root, environ.get, report)
    if not isinstance(root, yaml.MappingNode):
        raise ConfigError(report.list_sorted_errors())
    return root


def _set_value(mapping: yaml.MappingNode, name: str, text: str) -> None:
    value = yaml.compose(text, Loader=LimitedYamlLoader)
    kept = [(key, old) for key, old in mapping.value if key.value.casefold() != name.casefold()]
    mapping.value = [*kept, (yaml.ScalarNode(UNQUOTED_SCALAR_TAG, name), value)]


def _ensure_mapping(root: yaml.MappingNode, name: str) -> yaml.MappingNode:
    found = find_value(root, name)
    if not isinstance(found, yaml.MappingNode):
        found = yaml.MappingNode("tag:yaml.org,2002:map", [])
        root.value = [*((key, old) for key, old in root.value if key.value.casefold() != name.casefold())]
        root.value.append((yaml.ScalarNode(UNQUOTED_SCALAR_TAG, name), found))
    return found


def _list_agents(node: yaml.Node | None) -> list[tuple[str, yaml.MappingNode]]:
    """Return the name and YAML node of each agent in the `agents` section.

    The section is a list or, in the older form, a mapping by name.
    """
    pairs: list[tuple[str, yaml.Node]] = []
    if isinstance(node, yaml.SequenceNode):
        pairs = [("", each) for each in node.value]
    elif isinstance(node, yaml.MappingNode):
        pairs = [(str(key.value), each) for key, each in node.value]
    found = []
    for name, each in pairs:
        if isinstance(each, yaml.MappingNode):
            given = find_value(each, "agentType")
            found.append((str(given.value) if given is not None else name, each))
    return found
