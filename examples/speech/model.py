"""The speech recogniser. It loads at import, and a call keeps a CPU busy for up to a second."""

import io
import os
import wave
from pathlib import Path

from pocketsphinx import Decoder

WORKER = f"process {os.getpid()} in {Path.cwd().name}"
decoder = Decoder()


def read_samples(file: bytes) -> bytes:
    """Raise a ValueError for a file that the model cannot take."""
    try:
        with wave.open(io.BytesIO(file)) as wav:
            samples = wav.readframes(-1) if wav.getparams()[:3] == (1, 2, 16000) else b""
    except wave.Error, EOFError, RuntimeError:
        samples = b""
    if not samples:
        raise ValueError("send a WAV file with 16 kHz, 16 bits, mono")
    return samples


def transcribe(samples: bytes) -> str:
    decoder.start_utt()
    try:
        decoder.process_raw(samples, full_utt=True)
    finally:
        decoder.end_utt()
    heard = decoder.hyp()
    return heard.hypstr if heard else ""
