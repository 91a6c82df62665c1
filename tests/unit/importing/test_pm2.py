"""What the settings of pm2 become, and which JavaScript is understood without running it."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from testbed.command_line import quaestor
from unit.importing.imports import refusal, translated, write

FILE = "ecosystem.config.js"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (FILE, "module.exports = {apps: [{name: 'a', script: 'a.js', args: '-p 1'}]}"),
        ("a.mjs", "const app = {name: `a`, script: 'a.js', args: ['-p', 1]};\nexport default {apps: [app]};"),
        (FILE, "exports.apps = [];\nexports.apps.push({script: 'a.js', args: '-p ' + 1})"),
        (
            FILE,
            (
                "const app = (name, {port = 1} = {}) => ({name, script: `${name}.js`, args: `-p ${port}`});\n"
                "module.exports = {apps: ['a', false].filter(Boolean).map(name => app(name))}"
            ),
        ),
        (
            FILE,
            (
                "function app(n) { const base = {script: 'a.js'}; return {...base, args: ['-p', n].join(' ')} }\n"
                "module.exports = [app(2 - 1)]"
            ),
        ),
        ("process.json", '{\n\t"apps": [{"script": "a.js", "args": "-p 1"}]\n}'),
        ("process.json", "// pm2 reads this as JavaScript.\n{apps: [{script: 'a.js', args: '-p 1',}]}"),
        ("process.yml", "apps:\n  - script: a.js\n    args: -p 1\n"),
    ],
)
def test_each_form_gives_the_same_agent(name: str, text: str) -> None:
    result = translated({name: text, "a.js": ""})
    assert result.command("a") == ["node", "a.js", "-p", "1"]
    assert result.keys("a", "restart", "stopSignal", "maxShutdownTimeSeconds") == ["permanent", "SIGINT", 1.6]
    assert result.notes == {}


def test_paths_and_variables_are_followed(folder: Path) -> None:
    result = translated(
        {
            f"app/{FILE}": r"""
                const {join} = require('node:path');
                require('dotenv').config({path: join(__dirname, 'own.env')});
                module.exports = {apps: [{
                  name: 'a', script: join(__dirname, 'bin', 'a.py'), interpreter: 'venv/bin/python', cwd: '../work',
                  env: {...process.env, PORT: process.env.A_PORT || 3000, ZONE: process.env.ZONE, B: process.env.ZONE,
                        ON: true, TEXT: 'a\tb\u00e4\ud83d\ude00'},
                  env_live: {ON: false},
                }]};
                """,
            "app/own.env": "ZONE=k\n",
            "work/.keep": "",
        },
        profile="live",
    )
    assert result.command("a") == ["./work/venv/bin/python", f"{folder}/app/bin/a.py"]
    assert result.keys("a", "workingDirectory", "envFile") == ["./work", "./app/own.env"]
    assert result.agents["a"]["environmentVariables"] == {
        "PORT": "{env:A_PORT:-3000}",
        "B": "{env:ZONE:-k}",
        "ON": "false",
        "TEXT": "a\tb\u00e4\U0001f600",
        "NODE_APP_INSTANCE": "0",
        "PYTHONUNBUFFERED": "1",
    }


def test_what_only_a_run_could_tell_is_listed_and_does_not_run() -> None:
    result = translated(
        {
            FILE: """
                require('fs').writeFileSync('ran', '');
                let mode = 'test';
                if (process.env.LIVE) { mode = 'live' }
                module.exports = {apps: [require('./other'), {script: 'a.js',
                  kill_timeout: process.env.LIVE ? 1 : 2,
                  env: {MODE: mode, NEXT: Number(process.env.PORT) + 1, ...require('./env')}}]};
                """,
            "a.js": "",
        }
    )
    places = ["1 a statement", "3 a statement", "4 an app", "5 kill_timeout", "6 env.... (line 6)", "6 env.MODE"]
    places.append("6 env.NEXT")
    assert sorted(result.notes) == [f"{FILE}:{place}" for place in places]
    assert "MODE" not in result.agents["a"]["environmentVariables"]
    assert not Path("ran").exists()


def test_instances_restarts_and_schedules() -> None:
    result = translated(
        {
            FILE: """
                module.exports = {apps: [
                  {name: 'shared', script: 'a.js', instances: 'max', exp_backoff_restart_delay: 100},
                  {name: 'own', script: 'a.js', instances: 2, exec_mode: 'fork', increment_var: 'N', env: {N: 7}},
                  {name: 'job', script: 'a.sh', cron_restart: '0 */5 * * * *', autorestart: false},
                  {name: 'shell', script: 'npm start | cat', max_memory_restart: '1G', stop_exit_codes: [0, 2]},
                  {name: 'web', script: 'a.sh', instances: 6, increment_var: 'PORT', port: 3005, treekill: false},
                ]};
                """
        }
    )
    assert result.keys("shared", "processCount", "backoffInitialSeconds", "backoffFactor") == [None, 0.1, 1.5]
    assert "share a port" in result.notes[f"{FILE}:2 instances"]
    assert [result.agents[f"own-{number}"]["environmentVariables"] for number in (1, 2)] == [
        {"N": "7", "NODE_APP_INSTANCE": "0"},
        {"N": "8", "NODE_APP_INSTANCE": "1"},
    ]
    assert result.keys("web", "processCount", "ports", "environmentVariables", "stopSignalTarget") == [
        6,
        [*range(3005, 3011)],
        {"PORT": "{Port}", "NODE_APP_INSTANCE": "{MemberValue}"},
        "main",
    ]
    assert (result.command("job"), result.keys("job", "schedule")) == (["bash", "a.sh"], ["*/5 * * * *"])
    assert result.command("shell") == ["bash", "-c", "npm start | cat"]
    assert result.keys("shell", "recyclingMemoryMegabytes", "restart", "normalExitCodes") == [1074, "transient", [2]]


@pytest.mark.parametrize(
    ("script", "directory", "notes"),
    [
        ("app.sh", ".", []),
        ("shop/app.sh", "./shop", []),
        ("shop/config/app.sh", "./shop/config", []),
        ("other.sh", "./shop/config", ["cwd", "script"]),
    ],
)
def test_relative_paths_begin_where_the_script_is_found(script: str, directory: str, notes: list[str]) -> None:
    result = translated({"shop/config/pm2.yaml": "apps: [{script: ./app.sh}]", script: ""})
    assert result.keys("app", "workingDirectory") == [directory]
    assert sorted(result.notes) == [f"shop/config/pm2.yaml:1 {name}" for name in notes]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("module.exports = {\napps: [{name: 'a'\nscript: 'a.js'}]}", "not valid JavaScript"),
        ("module.exports = {\napps: [{name: 'a'}]}", f"{FILE}:2: an app has no script"),
        ("module.exports = load()", "only running the JavaScript could tell"),
        ("const f = () => f(); module.exports = f()", "computes too much"),
    ],
)
def test_a_file_without_apps_is_refused(text: str, message: str) -> None:
    assert message in refusal({FILE: text})


def test_the_missing_parser_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "quaestor_actors.importing.formats.javascript", None)
    write({FILE: "module.exports = {script: 'a.js'}"})
    answer = quaestor("import", FILE)
    assert (answer.code, "add the extra `import` with: " in answer.err) == (1, True)
