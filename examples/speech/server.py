"""The model behind gRPC: python server.py HOST PORT."""

import sys
from concurrent.futures import ThreadPoolExecutor

import grpc
import model
import speech_pb2
import speech_pb2_grpc


class Speech(speech_pb2_grpc.SpeechServicer):
    def Transcribe(self, request: speech_pb2.Audio, context: grpc.ServicerContext) -> speech_pb2.Transcript:
        try:
            samples = model.read_samples(request.wav)
        except ValueError as error:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, str(error))
        text = model.transcribe(samples)
        return speech_pb2.Transcript(text=text, worker=model.WORKER)


if __name__ == "__main__":
    server = grpc.server(ThreadPoolExecutor(1))
    speech_pb2_grpc.add_SpeechServicer_to_server(Speech(), server)
    server.add_insecure_port(f"{sys.argv[1]}:{sys.argv[2]}")
    server.start()
    server.wait_for_termination()
