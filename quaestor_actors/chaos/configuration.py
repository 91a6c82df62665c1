"""The configuration of the test cluster: a copy of the user's, with free ports, its own folders and short deadlines.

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
from quaestor_actors.config.keys.variables import with_variables
from quaestor_actors.config.locate import configuration_file, leading_file
from quaestor_actors.config.store import has_etcd_client
from quaestor_actors.config.yaml.document import read_document
from quaestor_actors.config.yaml.lists import as_list, as_ports
from quaestor_actors.config.yaml.loader import PLAIN_TAG, Loader
from quaestor_actors.config.yaml.report import Report
from quaestor_actors.config.yaml.values import is_null
from quaestor_actors.core.spec import KEY_VALUE_STORE, AgentSpec, ClusterSpec
from quaestor_actors.errors import ConfigError, OperationError
from quaestor_actors.util import ports
from quaestor_actors.util.etcd_program import find_any_etcd

ENDED_JOBS = "ended-jobs"
"""The file in which the member `Jobs` reports jobs that have ended too early."""
_LOWEST_PORT, _HIGHEST_PORT = 10_000, 29_999
"""Below the range from which the kernel assigns ports."""

_OF_CLUSTER = {
    "heartBeatIntervalSeconds": "1",
    "memberResponseTimeOutSeconds": "2",
    "memberMaxShutdownTimeSeconds": "5",
    "logLevel": "info",
}
_OF_AGENTS = {
    "backoffInitialSeconds": "0.1",
    "backoffMaxSeconds": "1",
    "drainSeconds": "2",
    "startupWaitSeconds": "20",
    "clusterShutdownAction": "Kill",
}
"""Short pauses, so that steps are short. Without `Kill` members would outlive the test cluster."""

_FILE_KEYS = frozenset(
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
"""An etcd that is fast but would not survive a power failure, and soon has a leader."""
_JOBS_AGENT = """
agentType: Jobs
executablePath: {python}
commandLineArguments: "-m quaestor_actors.chaos.jobs {ended_jobs}"
probe: none
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """A configuration that can run beside its original."""

    original: Path
    """The folder of the original."""
    folder: Path
    spec: ClusterSpec
    cluster_file: str
    """The correct text of the cluster's file."""

    @property
    def path(self) -> Path:
        """The cluster's file."""
        return self.folder / CLUSTER_FILE

    def valid(self) -> str:
        """Return another valid text, which affects no member."""
        return self.cluster_file.replace("logLevel: info", "logLevel: warning", 1)

    def invalid(self) -> str:
        """Return an invalid text."""
        return self.cluster_file.replace("logLevel: info", "logLevle: info", 1)


def make_copy(original: Path | None, folder: Path, *, name: str, environ: Mapping[str, str]) -> Copy:
    """Write a copy of a configuration into an empty folder, under another name and on free ports.

    Args:
        original: the folder of the original; None: the sample, with etcd if that is installed.
        folder: for the copy, and for etcd's data.
        name: of the new cluster.
        environ: the environment of this process.

    Raises:
        ConfigError: the original cannot be used.
        OperationError: it registers in an etcd that does not belong to the cluster.
    """
    found = find_config_directory(original, CLUSTER_FILE, cwd=Path.cwd())
    loaded = load_cluster(found, environ=environ)
    spec = loaded.spec
    _refuse_foreign_etcd(spec, found)
    has_etcd = any(agent.agent_type == KEY_VALUE_STORE for agent in spec.agents)
    program = find_any_etcd(search_path=environ.get("PATH", os.defpath)) if has_etcd_client() else None
    adds_etcd = original is None and not has_etcd and program is not None
    editor = _Editor(spec, found, folder)
    root = _with_included(_read(leading_file(found, CLUSTER_FILE), environ), loaded.included, environ)
    added = [_ETCD_AGENT] if adds_etcd else []
    if original is None:
        added.append(_JOBS_AGENT.format(python=sys.executable, ended_jobs=folder / ENDED_JOBS))
    cluster_file = editor.cluster(root, name, added=added)
    (folder / CLUSTER_FILE).write_text(cluster_file, encoding="utf-8")
    if (balancer_file := configuration_file(found, LOAD_BALANCER_FILE)).exists():
        text = editor.balancer(_read(balancer_file, environ))
        (folder / LOAD_BALANCER_FILE).write_text(text, encoding="utf-8")
    copied = load_cluster(folder, environ=environ).spec
    return Copy(original=found, folder=folder, spec=copied, cluster_file=cluster_file)


def _refuse_foreign_etcd(spec: ClusterSpec, found: Path) -> None:
    """Refuse a configuration with an etcd that this cluster does not run alone."""
    etcd = (agent for agent in spec.agents if agent.agent_type == KEY_VALUE_STORE and agent.process_count)
    own = {port for agent in etcd for port in agent.ports}
    endpoints = [endpoint for store in spec.stores for endpoint in store.endpoints]
    if foreign := [f"{host}:{port}" for host, port in endpoints if port not in own or len(endpoints) > len(own)]:
        raise OperationError(
            f"{found} registers in an etcd that does not belong to the cluster ({', '.join(foreign)}), and chaos "
            "would write there; use a configuration without this etcd, or with an etcd of its own"
        )


class _Editor:
    """Edits the cluster's and the balancer's file in the same way."""

    def __init__(self, spec: ClusterSpec, original: Path, folder: Path) -> None:
        self._executables = {agent.agent_type: agent for agent in spec.agents}
        self._balancer_port = spec.balancer.port if spec.balancer else None
        self._original = original
        self._folder = folder
        used = {port for agent in spec.agents for port in agent.ports} | {self._balancer_port}
        self._free = (port for port in _free_ports() if port not in used)
        self._ports: dict[int, int] = {}

    def cluster(self, root: yaml.MappingNode, name: str, *, added: Iterable[str]) -> str:
        """Return the text of the cluster's file, with further agents."""
        config = _mapping(root, "clusterConfig")
        for key, value in {"name": name, **_OF_CLUSTER}.items():
            _set(config, key, value)
        self._rebase(config)
        for section in (_get(root, "loadBalancerConfig"), _get(root, "serverConfig")):
            if isinstance(section, yaml.MappingNode):
                self._balancer(section)
        if isinstance(defaults := _get(root, "agentDefaults"), yaml.MappingNode):
            self._rebase(defaults)
        agents = _get(root, "agents")
        if isinstance(agents, yaml.CollectionNode):
            # A copy of a job would do the real one's work a second time.
            jobs = [agent for _, agent in _agents(agents) if _get(agent, "schedule") is not None]
            is_list = isinstance(agents, yaml.SequenceNode)
            agents.value = [each for each in agents.value if (each if is_list else each[1]) not in jobs]
        if isinstance(agents, yaml.SequenceNode):
            agents.value += [yaml.compose(text, Loader=Loader) for text in added]
        for agent_type, agent in _agents(agents):
            self._agent(agent, agent_type)
        return _written(root)

    def balancer(self, root: yaml.MappingNode) -> str:
        """Return the text of the balancer's file."""
        self._balancer(_mapping(root, "loadBalancerConfig"))
        for _, agent in _agents(_get(root, "agents")):
            self._move_ports(agent)
            self._rebase(agent)
        return _written(root)

    def _balancer(self, config: yaml.MappingNode) -> None:
        self._rebase(config)
        if self._balancer_port is not None:
            _set(config, "port", str(self._port(self._balancer_port)))
        for section in (_get(config, "xds"), _get(config, "dns")):
            if isinstance(section, yaml.MappingNode):
                _set(section, "port", str(next(self._free)))

    def _agent(self, agent: yaml.MappingNode, agent_type: str) -> None:
        spec = self._executables.get(agent_type, AgentSpec(agent_type=agent_type))
        self._rebase(agent)
        if spec.is_builtin_balancer:
            if _get(agent, "ports") is None and self._balancer_port is not None:
                _set(agent, "ports", f"[{self._balancer_port}]")
            self._move_ports(agent)
            return
        if (agent_type != KEY_VALUE_STORE or _get(agent, "executablePath")) and spec.executable is not None:
            _set(agent, "executablePath", spec.executable)
        for key, value in _OF_AGENTS.items():
            _set(agent, key, value)
        if agent_type == KEY_VALUE_STORE:
            if _get(agent, "ports") is None:
                _set(agent, "ports", "[2379]")
            _set(agent, "dataDirectory", str(self._folder / "etcd-data"))
            if _get(agent, "executablePath") is None:
                _set(agent, "peerPort", str(next(self._free)))
        self._move_ports(agent)

    def _move_ports(self, agent: yaml.MappingNode) -> None:
        given = _get(agent, "ports")
        if given is not None and not is_null(given):
            ports = ", ".join(str(self._port(int(each.value))) for each in as_ports(given).value)
            _set(agent, "ports", f"[{ports}]")

    def _port(self, port: int) -> int:
        if port not in self._ports:
            self._ports[port] = next(self._free)
        return self._ports[port]

    def _rebase(self, section: yaml.MappingNode) -> None:
        """Make relative paths absolute."""
        for key, value in section.value:
            if key.value.casefold() in _FILE_KEYS and isinstance(value, yaml.ScalarNode) and value.value:
                value.value = str(self._original.resolve() / value.value)
        if isinstance(files := as_list(_get(section, "envFile") or section), yaml.SequenceNode):
            _set(section, "envFile", json.dumps([str(self._original.resolve() / each.value) for each in files.value]))


def _free_ports() -> Iterator[int]:
    """Yield ports that are free on the loopback interface; simultaneous runs begin at different ones."""
    span = _HIGHEST_PORT - _LOWEST_PORT + 1
    start = random.randrange(span)  # noqa: S311 - no secret
    for number in range(span):
        port = _LOWEST_PORT + (start + number) % span
        if not ports.is_taken("localhost", port):
            yield port


class _Dumper(yaml.SafeDumper):
    """Writes documents that our loader has read; only text that was quoted is quoted again."""

    resolve = Loader.resolve


def _written(root: yaml.MappingNode) -> str:
    return str(yaml.serialize(root, Dumper=_Dumper, allow_unicode=True))


def _with_included(root: yaml.MappingNode, included: tuple[Path, ...], environ: Mapping[str, str]) -> yaml.MappingNode:
    """Return a document with the agents of its included files in one list, and without `include`."""
    root.value = [pair for pair in root.value if pair[0].value.casefold() != "include"]
    documents = (read_document(file, Report(file=str(file))) for file in included)
    others = [with_variables(each, environ.get, Report(file="")) for each in documents if each is not None]
    if others or _get(root, "agents") is None:
        files = (each for each in (root, *others) if isinstance(each, yaml.MappingNode))
        agents = [pair for each in files for pair in _agents(_get(each, "agents"))]
        for agent_type, agent in agents:
            _set(agent, "agentType", json.dumps(agent_type))
        _set(root, "agents", "[]")
        root.value[-1][1].value = [agent for _, agent in agents]
    return root


def _read(file: Path, environ: Mapping[str, str]) -> yaml.MappingNode:
    """Return a document with the values of its variables; `load_cluster` has already checked it."""
    report = Report(file=str(file))
    root = read_document(file, report)
    root = None if root is None else with_variables(root, environ.get, report)
    if not isinstance(root, yaml.MappingNode):
        raise ConfigError(report.sorted_faults())
    return root


def _get(mapping: yaml.MappingNode, name: str) -> yaml.Node | None:
    return next((value for key, value in mapping.value if key.value.casefold() == name.casefold()), None)


def _set(mapping: yaml.MappingNode, name: str, text: str) -> None:
    value = yaml.compose(text, Loader=Loader)
    kept = [(key, old) for key, old in mapping.value if key.value.casefold() != name.casefold()]
    mapping.value = [*kept, (yaml.ScalarNode(PLAIN_TAG, name), value)]


def _mapping(root: yaml.MappingNode, name: str) -> yaml.MappingNode:
    found = _get(root, name)
    if not isinstance(found, yaml.MappingNode):
        found = yaml.MappingNode("tag:yaml.org,2002:map", [])
        root.value = [*((key, old) for key, old in root.value if key.value.casefold() != name.casefold())]
        root.value.append((yaml.ScalarNode(PLAIN_TAG, name), found))
    return found


def _agents(node: yaml.Node | None) -> list[tuple[str, yaml.MappingNode]]:
    """Return the agents of a list, or of the older form, a mapping by name."""
    pairs: list[tuple[str, yaml.Node]] = []
    if isinstance(node, yaml.SequenceNode):
        pairs = [("", each) for each in node.value]
    elif isinstance(node, yaml.MappingNode):
        pairs = [(str(key.value), each) for key, each in node.value]
    found = []
    for name, each in pairs:
        if isinstance(each, yaml.MappingNode):
            given = _get(each, "agentType")
            found.append((str(given.value) if given is not None else name, each))
    return found
