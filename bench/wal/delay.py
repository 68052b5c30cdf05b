"""A TCP proxy on loopback that delays everything it forwards."""

import asyncio
import contextlib
import socket
import threading
import time

CHUNK_BYTES = 256 << 10
# Small chunks must not limit the rate, so this is generous.
CHUNKS_IN_FLIGHT = 1024


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_IN_FLIGHT)

    async def receive() -> None:
        with contextlib.suppress(ConnectionError):
            while chunk := await reader.read(CHUNK_BYTES):
                await in_flight.put((time.monotonic() + delay, chunk))
        await in_flight.put((0.0, b""))

    receiving = asyncio.create_task(receive())
    with contextlib.suppress(ConnectionError):
        while True:
            due, chunk = await in_flight.get()
            if not chunk:
                break

            await asyncio.sleep(due - time.monotonic())
            writer.write(chunk)
            await writer.drain()

    receiving.cancel()
    writer.close()


def start(server_port: int, round_trip_ms: float) -> int:
    """Returns the proxy's port. It runs until the program ends."""
    listener = socket.create_server(("127.0.0.1", 0))
    delay = round_trip_ms / 2000

    async def connect(from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        from_server, to_server = await asyncio.open_connection("127.0.0.1", server_port)
        await asyncio.gather(_forward(from_client, to_server, delay), _forward(from_server, to_client, delay))

    async def serve() -> None:
        server = await asyncio.start_server(connect, sock=listener)
        await server.serve_forever()

    threading.Thread(target=lambda: asyncio.run(serve()), daemon=True).start()
    return int(listener.getsockname()[1])
