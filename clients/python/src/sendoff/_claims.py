"""Keeps a handler from committing after its delivery was taken over or discarded."""

from collections.abc import Sequence

from ._drivers import Database
from ._errors import SendoffError

# The seq and the token of each.
Claims = Sequence[tuple[int, int]]

# Also the text of PostgreSQL's error.
_LOST = "the delivery was taken over or discarded"


async def check_claims(db: Database, claims: Claims, after: str = "") -> None:
    """Run it after the last handler: its locks would make a takeover wait. The statement `after` runs first."""
    if after and not (claims and db.runs_scripts):
        await db.execute(after)
        after = ""
    if not claims:
        return
    if db.dialect == "postgres":
        is_held = f"{db.name('delivery_check_claim')}(?, ?)"
    else:
        # One lookup for each, because a scan would lock other deliveries.
        lock = " LOCK IN SHARE MODE" if db.dialect == "mysql" else ""
        is_held = f"(SELECT claim FROM sendoff_outbox_delivery WHERE seq = ?{lock}) = ?"
    sql, values = f"SELECT {' AND '.join([is_held] * len(claims))} AS held", sum(claims, ())
    try:
        if after:
            await db.execute(f"{after}; {sql.replace('?', '%d') % values}")
            return
        if await db.query(sql, *values) == [(1,)]:
            return
    except Exception as error:
        if _LOST not in str(error):
            raise
    raise SendoffError(_LOST, "claim_lost")
