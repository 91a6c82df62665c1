"""caller.py TARGET CREDENTIALS [SERVICE]: calls all the time, and prints who answers: a port, or an error.

With SERVICE it calls a server of `e2e.xds.xds_members`, more slowly, and every second call names one of a few users.
"""

from __future__ import annotations

import sys
import time
from itertools import count

import grpc

from quaestor_actors.rpc.load_reporting_pb2 import LoadReportRequest, LoadReportResponse

USERS = 24

target, credentials, *service = sys.argv[1:]
if credentials == "plain":
    channel = grpc.insecure_channel(target)
else:
    channel = grpc.secure_channel(target, grpc.xds_channel_credentials())
method = channel.unary_unary("/Worker/Call" if service else "/Quaestor.LoadReporting.LoadReportingGrpc/ReportLoad")
request = LoadReportRequest(service_name="Worker").SerializeToString()
for number in count():
    metadata = (("service", "".join(service)), ("user", str(number // 2 % USERS)))[: 1 + number % 2]
    try:
        answer = LoadReportResponse.FromString(method(request, timeout=10, metadata=metadata))
        print(answer.timestamp_ticks, flush=True)
    except grpc.RpcError as error:
        print("ERROR", error.code().name, error.details(), flush=True)
    time.sleep(0.005 if service else 0.002)
