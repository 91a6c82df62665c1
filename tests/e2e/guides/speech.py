"""What the guides that use examples/speech share."""

import re
import shutil
import subprocess
import sys

import pytest
from e2e.clusters.http_load import require_programs
from support.followed_page import BLOCK, GUIDES, follow, read_sections
from testbed.cluster import ROOT

QUICKER = {"settleSeconds: 30": "settleSeconds: 1"}
REQUEST = "curl -fsS -m 120 -w '\\n' --data-binary @app/sample.wav http://localhost:8000/transcribe"


def copy_example(home):
    """Make `app` as the first guide does. test_worker_pool.py follows that guide itself."""
    require_programs("flite")
    for package in ("pocketsphinx", "fastapi"):
        pytest.importorskip(package, reason="`make test-long` installs the model")
    app = shutil.copytree(ROOT / "examples" / "speech", home / "app")
    protoc = ("grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", "speech.proto")
    subprocess.run([sys.executable, "-m", *protoc], cwd=app, check=True)
    subprocess.run(["flite", "-voice", "slt", "-t", "hello world", "-o", "sample.wav"], cwd=app, check=True)


def write_app(home):
    """Make `app` with the files and edits of the guides for one machine, but run none of their commands."""
    copy_example(home)
    front = read_sections(
        GUIDES / "calling-a-pool.md", "Write a FastAPI front end", "Keep its port open during deploys"
    )
    text = (GUIDES / "running-a-pool.md").read_text() + front
    files = BLOCK.sub(lambda block: "" if block[1] in {"sh", ""} else block[0], text)
    follow(files, None, folder=home, given=QUICKER)


def list_processes(answers):
    return re.findall(r"process (\d+) in \w+: hello world", answers)
