"""Sends sample.wav to the pool in many calls at once, and prints each result: python client.py CALLS TIMEOUT."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import speech_pb2
import speech_pb2_grpc

from quaestor_actors.client import Balancers, balanced_channel

calls, timeout = int(sys.argv[1]), float(sys.argv[2])
audio = speech_pb2.Audio(wav=Path(__file__).with_name("sample.wav").read_bytes())
addresses = os.environ.get("BALANCERS", "localhost:5150").split(",")


def transcribe(channel: grpc.Channel) -> str:
    try:
        answer = speech_pb2_grpc.SpeechStub(channel).Transcribe(audio, timeout=timeout)
    except grpc.RpcError as error:
        return error.code().name
    return f"{answer.worker}: {answer.text}"


with (
    Balancers(addresses) as balancers,
    balanced_channel("Speech", balancers) as channel,
):
    print(*ThreadPoolExecutor(calls).map(transcribe, [channel] * calls), sep="\n")
