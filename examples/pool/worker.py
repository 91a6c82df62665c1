"""Renders tiles of the Mandelbrot set, one at a time: worker.py PORT COLOUR."""

import logging
import sys

import grpc
from PIL import Image, ImageOps

from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer

MAX_ROUNDS = 255
tiles_pb2, tiles_pb2_grpc = grpc.protos_and_services("tiles.proto")
logging.basicConfig(level=logging.INFO, format="%(asctime)s process %(process)d %(message)s")


def count_rounds(point: complex) -> int:
    """Return how long a point takes to escape. One inside the set takes longest, and gets 0."""
    z = 0j
    for rounds in range(1, MAX_ROUNDS):
        if abs(z := z * z + point) > 2:  # noqa: PLR2004 - no point returns from there
            return rounds
    return 0


class Tiles(tiles_pb2_grpc.TilesServicer):
    def Render(self, tile: tiles_pb2.Tile, _context: grpc.ServicerContext) -> tiles_pb2.Pixels:
        logging.info("begins %s", tile.name)
        offsets = [number * tile.step for number in range(tile.size)]
        rounds = bytes(count_rounds(complex(tile.left + x, tile.top - y)) for y in offsets for x in offsets)
        grey = Image.frombytes("L", (tile.size, tile.size), rounds)
        rgb = ImageOps.colorize(grey, black="black", mid=sys.argv[2], white="white", midpoint=100).tobytes()
        logging.info("ends %s", tile.name)
        return tiles_pb2.Pixels(rgb=rgb)


load = ServiceLoad(request_capacity=1)
server = WorkerServer(port=int(sys.argv[1]), loads={"Tiles": load}, interceptors=[CountRequests(load)])
tiles_pb2_grpc.add_TilesServicer_to_server(Tiles(), server.grpc_server)
server.start()
server.wait()
