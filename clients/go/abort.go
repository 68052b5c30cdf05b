package sendoff

import (
	"cmp"
	"context"

	"sendoff/internal/driver"
)

// Abort is Cancel for a message that may also be due or running. It reports whether the message was unfinished.
// After the commit, workers skip the message, and a running handler's context ends with the cause ErrAborted.
// A handler that still succeeds commits as usual. On PostgreSQL, the caller needs the role canceller.
func (c *Client[Tx]) Abort(ctx context.Context, tx Tx, source, id string) (bool, error) {
	source = cmp.Or(source, c.config.Source)
	if err := cmp.Or(checkName("the source", source), checkName("the id", id)); err != nil {
		return false, err
	}

	db := c.driver.Executor(tx)
	if c.dialect == driver.Postgres {
		rows, err := db.Query(ctx, "SELECT "+c.prefix+"outbox_abort($1::text, $2::text)::text", id, source)
		return err == nil && rows[0][0] == "true", err
	}

	if err := c.lockSQLite(ctx, db); err != nil {
		return false, err
	}

	// The search comes first, because it must see a delayed message before that is deleted.
	query, args := c.sharedQuery("abort-find", parameters{"id": id, "source": source})
	found, err := db.Query(ctx, query, args...)
	if err != nil {
		return false, err
	}

	isDeleted, err := c.Cancel(ctx, tx, source, id)
	if err != nil {
		return false, err
	}

	for _, row := range found {
		statement, args := c.sharedQuery("abort-insert", parameters{"id": id, "source": source, "is_deleted": asDigit(isDeleted),
			"sent_at": row[0], "created_at": row[1], "message_seq": row[2], "topic": row[3], "key": row[4]})
		if _, err := db.Exec(ctx, statement, args...); err != nil {
			return false, err
		}
	}
	return len(found) > 0 || isDeleted, nil
}
