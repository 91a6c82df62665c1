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
        old="self._last_read_tokens_file_signature, self._tokens_from_file = signature, ()",
        new="self._last_read_tokens_file_signature = signature",
        tests=("tests/e2e/api/test_guards.py",),
    ),
    Fault(
        name="api: a limited token gets errors as they are",
        file="web/api/app.py",
        old='return await filter_response(api_request, "error", _build_error_response(error))',
        new="return _build_error_response(error)",
        tests=_RIGHTS,
    ),
    Fault(
        name="api: a limited token gets streams as they are",
        file="web/api/rights.py",
        old="return StreamResult(_filter_stream_chunks(answer_filter, schema, answer.chunks))",
        new="return answer",
        tests=_RIGHTS,
    ),
    Fault(
        name="api: with `all`, a limited token commands every agent",
        file="web/api/app.py",
        old=(
            "api_request = replace(\n"
            "            api_request, selectors=await run_in_threadpool(limit_member_selectors_to_token"
            ", api_request)\n"
            "        )"
        ),
        new="pass",
        tests=_RIGHTS,
    ),
    Fault(
        name="api: new lines of a stream show secrets",
        file="web/api/streams.py",
        old="select_matching_lines(process, mask.mask_secrets_in_lines(found))",
        new="select_matching_lines(process, found)",
        tests=("tests/e2e/api/test_masked_logs.py",),
    ),
    Fault(
        name="api: a search tells what a masked secret is",
        file="web/api/streams.py",
        old="secrets=mask.read_secrets(),",
        new="",
        tests=("tests/e2e/api/test_masked_logs.py",),
    ),
    Fault(
        name="api: a client gets an answer that was begun before it asked",
        file="web/api/responses.py",
        old=(
            "del pending_responses[request_key]\n"
            "            with collect_remarks() as remarks:\n"
            "                document = await run_in_threadpool(answer, api_request)"
        ),
        new=(
            "with collect_remarks() as remarks:\n"
            "                document = await run_in_threadpool(answer, api_request)\n"
            "            del pending_responses[request_key]"
        ),
        tests=_SHARED,
    ),
    Fault(
        name="api: clients with different questions share an answer",
        file="web/api/responses.py",
        old="request_key = (api_request.selectors, api_request.token.agents, *api_request.values.items())",
        new="request_key = tuple(api_request.values.items())",
        tests=_SHARED,
    ),
    Fault(
        name="api: what a document lacks is in the log alone",
        file="web/api/responses.py",
        old="return build_json_response(document, remarks=remarks)",
        new="return build_json_response(document)",
        tests=_SHARED,
    ),
    Fault(
        name="api: the failure of a command is one of the server",
        file="web/api/command_subprocess.py",
        old="raise _ERRORS_BY_EXIT_CODE.get(result.returncode, OperationError)(message)",
        new="raise OperationError(message)",
        tests=_DOCUMENTS,
    ),
    Fault(
        name="api: only the first of several members is explained",
        file="web/api/read_operations.py",
        old='return {**first, "others": others} if others else first',
        new="return first",
        tests=_DOCUMENTS,
    ),
    Fault(
        name="api: a limited token does not get the description",
        file="web/api/openapi.py",
        old="        has_no_cluster_data=True,\n",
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
