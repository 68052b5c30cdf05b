"""A worker in FastAPI's lifespan. Run `uvicorn fastapi_app:app`, with an asynchronous SQLAlchemy URL in DATABASE_URL."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

import sendoff

engine = create_async_engine(os.environ["DATABASE_URL"])
sessions = async_sessionmaker(engine)
worker = sendoff.aio.Worker(sessions)


@worker.subscribe("billing", "orders.placed")
async def invoice(session: AsyncSession, message: sendoff.Message) -> None:
    await session.execute(text("INSERT INTO invoices VALUES (:item)"), message.json())


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with worker:
        yield
    await engine.dispose()


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{item}", status_code=201)
async def place_order(item: str) -> None:
    async with sessions.begin() as session:
        await sendoff.aio.send(session, "orders.placed", json={"item": item})
