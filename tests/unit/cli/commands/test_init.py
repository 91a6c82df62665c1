"""`quaestor init`: whatever people type gives a configuration that works, or a message that says what to type."""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path

import click
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.followed_page import read_sections
from support.profiles import examples
from testbed.cluster import ROOT
from testbed.command_line import Answer, quaestor

from quaestor_actors.cli.commands.init import build_initial_config
from quaestor_actors.config import CLUSTER_FILE, LOAD_BALANCER_FILE, load_cluster
from quaestor_actors.core.agent.rules import compute_max_surge
from quaestor_actors.core.gateway import read_gateway
from quaestor_actors.core.probe import ProbeKind
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.operations.views.starter import render_initial_config

PROGRAMS = ("python", "python3", "pytho3", "node", "java", "uvicorn", "server", "redis-server", "gunicorn", "nginx")
EXAMPLE = "quaestor init --service Greeter -- python server.py {Port}"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the current folder, with programs in it and in PATH."""
    folder, programs = tmp_path / "shop", tmp_path / "programs"
    for file in (folder / "server", folder / "bin" / "my server", *(programs / name for name in PROGRAMS)):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("#!/bin/sh\nexec sleep 60\n")
        file.chmod(0o700)
    monkeypatch.chdir(folder)
    monkeypatch.setenv("PATH", str(programs), prepend=os.pathsep)
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)
    return folder


def written(answer: Answer, folder: Path = Path()) -> ClusterSpec:
    """Return what a command has written, which `quaestor check` must accept without a remark."""
    assert answer.code == 0, answer.err
    loaded = load_cluster(folder.resolve(), environ=os.environ)
    assert loaded.warnings == ()
    return loaded.spec


def first_agent(answer: Answer, folder: Path = Path()) -> AgentSpec:
    return written(answer, folder).agents[0]


def refused(*arguments: str) -> str:
    """Return the message of a command that must write nothing."""
    before = sorted(Path().iterdir())
    answer = quaestor("init", *arguments)
    assert (answer.code, answer.out) == (2, "")
    assert sorted(Path().iterdir()) == before
    return answer.err.partition("Error: ")[2].strip()


@pytest.mark.parametrize(("count", "keys"), [("1", (True, None)), ("2", (False, 0))])
def test__database__gets_no_successor(count: str, keys: tuple[bool, int | None]) -> None:
    agent = first_agent(quaestor("init", "--count", count, "--", "redis-server", "--port", "{Port}"))
    assert (agent.never_run_twice, agent.recycling.max_surge) == keys


@pytest.mark.parametrize(
    ("command", "stop", "probe", "has_successors"),
    [
        ("python -m celery -A shop worker", "SIGTERM main", "none", False),
        ("python -m celery -A shop flower --port={Port}", "SIGTERM group", "tcp", True),
        ("sh -c 'cd /srv && exec env A=1 dramatiq shop'", "SIGTERM main", "none", False),
        ("sh -c 'nginx; echo ended'", "SIGTERM group", "none", False),
        ("env runuser -u www -- nginx", "SIGTERM group", "none", False),
        ("nginx -g 'daemon off;'", "SIGQUIT main", "none", False),
        ("gunicorn -b :{Port} shop:app", "SIGTERM main", "notify", True),
        ("gunicorn -b :8000 shop:app", "SIGTERM main", "notify", False),
        ("redis-server --port {Port}", "SIGTERM main", "tcp", False),
        ("redis-server --supervised systemd", "SIGTERM main", "notify", False),
        ("env postgres -D data -p {Port}", "SIGINT main", "tcp", False),
        ("env huey_consumer shop.huey", "SIGINT main", "none", False),
        ("env haproxy -Ws -f proxy.cfg", "SIGUSR1 main", "notify", False),
    ],
)
def test__well_known_program__gets_its_stop_and_its_probe(
    command: str, stop: str, probe: str, *, has_successors: bool
) -> None:
    agent = first_agent(quaestor("init", "--", *shlex.split(command)))
    assert (f"{agent.stop.signal} {agent.stop.signal_target}", agent.probe.kind) == (stop, probe)
    assert bool(compute_max_surge(agent)) == has_successors


@pytest.mark.parametrize(
    ("arguments", "warning"),
    [
        ("-- nginx", "add -g 'daemon off;'"),
        ("-- nginx -g 'daemon  off;'", ""),
        ("-- env gunicorn -D shop:app", "remove -D"),
        ("-- env postgres -D data", ""),
        ("-- redis-server --daemonize yes", "remove --daemonize yes"),
        ("--count 2 -- gunicorn -b :8000 shop:app", "cannot listen on the same address"),
        ("--count 2 -- gunicorn -b :8000 --reuse-port shop:app", ""),
        ("--count 2 -- gunicorn -b unix:{MemberNumber}.sock shop:app", ""),
        ("--count 2 -- redis-server --port {Port}", ""),
    ],
)
def test__well_known_program_that_would_not_run__is_a_warning(arguments: str, warning: str) -> None:
    answer = quaestor("init", *shlex.split(arguments))
    assert (answer.code, answer.err.count("warning: "), warning in answer.err) == (0, bool(warning), True)


def test__java__ends_normally_with_143() -> None:
    assert first_agent(quaestor("init", "--", "java", "-jar", "shop.jar")).restart.normal_exit_codes == (143,)


@pytest.mark.parametrize(("pool", "count"), [("", 1), ("-Pprefork", 1), ("-Psolo", 0), ("--pool=threads", 0)])
def test__celery_without_its_stop__is_a_warning_if_its_pool_has_processes(pool: str, count: int) -> None:
    written(quaestor("init", f"python -m celery worker {pool}"))
    file = Path(CLUSTER_FILE)
    file.write_text(file.read_text().replace("stopSignalTarget:", "#"))
    answer = quaestor("check")
    assert (answer.code, answer.err.count("cuts off their tasks; add stopSignalTarget: main")) == (0, count)


def test__member_number__is_kept_and_names_no_agent() -> None:
    agent = first_agent(quaestor("init", "--count", "2", "--", "python", "{MemberNumber}", "shard.py"))
    assert (agent.agent_type, agent.arguments) == ("Shard", "{MemberNumber} shard.py")
    assert refused("--force", "GPU={MemberValue}", "server").startswith("{MemberValue} needs the list memberValues")


@pytest.mark.parametrize("options", [(), ("--service", "Greeter"), ("--pool", "http")])
def test__values__are_those_of_the_guide_to_production(folder: Path, options: tuple[str, ...]) -> None:
    written(quaestor("init", *options, "server", "{Port}"))
    # A model may take longer to load than the guide's least time.
    text = (folder / CLUSTER_FILE).read_text().replace("startupWaitSeconds: 300", "startupWaitSeconds: 30")
    lines = {line.partition("#")[0].strip() for line in text.splitlines()}
    section = read_sections(ROOT / "docs" / "guides" / "production.md", "Change the defaults")
    *safe, unsafe = re.findall(r"`(\w+: \w+)`", section)
    assert (len(safe), set(safe) - lines, unsafe in lines) == (5, set(), False)


def test__service__is_balanced_on_free_ports(folder: Path) -> None:
    answer = quaestor("init", "--service", "shop.v1.Greeter", "--count", "3", "--", "python", "server.py", "{Port}")
    assert answer.out == f"wrote {CLUSTER_FILE}\n"
    spec = written(answer)
    assert spec.name == "shop"
    assert spec.balancer is not None
    assert (spec.balancer.host_name, spec.balancer.port) == ("127.0.0.1", 5150)
    agent = spec.agents[0]
    assert (agent.agent_type, agent.process_count, agent.ports) == ("Greeter", 3, ())
    assert agent.service_names == ("shop.v1.Greeter",)
    # A server without load reports is drained only if the key is set.
    assert "\n    drainSeconds: 10" in (folder / CLUSTER_FILE).read_text()
    assert agent.working_directory == str(folder)


@pytest.mark.parametrize(
    ("options", "name"), [("--pool http", "Ocr"), ("--pool grpc --service a.v1.Read", "a.v1.Read")]
)
def test__pool__has_a_queue_and_the_limits_that_its_guide_names(options: str, name: str) -> None:
    spec = written(quaestor("init", *options.split(), "--count", "2", "--", "python", "ocr.py", "{Port}"))
    assert spec.balancer is not None
    assert (spec.agents[0].service_names, spec.balancer.find_service(name).has_queue) == ((name,), True)
    assert any(each.agent_type == f"{name}-gateway" for each in spec.agents) == ("http" in options)
    text = Path(CLUSTER_FILE).read_text()
    limits = re.findall(r"(?m)^\| `(\w+)` \| (\w+) \|", (ROOT / "docs" / "guides" / "worker-pool.md").read_text())
    assert (len(limits), [key for key, value in limits if f"  {key}: {value} " not in text]) == (3, [])
    assert spec.agents[0].restart.backoff.cap_s == 2
    # Its default follows maxCallSeconds, so a deploy cuts no call.
    assert "drainSeconds" not in text

    Path(CLUSTER_FILE).write_text(re.sub(r"(?m)^( +)# (\w+: )", r"\1\2", text))
    assert load_cluster(Path.cwd(), environ=os.environ).warnings == ()


@pytest.mark.parametrize(
    ("program", "cancels", "repeats"),
    [("python app.py", False, False), ("python -m cog.server.http", False, True), ("./llama-server", True, False)],
)
def test__http_pool__finds_its_health_path__and_cancels_and_repeats_only_for_a_known_server(program, cancels, repeats):
    Path("llama-server").touch(0o755)
    answer = quaestor("init", "--pool", "http", "--", *program.split(), "{Port}")
    worker, *_, gateway = written(answer).agents
    assert (worker.probe.kind, worker.probe.path) == (ProbeKind.HTTP, "auto")
    assert ('"cancels_on_disconnect":true' in gateway.arguments) is cancels
    assert ('"loading_s":300' in gateway.arguments) is repeats
    assert "keeps sessions or needs WebSockets does not fit" in answer.err


def test__pool_of_a_server_with_sessions__is_warned_of():
    answer = quaestor("init", "--pool", "http", "--", "python", "-m", "streamlit", "run", "app.py", "{Port}")
    assert "warning: Streamlit keeps sessions" in answer.err


def test__pool__that_would_not_work__is_refused() -> None:
    assert refused("--pool", "http", "server").startswith("write {Port} where the program takes its port")
    assert refused("--pool", "grpc", "--service", "A", "--service", "B", "server", "{Port}").endswith("only once")
    Path(LOAD_BALANCER_FILE).write_text("loadBalancerConfig: {port: 5199}\n")
    assert f"as {LOAD_BALANCER_FILE} does already" in refused("--pool", "grpc", "server", "{Port}")


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("python3 -m shop.main {Port}", "Shop"),
        ("python -u server.py {Port}", "Server"),
        ("uvicorn main:app --port {Port}", "Main"),
        ("uvicorn shop.asgi:app --port {Port}", "Shop"),
        ("uvicorn --workers 4 --host 127.0.0.1 shop:app --port {Port}", "Shop"),
        ("node dist/web.js {Port}", "Web"),
        ("java -Xmx1g -jar target/shop-1.0-SNAPSHOT.jar --port={Port}", "Shop"),
        ("java Main.java {Port}", "Main"),
        ("./server -addr :{Port}", "Server"),
        ("server -addr :{Port}", "Server"),
        ("'bin/my server' {Port}", "My-server"),
        ("python load_balancer.py {Port}", "Load_balancer"),
        ("python LoadBalancer.py {Port}", "Worker"),
        ("python {Port}", "Python"),
        ("env -u HOME PASSWORD=secret uvicorn --env KEY=secret shop:app --port {Port}", "Shop"),
        ("sh -c 'cd /srv && PASSWORD=secret exec server --key secret {Port}'", "Server"),
        ("""python -c 'serve("secret")' {Port}""", "Python"),
    ],
)
def test__command_without_service__is_checked_by_its_port(command: str, name: str) -> None:
    spec = written(quaestor("init", *shlex.split(command)))
    (agent,) = spec.agents  # and no balancer
    assert (agent.agent_type, agent.probe.kind, agent.service_names) == (name, ProbeKind.TCP, ())
    assert shlex.split(agent.arguments) == shlex.split(command)[1:]


def test__whole_command_in_quotes__is_split() -> None:
    agent = first_agent(quaestor("init", "python web.py {Port}"))
    assert (agent.agent_type, agent.arguments) == ("Web", "web.py {Port}")
    assert first_agent(quaestor("init", "--force", "bin/my server")).arguments == ""


def test__command_without_port__counts_as_well_while_it_runs() -> None:
    agent = first_agent(quaestor("init", "--", "python", "consumer.py", "it's", 'a "b" \\n', ""))
    assert agent.probe.kind is ProbeKind.NONE
    assert shlex.split(agent.arguments) == ["consumer.py", "it's", 'a "b" \\n', ""]


def test__port_in_a_variable__is_set_for_each_process() -> None:
    agent = first_agent(quaestor("init", "--service", "Greeter", "PORT={Port}", "LEVEL=a b", "node", "server.js"))
    assert agent.arguments == "server.js"
    assert dict(agent.environment) == {"PORT": "{Port}", "LEVEL": "a b"}


def test__other_folder__still_runs_in_the_current_one(folder: Path) -> None:
    agent = first_agent(quaestor("init", "-c", "conf", "./server", "{Port}"), folder / "conf")
    assert (agent.executable, agent.working_directory) == (str(folder / "server"), str(folder))
    assert "executablePath: ../server" in (folder / "conf" / CLUSTER_FILE).read_text()
    answer = quaestor("init", "-c", "../far away", "./server", "{Port}")
    assert answer.out == f"wrote ../far away/{CLUSTER_FILE}, in a new directory\n"
    assert answer.err == "next: `quaestor cluster -c '../far away'` runs it, and `quaestor status` shows it\n"
    agent = first_agent(answer, folder.parent / "far away")
    assert (agent.executable, agent.working_directory) == (str(folder / "server"), str(folder))


def test__program_of_a_virtual_environment__is_found_where_that_is_not_active(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs = folder / ".venv" / "bin"
    programs.mkdir(parents=True)
    (programs / "python").symlink_to(folder / "server")
    monkeypatch.setenv("VIRTUAL_ENV", str(folder / ".venv"))
    monkeypatch.setenv("PATH", str(programs), prepend=os.pathsep)
    first_agent(quaestor("init", "python", "server.py", "{Port}"))
    assert "executablePath: .venv/bin/python\n" in Path(CLUSTER_FILE).read_text()


@pytest.mark.parametrize(
    ("name", "cluster"),
    [("größe", "größe"), ("my.shop 2", "my.shop-2"), (".hidden", "hidden"), ("shop/conf", "shop"), ("...", "cluster")],
)
def test__folder__names_the_cluster(name: str, cluster: str) -> None:
    folder = Path(name)
    assert written(quaestor("init", "-c", name, "server"), folder).name == cluster


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("", f"name the command that runs your service, as in: {EXAMPLE}"),
        ("PORT={Port}", f"name the command that runs your service, as in: {EXAMPLE}"),
        ("python server.py {port}", "unknown placeholder {port} (did you mean {Port}?)"),
        ("python server.py Port", "{Port} needs both braces; put it in quotes: '{Port}'"),
        ("python server.py '{Port'", "{Port} needs both braces; put it in quotes: '{Port}'"),
        ("python server.py --port=Port", "{Port} needs both braces; put it in quotes: '{Port}'"),
        (
            "python server.py {Port} --service Greeter",
            f"--service would be passed to your program; write it before COMMAND, as in: {EXAMPLE}",
        ),
        (
            "--service 'a b' -- python server.py {Port}",
            "expected a service name without spaces or slashes, found text 'a b'",
        ),
        ("-- ./serve {Port}", "there is no program ./serve in FOLDER"),
        ("-- serve {Port}", "there is no program serve in FOLDER, nor in PATH"),
        ("-- pytho {Port}", "there is no program pytho in FOLDER, nor in PATH; did you mean pytho3?"),
        ("-- python 'a\udcff'", "a\\udcff is not in UTF-8"),
    ],
)
def test__command_that_cannot_work__is_refused_with_the_remedy(folder: Path, arguments: str, message: str) -> None:
    assert refused(*shlex.split(arguments)).replace(str(folder), "FOLDER") == message


def test__service_without_port__says_where_to_write_it() -> None:
    message = refused("--service", "Greeter", "--", "python", "server.py")
    assert message.startswith("write {Port} where the program takes its port, as in `python server.py {Port}`")


@pytest.mark.parametrize("name", [CLUSTER_FILE, "Quaestor.Cluster.Config.yaml", "quaestor.config.yml"])
def test__existing_configuration__is_kept_unless_forced(name: str) -> None:
    Path(name).write_text("mine\n")
    answer = quaestor("init", "server", "{Port}")
    assert (answer.code, answer.out) == (5, "")
    assert answer.err == f"quaestor: {name} is there already; nothing was written (--force replaces it)\n"
    assert Path(name).read_text() == "mine\n"
    assert quaestor("init", "--force", "server", "{Port}").code == 0
    assert quaestor("check").code == 0


def test__existing_balancer_file__sets_up_the_balancer() -> None:
    Path(LOAD_BALANCER_FILE).write_text("loadBalancerConfig: {port: 5199}\n")
    spec = written(quaestor("init", "--service", "Greeter", "server", "{Port}"))
    assert spec.balancer is not None
    assert spec.balancer.port == 5199


def test__folder_without_permission__is_named(folder: Path) -> None:
    answer = quaestor("init", "-c", "/proc/nowhere", "server", "{Port}")
    assert (answer.code, answer.err) == (1, "quaestor: cannot write /proc/nowhere: No such file or directory\n")
    assert not (folder / CLUSTER_FILE).exists()


@pytest.mark.parametrize("service", [(), ("--service", "Greeter")])
def test__each_comment__is_a_setting_that_works(service: tuple[str, ...]) -> None:
    written(quaestor("init", "--count", "3", *service, "server", "{Port}"))
    file = Path(CLUSTER_FILE)
    text = file.read_text()
    commented = re.findall(r"^ +# (?:- )?\w+: ", text, re.MULTILINE)
    assert len(commented) >= 5
    text = re.sub(r"^( +)# ((?:- )?\w+: )", r"\1\2", text, flags=re.MULTILINE)
    # These two exclude each other, as the comment says.
    file.write_text(re.sub(r"^ +probe: tcp.*\n", "", text, flags=re.MULTILINE))
    spec = load_cluster(Path.cwd(), environ=os.environ).spec
    assert spec.balancer is not None
    assert spec.agents[0].ports == (5161, 5162, 5163)


WORDS = st.text(st.characters(exclude_characters="\0"), max_size=12)
ODD_WORDS = st.sampled_from(
    ["{Port}", "--port={Port}", "{port}", "${Port}", "'", '"', "\\", "#", "a: b", "{env:X}", "no"]
)


@settings(max_examples=examples(500))
@given(
    arguments=st.lists(WORDS | ODD_WORDS, max_size=5),
    services=st.lists(WORDS, max_size=2),
    variable=WORDS | ODD_WORDS,
    cluster=st.text(st.characters(exclude_characters="\0/", exclude_categories=["Cs"]), min_size=1, max_size=20),
)
def test__any_words__are_refused_or_reach_the_program(
    tmp_path_factory: pytest.TempPathFactory, arguments: list[str], services: list[str], variable: str, cluster: str
) -> None:
    command = (f"X={variable}", "sh", *arguments)
    folder = tmp_path_factory.getbasetemp() / cluster
    try:
        starter = build_initial_config(command, services=tuple(services), count=2, directory=folder, environ=os.environ)
    except click.UsageError:
        return
    place = tmp_path_factory.mktemp("written")
    (place / CLUSTER_FILE).write_text(render_initial_config(starter), encoding="utf-8")
    agent = load_cluster(place, environ=os.environ).spec.agents[0]
    assert shlex.split(agent.arguments) == arguments
    assert dict(agent.environment) == {"X": variable}
    assert set(agent.service_names) == set(services)


def add_pool(*options: str) -> Answer:
    return quaestor("init", "--pool", "http", *options, "--", "server", "{Port}")


def list_routes(spec: ClusterSpec) -> list[tuple[object, ...]]:
    gateways = (each for agent in spec.agents for each in read_gateway(agent.arguments))
    return [
        (each.service, each.host, each.port, each.models, each.path_prefix, each.strips_prefix) for each in gateways
    ]


def test__further_pools__join_the_gateway__and_leave_the_file_as_it_was() -> None:
    written(add_pool("--service", "A", "--port", "9000"))
    file = Path(CLUSTER_FILE)
    file.write_text(before := file.read_text().replace("# host: 0.0.0.0", "host: 0.0.0.0"))
    file.chmod(0o640)
    answer = add_pool("--service", "B", "--model", "org/b:7b", "--model", "1.5")
    assert answer.out == f"added B to {CLUSTER_FILE}, at http://0.0.0.0:9000\n"
    written(add_pool("--service", "C", "--prefix", "/c", "--strip-prefix"))
    written(quaestor("init", "--pool", "grpc", "--service", "G", "server", "{Port}"))
    assert list_routes(written(add_pool("--service", "D", "--port", "9001"))) == [
        ("A", "0.0.0.0", 9000, (), None, False),  # noqa: S104 - nothing listens
        ("B", "0.0.0.0", 9000, ("org/b:7b", "1.5"), None, False),  # noqa: S104 - as above
        ("C", "0.0.0.0", 9000, (), "/c", True),  # noqa: S104 - as above
        ("D", "127.0.0.1", 9001, (), None, False),
    ]
    agents, _, balancer = before.partition("\nloadBalancerConfig:")
    assert file.read_text().startswith(agents)
    assert balancer in file.read_text()
    assert file.stat().st_mode & 0o777 == 0o640


WEB = "{executablePath: server, probe: none}"
FILES = [
    "agents:\n- agentType: Web  # mine\n  executablePath: server\n  # probe: tcp\n\n# the end",
    f"agents:\n    Web: {WEB}  # mine\n    LoadBalancer:\nLoadBalancerConfig:\n    port: 5151  # mine\n",
    "agents: []  # mine\nloadBalancerConfig:\n  services:  # mine\n  port: 5151\n",
    "agents:\n  - {agentType: LoadBalancer}\nloadBalancerConfig:",
    f"agents: {{Web: {WEB}}}  # mine\nloadBalancerConfig: {{services: {{}}}}\n",
    "include: others/*.yml  # mine\nloadBalancerConfig: {port: 5151}\n...\n",
    f"agents:\n  Web: &web {WEB}\n  Other: *web\n  Last:\n    executablePath: >-\n      server\n",
]


@pytest.mark.parametrize("text", FILES)
@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")])
def test__pool__is_added_to_a_file_of_any_style(text: str, encoding: str, newline: str) -> None:
    file = Path(CLUSTER_FILE)
    file.write_text(f"clusterConfig: {{name: shop}}\n{text}", encoding, newline=newline)
    before = load_cluster(Path(), environ=os.environ).spec.agents
    assert (answer := add_pool("--service", "A", "--model", "a")).code == 0, answer.err
    spec = load_cluster(Path(), environ=os.environ).spec
    assert list_routes(spec) == [("A", "127.0.0.1", 8000, ("a",), None, False)]
    assert all(each in spec.agents for each in before)
    after = file.read_bytes().decode(encoding)
    assert set(re.findall(r"#.*", text)) <= set(re.findall(r"#[^\r\n]*", after))
    assert set(re.findall(r"\r?\n", after)) == {newline}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--service a", "has A; give a further pool another --service"),
        ("--service C", "A takes all of port 8000; to add a pool, pass --model, --prefix or another --port"),
        ("--service C --model b", "b leads to both B and C on port 8000"),
    ],
)
def test__pool_that_does_not_fit_the_file__changes_nothing(options: str, message: str) -> None:
    written(add_pool("--service", "A"))
    written(add_pool("--service", "B", "--model", "b"))
    before = Path(CLUSTER_FILE).read_bytes()
    answer = add_pool(*options.split())
    assert (answer.code, Path(CLUSTER_FILE).read_bytes()) == (5, before)
    assert message in answer.err


def test__options_of_the_gateway__are_checked__and_a_program_keeps_its_own() -> None:
    assert refused("--port", "80", "server").startswith("--port, --model and --prefix need --pool http")
    assert refused("--pool", "http", "--strip-prefix", "server", "{Port}") == "--strip-prefix needs --prefix"
    assert refused("--pool", "http", "--prefix", "ocr", "server", "{Port}").startswith("--prefix: expected a path")
    agent = first_agent(quaestor("init", "--pool", "http", "server", "--model", "m", "--port", "{Port}"))
    assert agent.arguments == "--model m --port {Port}"
