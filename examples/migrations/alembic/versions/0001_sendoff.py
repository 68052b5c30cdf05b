"""Create Sendoff's tables."""

from pathlib import Path

from alembic import op

revision = "0001"
down_revision = None


def upgrade() -> None:
    sql = Path(__file__).with_suffix(".sql").read_text()
    for statement in sql.split("-- end of statement"):
        if statement.strip():
            op.get_bind().exec_driver_sql(statement, execution_options={"no_parameters": True})
