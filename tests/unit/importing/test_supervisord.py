"""What the settings of supervisord become."""

from __future__ import annotations

from pathlib import Path

import pytest
from unit.importing.imports import refusal, translated


def test_the_defaults_of_supervisord_are_written_out() -> None:
    result = translated({"supervisord.conf": "[program:a]\ncommand=sleep 9\n"})
    assert result.agents["a"] == {
        "agentType": "a",
        "executablePath": "sleep",
        "commandLineArguments": "9",
        "workingDirectory": ".",
        "probe": "none",
        "clusterShutdownAction": "Kill",
        "restart": "transient",
        "stableSeconds": 1,
        "maxShutdownTimeSeconds": 10,
        "logMaxMegabytes": 53,
        "logFiles": 10,
        "stopSignalTarget": "main",
        "environmentVariables": {"SUPERVISOR_PROCESS_NAME": "a", "SUPERVISOR_GROUP_NAME": "a"},
    }
    assert result.notes == {}


def test_includes_have_their_own_here_and_override_the_first_file(folder: Path) -> None:
    result = translated(
        {
            "supervisord.conf": """
                [DEFAULT]
                stopwaitsecs=3
                [include]
                files=conf.d/*.ini none/*.conf
                [program:a]
                command=sleep 1
                autorestart=false
                """,
            "conf.d/b.ini": "[program:a]\nAutoRestart = TRUE\n[program:b]\ncommand=%(here)s/b %(here)s\n",
        }
    )
    assert result.keys("a", "restart", "maxShutdownTimeSeconds") == ["permanent", 3]
    assert result.command("b") == ["./conf.d/b", f"{folder}/conf.d"]
    assert result.notes == {"supervisord.conf:4 files": "no file matches none/*.conf on this machine"}


@pytest.mark.parametrize(
    ("settings", "arguments", "values"),
    [
        ("command=run x\nnumprocs_start=1", ["x"], None),
        ("command=run n%(process_num)s0\nnumprocs_start=1", ["n{MemberNumber}0"], None),
        ("command=run %(process_num)s", ["{MemberValue}"], [str(number) for number in range(10)]),
        ("command=run 80%(process_num)02d", ["800{MemberValue}"], [str(number) for number in range(10)]),
        ("command=run %(process_num)02d\nnumprocs_start=1", ["{MemberValue}"], [f"{n:02}" for n in range(1, 11)]),
    ],
)
def test_numbered_processes_become_one_agent(settings: str, arguments: list[str], values: list[str] | None) -> None:
    result = translated({"a.conf": f"[program:a]\nnumprocs=2\nprocess_name=a%(process_num)d\n{settings}\n"})
    assert (result.command("a")[1:], result.keys("a", "processCount", "memberValues")) == (arguments, [2, values])
    assert ("a.conf:2 numprocs" in result.notes) == (values is not None)


def test_the_name_of_a_process_alone_does_not_split_an_agent() -> None:
    result = translated(
        {"a.conf": "[program:a]\ncommand=x %(process_num)s\nnumprocs=11\nprocess_name=%(process_num)02d"}
    )
    assert result.keys("a", "memberValues") == [[str(number) for number in range(22)]]
    assert "get no SUPERVISOR_PROCESS_NAME" in result.text


def test_processes_in_different_directories_become_agents_of_their_own() -> None:
    result = translated({"a.conf": "[program:a]\ncommand=x\nnumprocs=2\ndirectory=/srv/%(process_num)s\n"})
    assert [result.keys(name, "workingDirectory", "processCount") for name in ("a-1", "a-2")] == [
        ["/srv/0", None],
        ["/srv/1", None],
    ]
    assert "one agent for each process" in result.notes["a.conf:3 numprocs"]


def test_a_variable_is_expanded_before_the_command_is_split(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"OPTIONS": "-a 'b c'", "EMPTY": "", "TITLE": "a b"}.items():
        monkeypatch.setenv(name, value)
    command = 'run %(ENV_OPTIONS)s %(ENV_EMPTY)s "%(ENV_TITLE)s"'
    result = translated({"a.conf": f"[program:a]\ncommand={command}\n"})
    assert result.command("a") == ["run", "-a", "b c", "{env:TITLE}"]
    assert "OPTIONS has now" in result.text
    unset = translated({"a.conf": "[program:a]\ncommand=run %(ENV_UNSET)s\n"}, is_checked=False)
    assert "stays one argument" in unset.notes["a.conf:2 command"]


def test_variables_come_from_the_daemon_the_program_and_the_launcher(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COUNT", "4")
    result = translated(
        {
            "a.conf": """
                [supervisord]
                environment=A=1,B="x,y"
                [program:a]
                command=run %(ENV_B)s%(ENV_C)s
                environment=A='2',
                    C=z,PATH=/opt/bin:%(ENV_PATH)s,
                numprocs=%(ENV_COUNT)s
                """
        }
    )
    variables = {"A": "2", "B": "x,y", "C": "z", "PATH": "/opt/bin:{env:PATH}"}
    assert result.agents["a"]["environmentVariables"].items() > variables.items()
    assert result.command("a") == ["env", "run", "x,yz"]
    assert result.agents["a"]["processCount"] == 4
    assert "current value" in result.notes["a.conf:7 numprocs"]


def test_a_priority_waits_for_the_last_one_whose_programs_stay() -> None:
    programs = {"db": "priority=1", "task": "priority=2\nstartsecs=0", "off": "priority=3\nautostart=no", "web": ""}
    result = translated(
        {"a.conf": "".join(f"[program:{name}]\ncommand=x\n{more}\n" for name, more in programs.items())}
    )
    assert result.keys("web", "dependsOn") == result.keys("task", "dependsOn") == [{"db": "started"}]
    assert result.keys("off", "processCount") == [0]


def test_each_setting_without_a_counterpart_is_listed_with_its_line() -> None:
    result = translated(
        {
            "a.conf": """
                [inet_http_server]
                password=secret
                [eventlistener:memory]
                command=memmon
                [program:a]
                command=x
                exitcodes=2
                stdout_logfile=/dev/stdout
                stdout_logfile_maxbytes=0
                depends_on=b
                killasgroup=false
                """
        }
    )
    assert sorted(result.notes) == [
        "a.conf:1 [inet_http_server]",
        "a.conf:10 depends_on",
        "a.conf:11 killasgroup",
        "a.conf:3 [eventlistener:memory]",
        "a.conf:7 exitcodes",
        "a.conf:8 stdout_logfile",
        "a.conf:9 stdout_logfile_maxbytes",
    ]
    assert "# NOTE a.conf:7 exitcodes: 0 is always a normal end" in result.text
    assert result.keys("a", "logMaxMegabytes", "normalExitCodes") == [None, [2]]
    assert "secret" not in result.text


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("user=me", "a.conf:1: [program:a] has no command"),
        ("command=x 'y", "a.conf:2: command: a quote is not closed"),
        ("command=date +%s", "a.conf:2: command: a % begins no %(name)s; write %%"),
        ("command=x %(HOME)s", "write %(ENV_HOME)s"),
        ("command=x\nautorestart=always", "a.conf:3: autorestart: expected true, false or unexpected, found 'always'"),
        ("command=x\nenvironment=A=1 B=2", "a.conf:3: environment: expected NAME="),
        ("command=x\nnumprocs=99999999", "a.conf:3: numprocs: expected a number from 0 to"),
        ("command=x\nno sign", "a.conf:3: expected name=value"),
    ],
)
def test_a_fault_is_named_with_its_line(settings: str, message: str) -> None:
    assert message in refusal({"a.conf": f"[program:a]\n{settings}\n"})
