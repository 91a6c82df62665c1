"""The line that names the error, in output as real programs write it."""

from __future__ import annotations

import subprocess
import sys
import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.member.last_error import find_error_line

PYTHON = {
    "a missing module": (
        """
Traceback (most recent call last):
  File "/srv/shop/server.py", line 1, in <module>
    import shop
ModuleNotFoundError: No module named 'shop'
""",
        "ModuleNotFoundError: No module named 'shop'",
    ),
    "a message that ends with a link": (
        """
Traceback (most recent call last):
  File "/srv/shop/env.py", line 4, in <module>
    with create_engine(url).connect() as connection:
sqlalchemy.exc.OperationalError: (psycopg.OperationalError) connection failed: Connection refused
\tIs the server running on that host and accepting TCP/IP connections?
(Background on this error at: https://sqlalche.me/e/21/e3q8)
""",
        "sqlalchemy.exc.OperationalError: (psycopg.OperationalError) connection failed: Connection refused",
    ),
    "an exception group": (
        """
  + Exception Group Traceback (most recent call last):
  |   File "/srv/shop/server.py", line 7, in <module>
  |     asyncio.run(main())
  |   File "/usr/lib/python3.11/asyncio/taskgroups.py", line 145, in __aexit__
  |     raise me from None
  | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "/srv/shop/server.py", line 2, in listen
    |     raise ValueError("bad port 99999")
    | ValueError: bad port 99999
    +------------------------------------
""",
        "ValueError: bad port 99999",
    ),
    "a message of several lines": (
        """
Traceback (most recent call last):
  File "/srv/shop/server.py", line 1, in <module>
    raise QueryFailed("no rows\\nSELECT 1\\nFROM prices\\n\\nhint: check the schema")
shop.QueryFailed: no rows
SELECT 1
FROM prices

hint: check the schema
""",
        "shop.QueryFailed: no rows",
    ),
    "a list below a colon": (
        """
Traceback (most recent call last):
  File "/srv/shop/server.py", line 2, in <module>
    raise ConfigInvalid(faults)
ConfigInvalid: 2 problems in shop.yml:
  port: must be a number
  host: missing
""",
        "ConfigInvalid: 2 problems in shop.yml: port: must be a number",
    ),
    "a logged exception and a farewell": (
        """
2026-05-04 14:43:19,900 INFO root: starting
2026-05-04 14:43:19,901 ERROR root: cannot read the key
Traceback (most recent call last):
  File "/srv/shop/server.py", line 5, in <module>
    open("/etc/shop/key.pem")
FileNotFoundError: [Errno 2] No such file or directory: '/etc/shop/key.pem'
2026-05-04 14:43:19,901 INFO root: shutting down
""",
        "FileNotFoundError: [Errno 2] No such file or directory: '/etc/shop/key.pem'",
    ),
    "uvicorn, whose port is taken": (
        """
INFO:     Started server process [41]
INFO:     Waiting for application startup.
INFO:     Application startup complete.
ERROR:    [Errno 98] error while attempting to bind on address ('127.0.0.1', 8000): address already in use
INFO:     Waiting for application shutdown.
INFO:     Application shutdown complete.
""",
        "[Errno 98] error while attempting to bind on address ('127.0.0.1', 8000): address already in use",
    ),
    "uvicorn, whose application does not start": (
        """
INFO:     Waiting for application startup.
ERROR:    Traceback (most recent call last):
  File "/usr/lib/python3/site-packages/starlette/routing.py", line 693, in lifespan
    async with self.lifespan_context(app) as maybe_state:
  File "/srv/shop/app.py", line 9, in lifespan
    raise RuntimeError("the price list is empty")
RuntimeError: the price list is empty

ERROR:    Application startup failed. Exiting.
""",
        "RuntimeError: the price list is empty",
    ),
    "gunicorn, whose worker does not start": (
        """
[2026-05-04 14:00:01 +0000] [7] [INFO] Starting gunicorn 23.0.0
[2026-05-04 14:00:01 +0000] [9] [ERROR] Exception in worker process
Traceback (most recent call last):
  File "/usr/lib/python3/site-packages/gunicorn/util.py", line 370, in import_app
    mod = importlib.import_module(module)
ModuleNotFoundError: No module named 'shop'
[2026-05-04 14:00:01 +0000] [9] [INFO] Worker exiting (pid: 9)
[2026-05-04 14:00:01 +0000] [7] [ERROR] Worker (pid:9) exited with code 3
[2026-05-04 14:00:01 +0000] [7] [ERROR] Shutting down: Master
[2026-05-04 14:00:01 +0000] [7] [ERROR] Reason: Worker failed to boot.
""",
        "ModuleNotFoundError: No module named 'shop'",
    ),
}
OTHER_LANGUAGES = {
    "Node.js, a taken port": (
        """
node:events:502
      throw er; // Unhandled 'error' event
      ^

Error: listen EADDRINUSE: address already in use 127.0.0.1:5161
    at Server.setupListenHandle [as _listen2] (node:net:1908:16)
    at listenInCluster (node:net:1965:12)
Emitted 'error' event on Server instance at:
    at emitErrorNT (node:net:1944:8)
    at process.processTicksAndRejections (node:internal/process/task_queues:82:21) {
  code: 'EADDRINUSE',
  port: 5161
}

Node.js v20.20.2
""",
        "Error: listen EADDRINUSE: address already in use 127.0.0.1:5161",
    ),
    "Java, with a cause": (
        """
Exception in thread "main" java.lang.IllegalStateException: no key for tenant 7
	at shop.Server.load(Server.java:2)
	at shop.Server.main(Server.java:3)
Caused by: java.io.IOException: /etc/shop/key: denied
	... 2 more
""",
        "java.io.IOException: /etc/shop/key: denied",
    ),
    "Spring Boot": (
        """
***************************
APPLICATION FAILED TO START
***************************

Description:

Web server failed to start. Port 8080 was already in use.

Action:

Identify and stop the process that's listening on port 8080 or configure this application to listen on another port.
""",
        "Web server failed to start. Port 8080 was already in use.",
    ),
    "C++": (
        """
terminate called after throwing an instance of 'std::runtime_error'
  what():  cannot open ledger: No such file
""",
        "cannot open ledger: No such file",
    ),
    "Go, a panic": (
        """
panic: runtime error: index out of range [5] with length 3

goroutine 1 [running]:
main.(*Shop).load(0xc000012345, {0x1, 0x2})
	/srv/shop/main.go:7 +0x1d
main.main()
	/srv/shop/main.go:12 +0x25
exit status 2
""",
        "panic: runtime error: index out of range [5] with length 3",
    ),
    "Go, log.Fatal": (
        "2026/05/04 14:00:00 listen tcp :5161: bind: address already in use",
        "listen tcp :5161: bind: address already in use",
    ),
    "Rust": (
        """
thread 'main' (7115) panicked at src/main.rs:14:10:
the price list has no euro
note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace
""",
        "the price list has no euro",
    ),
    "a shell": ("server.sh: line 2: shopd: command not found", "server.sh: line 2: shopd: command not found"),
    ".NET": (
        """
Unhandled exception. System.IO.FileNotFoundException: Could not find file '/srv/shop/prices.csv'.
   at System.IO.File.OpenRead(String path)
   at Program.Main(String[] args)
""",
        "System.IO.FileNotFoundException: Could not find file '/srv/shop/prices.csv'.",
    ),
}
LOGS = {
    "JSON": (
        '{"time":"2026-05-04T14:00:00Z","level":"ERROR","msg":"cannot open the ledger","err":"permission denied"}',
        "cannot open the ledger: permission denied",
    ),
    "JSON of pino": (
        """
{"level":30,"time":1777903200000,"pid":7,"msg":"starting"}
{"level":60,"time":1777903200001,"err":{"type":"Error","message":"no database","stack":"Error: ..."},"msg":"bye"}
""",
        "bye: no database",
    ),
    "logfmt": (
        'time=2026-05-04T14:00:00Z level=fatal msg="cannot listen" err="port 99999"',
        "cannot listen: port 99999",
    ),
    "Google's": (
        "E1222 14:43:20.129542    6620 add_port.cc:83] Failed to add port to server: No address added",
        "Failed to add port to server: No address added",
    ),
    "a logger's name first": ("2026-05-04 14:00:00,123 - shop.db - ERROR - the schema is old", "the schema is old"),
    "nginx": (
        "2026/05/04 14:00:00 [emerg] 7#7: bind() to 0.0.0.0:80 failed (98: Address already in use)",
        "7#7: bind() to 0.0.0.0:80 failed (98: Address already in use)",
    ),
}
SUMMARIES_AND_HEADINGS = {
    "gunicorn, whose master logs on after the error": (
        """
[2026-05-04 10:20:45 +0000] [4] [INFO] Booting worker with pid: 4
[2026-05-04 10:20:45 +0000] [4] [ERROR] Exception in worker process
Traceback (most recent call last):
  File "<frozen importlib._bootstrap>", line 1140, in _find_and_load_unlocked
ModuleNotFoundError: No module named 'nope'
No module named 'nope'
[2026-05-04 10:20:45 +0000] [4] [INFO] Worker exiting (pid: 4)
[2026-05-04 10:20:45 +0000] [0] [ERROR] Worker (pid:4) exited with code 3.
[2026-05-04 10:20:45 +0000] [0] [INFO] Control socket listening at /run/gunicorn.ctl
[2026-05-04 10:20:45 +0000] [0] [ERROR] Shutting down: Master
[2026-05-04 10:20:45 +0000] [0] [ERROR] Reason: Worker failed to boot.
""",
        "No module named 'nope'",
    ),
    "gunicorn, a taken port": (
        """
[2026-05-04 10:20:49 +0000] [1] [ERROR] Connection in use: ('127.0.0.1', 32401)
[2026-05-04 10:20:49 +0000] [1] [ERROR] connection to ('127.0.0.1', 32401) failed: [Errno 98] \
Address already in use
[2026-05-04 10:20:50 +0000] [1] [ERROR] Can't connect to ('127.0.0.1', 32401)
""",
        "connection to ('127.0.0.1', 32401) failed: [Errno 98] Address already in use",
    ),
    "nginx, a taken port": (
        """
2026/12/29 10:20:45 [emerg] 13132#13132: bind() to 127.0.0.1:32401 failed (98: Address already in use)
2026/12/29 10:20:45 [emerg] 13132#13132: still could not bind()
""",
        "13132#13132: bind() to 127.0.0.1:32401 failed (98: Address already in use)",
    ),
    "Redis, a taken port": (
        """
7:M 4 May 2026 10:20:48.390 * monotonic clock: POSIX clock_gettime
7:M 4 May 2026 10:20:48.390 # Warning: Could not create server TCP listening socket *:32401: bind: \
Address already in use
7:M 4 May 2026 10:20:48.390 # Failed listening on port 32401 (TCP), aborting.
""",
        "Warning: Could not create server TCP listening socket *:32401: bind: Address already in use",
    ),
    "Redis, a bad directive": (
        """
*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***
Reading the configuration file, at line 4
>>> 'nosuch "1"'
Bad directive or wrong number of arguments
""",
        (
            "Bad directive or wrong number of arguments (FATAL CONFIG FILE ERROR (Redis 7.0.15), "
            "Reading the configuration file, at line 4, >>> 'nosuch \"1\"')"
        ),
    ),
    "PostgreSQL, with a hint": (
        """
2026-05-04 14:00:00.120 UTC [812] FATAL:  lock file "postmaster.pid" already exists
2026-05-04 14:00:00.120 UTC [812] HINT:  Is another postmaster (PID 97) running in data directory "/srv/db"?
""",
        'lock file "postmaster.pid" already exists',
    ),
    "PostgreSQL, with a detail": (
        """
2026-05-04 14:00:00.120 UTC [812] FATAL:  data directory "/srv/db" has invalid permissions
2026-05-04 14:00:00.120 UTC [812] DETAIL:  Permissions should be u=rwx (0700) or u=rwx,g=rx (0750).
""",
        'data directory "/srv/db" has invalid permissions',
    ),
    "Java, a small heap": (
        """
Error occurred during initialization of VM
Too small maximum heap
""",
        "Too small maximum heap (Error occurred during initialization of VM)",
    ),
    "Java, a wrong option": (
        """
Unrecognized option: -Xfoo
Error: Could not create the Java Virtual Machine.
Error: A fatal exception has occurred. Program will exit.
""",
        "Unrecognized option: -Xfoo",
    ),
    "an earlier error about something else": (
        """
ERROR cache at 10.0.0.7:6379: Connection refused
FATAL cannot load schema 12 from 10.0.0.7:5432
""",
        "cannot load schema 12 from 10.0.0.7:5432",
    ),
    "an error that it got over, and a summary": (
        """
ERROR port 5432: Connection refused
INFO connected
ERROR cannot log in at port 5432
""",
        "cannot log in at port 5432",
    ),
    "a heading alone": (
        """
Error occurred during initialization of VM
""",
        "Error occurred during initialization of VM",
    ),
}
SILENT = {
    "nothing": "",
    "ordinary output": "Shop serves on 5161",
    "an error, and then it went on": """
2026-05-04 14:43:19,900 ERROR root: payment 17 failed
2026-05-04 14:43:19,901 INFO root: request 18 served
""",
    "an error, and then requests without levels": """
Error: payment 17 failed
request 18 served
request 19 served
request 20 served
request 21 served
""",
    "an error long before a farewell": """
2026-05-04 14:43:19 ERROR payment 17 failed
2026-05-04 16:00:00 INFO shutting down
""",
    "an error on the day before": """
2026-05-03 16:00:00 ERROR payment 17 failed
2026-05-04 16:00:00 INFO shutting down
""",
    "a warning": "/srv/shop/server.py:3: UserWarning: this will fail in 4.0\n  warnings.warn(text)",
    "JSON, and then it went on": '{"level":"error","msg":"payment failed"}\n{"level":"info","msg":"request served"}',
}


@pytest.mark.parametrize("what", [*PYTHON, *OTHER_LANGUAGES, *LOGS, *SUMMARIES_AND_HEADINGS])
def test__error__is_the_line_that_names_it(what: str) -> None:
    output, error = {**PYTHON, **OTHER_LANGUAGES, **LOGS, **SUMMARIES_AND_HEADINGS}[what]
    assert find_error_line(output.split("\n")) == error


@pytest.mark.parametrize("what", SILENT)
def test__no_error_at_the_end__names_none(what: str) -> None:
    assert find_error_line(SILENT[what].split("\n")) == ""


@pytest.mark.parametrize(
    ("program", "error"),
    [
        ("def f(:", "SyntaxError: invalid syntax"),
        ("try:\n  {}['EUR']\nexcept KeyError as e:\n  raise RuntimeError('no price') from e", "RuntimeError: no price"),
        ("class Odd(Exception): pass\nraise Odd('as it is')", "Odd: as it is"),
        ("def f(n): f(n)\nf(0)", "RecursionError: maximum recursion depth exceeded"),
        (
            "from argparse import *\na = ArgumentParser('s')\na.add_argument('--port', required=True)\na.parse_args()",
            "s: error: the following arguments are required: --port",
        ),
        ("import faulthandler, os\nfaulthandler.enable()\nos.abort()", "Fatal Python error: Aborted"),
        ("import sys\nprint('ready')\nsys.exit(3)", ""),
    ],
)
def test__python_of_this_machine__says_so(program: str, error: str) -> None:
    run = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert run.returncode != 0
    assert find_error_line((run.stdout + run.stderr).split("\n")) == error


PIECES = st.sampled_from(
    [
        "  File ",
        '"x", line 1',
        "level=",
        'msg="',
        "{",
        "[",
        "(",
        " - ",
        "-",
        "a a a a a a",
        "12:34:56 ",
        "\t",
        "          ",
        "'",
        "thread '",
        "' panicked at ",
        ":",
        "Error",
        "INFO",
        "\nWarning: ",
        "main.go:1",
        "/a",
        "*** ",
        "\n",
        "\x00",
        "\\",
        '"',
        "99999999999999999999",
        "2026-05-04T12:34:56",
        "E1222 12:34:56.1  6 a.cc:1] ",
    ]
)


@given(st.lists(PIECES | st.text(max_size=9), max_size=12), st.integers(1, 4000))
def test__anything__is_read_quickly(pieces: list[str], times: int) -> None:
    output = ("".join(pieces) * times)[: 32 << 10]
    began = time.thread_time()
    found = find_error_line(output.split("\n"))
    assert time.thread_time() - began < 0.5
    assert len(found) <= len(output)


def test__link_between_two_tracebacks__is_no_error() -> None:
    failed = ["Traceback (most recent call last):", '  File "a.py", line 1', "HaltServer: Worker failed to boot."]
    link = "During handling of the above exception, another exception occurred:"
    assert "During" not in find_error_line([*failed, "", link, "", *failed])


def test__mariadb__names_its_error_above_aborting():
    cause = "Can't start server: Bind on TCP/IP port. Got error: 98: Address already in use"
    lines = [f"2027-01-02  8:15:02 0 [ERROR] {each}" for each in (cause, "Aborting")]
    assert (find_error_line(lines), find_error_line(lines[1:])) == (cause, "Aborting")
