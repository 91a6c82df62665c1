"""A language model with random weights, which llama.cpp can run. It writes nonsense, and needs no download."""

from __future__ import annotations

from pathlib import Path

import gguf
import numpy as np

WIDTH = 64
LAYERS = 4
HEADS = 2
CONTEXT = 65536


def write_tiny_model(path: Path) -> None:
    """Write it as a GGUF file. It reads any text, byte by byte, and writes only printable ASCII."""
    writer = gguf.GGUFWriter(path, "llama")
    writer.add_context_length(CONTEXT)
    writer.add_embedding_length(WIDTH)
    writer.add_feed_forward_length(WIDTH)
    writer.add_block_count(LAYERS)
    writer.add_head_count(HEADS)
    writer.add_layer_norm_rms_eps(1e-5)

    special = {"<unk>": gguf.TokenType.UNKNOWN, "<s>": gguf.TokenType.CONTROL, "</s>": gguf.TokenType.CONTROL}
    tokens = special | {f"<0x{byte:02X}>": gguf.TokenType.BYTE for byte in range(256)}
    writer.add_tokenizer_model("llama")
    writer.add_token_list(list(tokens))
    writer.add_token_types(list(tokens.values()))

    random = np.random.default_rng(0)

    def draw(rows: int) -> np.ndarray:
        return random.standard_normal((rows, WIDTH), dtype=np.float32)

    # The other tokens are far less likely than the best of these: no text ends early, or is invalid UTF-8.
    output = np.zeros((len(tokens), WIDTH), dtype=np.float32)
    output[len(special) + ord(" ") : len(special) + ord("~") + 1] = draw(ord("~") + 1 - ord(" "))
    writer.add_tensor("output.weight", output)
    writer.add_tensor("token_embd.weight", draw(len(tokens)))
    writer.add_tensor("output_norm.weight", np.ones(WIDTH, dtype=np.float32))
    for layer in range(LAYERS):
        for name in ("attn_norm", "ffn_norm"):
            writer.add_tensor(f"blk.{layer}.{name}.weight", np.ones(WIDTH, dtype=np.float32))
        for name in ("attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"):
            writer.add_tensor(f"blk.{layer}.{name}.weight", draw(WIDTH) / WIDTH)

    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()
