package sendoff

import (
	"cmp"
	"context"
	"encoding/json"
	"strconv"

	"sendoff/internal/driver"
)

const (
	mysqlNow  = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"
	sqliteNow = "round((julianday('now') - 2440587.5) * 86400000) * 1000"
	isDelayed = "substr(topic, 1, 9) <> '$sendoff.' AND due_at > "
	// After a counter was set back, the key's seq may belong to another message.
	byKey        = " AND seq = (SELECT seq FROM sendoff_message_key WHERE id = ? AND source = ?) AND id = ? AND source = ?"
	hasNoTrigger = `SELECT 1 FROM information_schema.statistics
		WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox' AND index_name = 'sendoff_unique_id'`
)

// Cancel withdraws a delayed message if the transaction commits. An empty source means the client's.
// It returns false if there is no such message, or if it is due and may be in flight. For such a message, see Abort.
func (c *Client[Tx]) Cancel(ctx context.Context, tx Tx, source, id string) (bool, error) {
	db, source := c.driver.Executor(tx), cmp.Or(source, c.config.Source)
	err := cmp.Or(checkName("the source", source), checkName("the id", id))
	if err != nil {
		return false, err
	}
	var rows [][]string
	switch c.dialect {
	case driver.Postgres:
		rows, err = db.Query(ctx, "SELECT "+c.prefix+"cancel($1::text, $2::text)::text", id, source)
		return err == nil && rows[0][0] == "true", err
	case driver.MySQL:
		rows, err = cancelOnMySQL(ctx, db, source, id)
	case driver.SQLite:
		rows, err = db.Query(ctx, "DELETE FROM sendoff_outbox WHERE "+isDelayed+sqliteNow+byKey+" RETURNING headers", id, source, id, source)
	}
	if err != nil || len(rows) == 0 {
		return false, err
	}
	var headers map[string]any
	_ = json.Unmarshal([]byte(rows[0][0]), &headers) // Unreadable headers name no batch.
	if batch, _ := headers[batchHeader].(string); batch != "" {
		err = c.insert(ctx, db, c.Barrier(batch).command("report", fields{"members": []string{id}, "error": "cancelled"}))
	}
	return err == nil, err
}

// cancelOnMySQL returns the headers of the message that it deleted.
func cancelOnMySQL(ctx context.Context, db driver.Executor, source, id string) ([][]string, error) {
	// Looking first avoids a gap lock, which would block other senders.
	const find = "SELECT seq FROM sendoff_outbox WHERE " + isDelayed + mysqlNow
	rows, err := db.Query(ctx, find+byKey, id, source, id, source)
	if err == nil && len(rows) == 0 {
		if rows, err = db.Query(ctx, hasNoTrigger); len(rows) > 0 {
			rows, err = db.Query(ctx, find+" AND id = ? AND source = ?", id, source)
		}
	}
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	seq, _ := strconv.ParseInt(rows[0][0], 10, 64)
	// The DELETE reads the clock before it waits for a lock.
	if rows, err = db.Query(ctx, "SELECT headers FROM sendoff_outbox WHERE seq = ? FOR UPDATE", seq); err != nil {
		return nil, err
	}
	if count, err := db.Exec(ctx, "DELETE FROM sendoff_outbox WHERE seq = ? AND "+isDelayed+mysqlNow, seq); count != 1 {
		return nil, err
	}
	return rows, nil
}
