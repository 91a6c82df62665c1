"""Paints a place of the Mandelbrot set into PLACE.png, again and again until Ctrl+C. Each tile is one call."""

import argparse
import logging
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count
from pathlib import Path

import grpc
from PIL import Image

from quaestor_actors.client import Balancers, balanced_channel

PLACES = {"seahorses": -0.7453 + 0.1127j, "elephants": 0.2925 + 0.0149j}
COLUMNS, ROWS, SIZE, STEP = 8, 5, 96, 0.00002
tiles_pb2, tiles_pb2_grpc = grpc.protos_and_services("tiles.proto")
logging.basicConfig(level=logging.INFO, format="%(message)s")
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("place", choices=PLACES)
parser.add_argument("--balancer", default="127.0.0.1:5150")
parser.add_argument("--threads", type=int, default=4, help="calls at once")
parser.add_argument("--timeout", type=float, default=60, help="seconds for a call, including its wait")
options, picture = parser.parse_args(), Image.new("RGB", (COLUMNS * SIZE, ROWS * SIZE))


def paint(number: int) -> None:
    x, y = number % COLUMNS * SIZE, number // COLUMNS % ROWS * SIZE
    corner = PLACES[options.place] + STEP * complex(x - picture.width / 2, picture.height / 2 - y)
    tile = tiles_pb2.Tile(name=f"{options.place}/{number}", left=corner.real, top=corner.imag, step=STEP, size=SIZE)
    try:
        pixels = tiles_pb2_grpc.TilesStub(channel).Render(tile, timeout=options.timeout)
    except grpc.RpcError as error:
        logging.warning("lost %s: %s", tile.name, error.details())
    else:
        picture.paste(Image.frombytes("RGB", (SIZE, SIZE), pixels.rgb), (x, y))
        logging.info("done %s", tile.name)


with (
    Balancers([options.balancer]) as balancers,
    balanced_channel("Tiles", balancers) as channel,
    ThreadPoolExecutor(options.threads) as threads,
    suppress(KeyboardInterrupt),
):
    for first in count(step=COLUMNS * ROWS):
        for _ in threads.map(paint, range(first, first + COLUMNS * ROWS)):
            picture.save(draft := Path(f".{options.place}.png"), compress_level=1)
            draft.replace(f"{options.place}.png")
