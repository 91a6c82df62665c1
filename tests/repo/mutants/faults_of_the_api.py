"""Faults in the answers of the HTTP API, and in its description."""

from __future__ import annotations

from repo.mutants.planting import Fault

_SHARED = ("tests/e2e/api/test_shared_answers.py",)
_DOCUMENTS = ("tests/e2e/api/test_reading.py",)
_DESCRIPTION = ("tests/e2e/api/test_openapi.py",)
_RIGHTS = ("tests/e2e/api/test_rights.py",)

FAULTS_OF_THE_API = (
    Fault(
        name="api: a removed or broken tokens file leaves its tokens valid",
        file="web/api/server.py",
        old="self._read_as, self._tokens = signature, ()",
        new="self._read_as = signature",
        tests=("tests/e2e/api/test_guards.py",),
    ),
    Fault(
        name="api: a limited token gets errors as they are",
        file="web/api/app.py",
        old='return await limit_answer(asked, "error", _describe_failure(error))',
        new="return _describe_failure(error)",
        tests=_RIGHTS,
    ),
    Fault(
        name="api: a limited token gets streams as they are",
        file="web/api/rights.py",
        old="return Stream(_limit_pieces(limited, schema, answer.pieces))",
        new="return answer",
        tests=_RIGHTS,
    ),
    Fault(
        name="api: with `all`, a limited token commands every agent",
        file="web/api/app.py",
        old="asked = replace(asked, selectors=await run_in_threadpool(select_running, asked))",
        new="pass",
        tests=_RIGHTS,
    ),
    Fault(
        name="api: new lines of a stream show secrets",
        file="web/api/streams.py",
        old='"".join, _pieces(mask.apply(found)))',
        new='"".join, _pieces(found))',
        tests=("tests/e2e/api/test_masked_logs.py",),
    ),
    Fault(
        name="api: a client gets an answer that was begun before it asked",
        file="web/api/documents.py",
        old="""            del awaited[question]
            with collected_remarks() as remarks:
                document = await run_in_threadpool(answer, asked)
""",
        new="""            with collected_remarks() as remarks:
                document = await run_in_threadpool(answer, asked)
            del awaited[question]
""",
        tests=_SHARED,
    ),
    Fault(
        name="api: clients with different questions share an answer",
        file="web/api/documents.py",
        old="question = (asked.selectors, asked.token.agents, *asked.values.items())",
        new="question = tuple(asked.values.items())",
        tests=_SHARED,
    ),
    Fault(
        name="api: what a document lacks is in the log alone",
        file="web/api/documents.py",
        old="            return json_response(document, remarks=remarks)",
        new="            return json_response(document)",
        tests=_SHARED,
    ),
    Fault(
        name="api: the failure of a command is one of the server",
        file="web/api/own_process.py",
        old="raise _ERRORS.get(ended.returncode, OperationError)(said)",
        new="raise OperationError(said)",
        tests=_DOCUMENTS,
    ),
    Fault(
        name="api: only the first of several members is explained",
        file="web/api/reading.py",
        old='return {**first, "others": others} if others else first',
        new="return first",
        tests=_DOCUMENTS,
    ),
    Fault(
        name="api: a limited token does not get the description",
        file="web/api/openapi.py",
        old="        is_for_all=True,\n",
        new="",
        tests=_DESCRIPTION,
    ),
    Fault(
        name="api: a request with a wrong method is told that there is no such path",
        file="web/api/app.py",
        old="for each in OPERATIONS if each.path == path]",
        new="for each in OPERATIONS if each.path == path and each.method == method]",
        tests=_DESCRIPTION,
    ),
)
