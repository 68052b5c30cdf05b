"""Alembic's environment, with a filter that hides Sendoff's tables from autogenerate."""

import os

from alembic import context
from sqlalchemy import MetaData, create_engine


def include_name(name: str | None, type_: str, _parents: object) -> bool:
    if type_ == "schema":
        return name != "sendoff"
    return not (type_ == "table" and (name or "").startswith("sendoff_"))


with create_engine(os.environ["SQLALCHEMY_URL"]).connect() as connection:
    context.configure(
        connection=connection,
        target_metadata=MetaData(),
        include_schemas=connection.dialect.name == "postgresql",
        include_name=include_name,
    )
    with context.begin_transaction():
        context.run_migrations()
