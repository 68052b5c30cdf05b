"""An asynchronous worker shares its process with a server."""

import asyncio
import signal

import drivers

import sendoff


@drivers.slow
def test_it_returns_scoped_sessions_connections_and_passes_on_the_servers_signal(new_store):
    from sqlalchemy import text
    from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, create_async_engine
    from sqlalchemy.orm import sessionmaker

    store = new_store("postgres").prepare()
    engine = create_async_engine("postgresql+asyncpg:" + store.url.partition(":")[2])
    sessions = sessionmaker(engine, class_=AsyncSession)
    scoped = async_scoped_session(sessions, asyncio.current_task)
    worker = sendoff.aio.Worker(sessions)

    @worker.subscribe("s", "t")
    async def handle(*_):
        await scoped.execute(text("SELECT 1"))
        signal.raise_signal(signal.SIGTERM)

    async def serve():
        await sendoff.aio.send_in_own_transaction(engine, "t")
        await asyncio.wait_for(worker.run(), 60)
        assert not scoped.registry.registry
        await engine.dispose()

    received = []
    previous = signal.signal(signal.SIGTERM, lambda number, _: received.append(number))
    loop = asyncio.new_event_loop()
    try:
        loop.run_until_complete(serve())
    finally:
        loop.close()
        signal.signal(signal.SIGTERM, previous)
    assert received == [signal.SIGTERM]
