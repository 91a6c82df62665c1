"""Our protos in Go, and examples/go as the guide builds it, with a real balancer and server."""

import os
import queue
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import grpc
import pytest
from e2e.clusters.http_load import require_programs
from google.protobuf.wrappers_pb2 import BytesValue
from support.followed_page import GUIDES, follow, read_sections, shell
from support.grpc_servers import TinyServer, registration
from support.running_balancer import RunningBalancer
from testbed.cluster import ROOT
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.core.balancing.call_result import CallResult
from quaestor_actors.core.balancing.tally import Row
from quaestor_actors.core.balancing.timing import CLIENT_SILENCE_S
from quaestor_actors.core.spec import ServiceSpec

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

PROTOS = sorted(ROOT.glob("protos/*.proto"))
LIBRARIES = Path("/usr/share/gocode")
TRANSCRIPT = b"\x0a\x0bhello world\x12\x15process 8240 in front"
"""The two fields of the message, each with its tag and its length."""


class SpeechPool(TinyServer):
    """A server with one slot, and its balancer. Each call waits for a status in `replies`."""

    def __init__(self, stack):
        super().__init__(has_health=False)
        stack.callback(self.stop)
        self.requests, self.replies = [], queue.Queue()
        methods = {"Transcribe": grpc.unary_unary_rpc_method_handler(self._transcribe, BytesValue.FromString)}
        self._server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Speech", methods)])
        service = ServiceSpec(name="Speech", has_queue=True, request_capacity=1, max_waiting_calls=1)
        running = stack.enter_context(closing(RunningBalancer(services=(service,))))
        running.register(member := registration(self.port, service="Speech"))
        running.expect_offered(member)
        self.balancer, self.address = running.balancer, f"127.0.0.1:{running.port}"

    def _transcribe(self, request, context):
        self.requests.append(request.value)
        context.set_code(self.replies.get(timeout=PATIENCE_S))
        return TRANSCRIPT

    def measure_wait_s(self):
        ((_, _, oldest_s),) = self.balancer.measure_queues()
        return oldest_s

    def expect(self, *, held, **results):
        def read():
            (report,) = self.balancer.report_services()
            totals = Row(report["totals"])
            return report["slots"][0], {each: count for each in CallResult if (count := totals.count_calls(each))}

        wait_until(lambda: read() == (held, results), what=f"{held} slots in use, and the calls {results}")


def build_environment(gopath):
    """Return one in which Go takes Debian's libraries, and downloads nothing."""
    require_programs("go", "protoc", "protoc-gen-go", "protoc-gen-go-grpc")
    for package, directory in {
        "golang-google-grpc-dev": "google.golang.org/grpc",
        "golang-google-protobuf-dev": "google.golang.org/protobuf",
        "golang-github-golang-protobuf-1-5-dev": "github.com/golang/protobuf/internal/gengogrpc",
    }.items():
        if not (LIBRARIES / "src" / directory).is_dir():
            pytest.skip(f"missing: {package}; .ci/run installs it")
    (gopath / "src").mkdir()
    offline = {"GO111MODULE": "off", "GOPROXY": "off", "GOPATH": f"{gopath}:{LIBRARIES}", "CGO_ENABLED": "0"}
    # With -trimpath, the cache of an earlier run fits, whatever its directory was.
    return os.environ | offline | {"GOFLAGS": "-trimpath"}


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    """Follow the guide, and return the program that it builds."""
    gopath = tmp_path_factory.mktemp("go")
    environment, home = build_environment(gopath), gopath / "src"
    (home / "app").mkdir()
    (home / "app" / "speech.proto").symlink_to(ROOT / "examples" / "speech" / "speech.proto")
    (home / "app" / "sample.wav").touch()
    with ExitStack() as stack:
        pool = SpeechPool(stack)
        pool.replies.put(grpc.StatusCode.OK)
        given = {
            "shared/venv/share/quaestor-actors": f"{ROOT}/protos/service_discovery.proto {ROOT}",
            "go mod init client && go mod tidy": "true",
            "127.0.0.1:5150": pool.address,
        }
        reader = stack.enter_context(shell(home, environment, state=None))
        follow(read_sections(GUIDES / "calling-a-pool.md", "Call it from Go"), reader, folder=home, given=given)
    return home / "client" / "client"


@pytest.fixture
def pool():
    with ExitStack() as stack:
        yield SpeechPool(stack)


@pytest.fixture
def start(program, pool, tmp_path):
    with ExitStack() as stack:

        def start(request):
            (tmp_path / request).write_text(request)
            pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
            process = stack.enter_context(subprocess.Popen([program, pool.address, tmp_path / request], **pipes))
            stack.callback(process.kill)
            return process

        yield start


def read_output(process):
    return process.communicate(timeout=PATIENCE_S)[0]


@pytest.mark.parametrize("proto", PROTOS, ids=lambda each: each.stem)
def test__proto__compiles_without_options__in_a_package_of_its_own(proto, tmp_path):
    environment = build_environment(tmp_path)
    outputs = [f"--{plugin}_out={tmp_path}/src" for plugin in ("go", "go-grpc")]
    subprocess.run(["protoc", f"-I{ROOT}/protos", *outputs, *PROTOS], check=True)
    (stubs,) = tmp_path.rglob(f"{proto.stem}.pb.go")
    assert all(each.name.startswith(proto.stem) for each in stubs.parent.iterdir())
    subprocess.run(["go", "build"], cwd=stubs.parent, env=environment, check=True)


def test__long_call_and_long_wait__keep_their_slot_and_place__and_count_as_answered(pool, start):
    first = start("first")
    wait_until(lambda: pool.requests, what="the first call")
    second = start("second")
    wait_until(lambda: pool.measure_wait_s() > CLIENT_SILENCE_S + 1, what="a long wait behind the first call")
    assert pool.requests == [b"first"]
    assert "ResourceExhausted desc = 1 other clients wait already" in read_output(start("third"))
    for answered, process in enumerate((first, second), 1):
        pool.replies.put(grpc.StatusCode.OK)
        assert (read_output(process), process.returncode) == ("process 8240 in front: hello world\n", 0)
        pool.expect(held=2 - answered, answered=answered, refused=1)
    assert pool.requests == [b"first", b"second"]


@pytest.mark.parametrize(
    ("code", "result"), [("INVALID_ARGUMENT", "answered"), ("INTERNAL", "failed"), ("CANCELLED", "cancelled")]
)
def test__error__frees_the_slot_unless_the_member_may_work_on__and_counts_by_its_code(pool, start, code, result):
    pool.replies.put(grpc.StatusCode[code])
    assert start("bad").wait(PATIENCE_S) == 1
    pool.expect(held=int(result == "cancelled"), **{result: 1})
