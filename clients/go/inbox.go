package sendoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"sendoff/internal/driver"
)

const (
	whereKey           = " WHERE consumer = ? AND source = ? AND id = ?"
	admissionsPerSweep = 10
	sweepTime          = 5 * time.Second
)

// Handle applies a message once, however often it is delivered. It records the message in the consumer's inbox and calls
// apply in the same transaction, or skips a duplicate. An error, a panic or the end of ctx rolls back.
func (c *Client[Tx]) Handle(ctx context.Context, consumer, source, id string, apply func(context.Context, Tx) error) error {
	return c.handle(ctx, consumer, source, id, "", apply)
}

func (c *Client[Tx]) handle(ctx context.Context, consumer, source, id, topic string, apply func(context.Context, Tx) error) error {
	if err := cmp.Or(checkName("the consumer", consumer), checkText("the source", source, keyBytesMax), checkID("the id", id)); err != nil {
		return err
	}
	t := transaction[Tx]{Client: c, consumer: consumer, messages: []*claimed{{Source: source, ID: id}}}
	err := t.run(ctx, func(ctx context.Context, tx Tx, _ *claimed) error {
		ctx = context.WithValue(ctx, handledTopic{}, topic)
		return searchable(apply(ctx, c.driver.ForHandler(ctx, tx)))
	})
	if err == nil {
		c.sweep(ctx)
	}
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

// record adds a message's inbox row on MySQL and SQLite, and reports whether it is new.
func (s *store) record(ctx context.Context, db driver.Executor, consumer string, d *Delivery) (bool, error) {
	onConflict := "ON CONFLICT (consumer, source, id) DO NOTHING"
	if s.dialect == driver.MySQL {
		// The update must change the row: with clientFoundRows, an unchanged one counts as 1, like a new one.
		onConflict = "ON DUPLICATE KEY UPDATE handled_at = handled_at + 1"
	}

	count, err := db.Exec(ctx, "INSERT INTO sendoff_inbox (consumer, source, id) VALUES (?, ?, ?) "+onConflict, consumer, d.Source, d.ID)
	return count == 1, err
}

// sweep now and then deletes expired inbox rows, because no relay may be running. On SQLite, a trigger deletes them.
func (c *Client[Tx]) sweep(ctx context.Context) {
	if c.dialect == driver.SQLite || c.admissions.Add(1)%admissionsPerSweep != 1 {
		return
	}
	limited, cancel := context.WithTimeout(ctx, sweepTime)
	defer cancel()
	err := c.apart(limited, func(db driver.Executor) error { return c.deleteExpired(limited, db) })
	if err != nil && ctx.Err() == nil {
		c.logger.WarnContext(ctx, "sendoff: expired inbox rows could not be deleted", "error", err)
	}
}

// deleteExpiredRow leaves a subscriber's rows to its relay, which spares those of waiting deliveries.
const deleteExpiredRow = "DELETE FROM sendoff_inbox" + whereKey + " AND handled_at = ?" +
	" AND NOT EXISTS (SELECT 1 FROM sendoff_outbox_subscriber" +
	" WHERE name = SUBSTRING_INDEX(REPLACE(sendoff_inbox.consumer, '_running.', ''), ':', 1))"

func (s *store) deleteExpired(ctx context.Context, db driver.Executor) error {
	if s.dialect == driver.Postgres {
		_, err := db.Exec(ctx, "SELECT "+s.prefix+"inbox_prune($1::integer)", 10*admissionsPerSweep)
		return err
	}
	rows, err := db.Query(ctx, "SELECT consumer, source, id, handled_at FROM sendoff_inbox WHERE handled_at < "+mysqlNow+
		" - (SELECT keep_for FROM sendoff_inbox_retention) ORDER BY handled_at LIMIT ?", 2*admissionsPerSweep)
	// Deleting a range would take gap locks, which block other consumers.
	for _, row := range rows {
		handledAt, _ := strconv.ParseInt(row[3], 10, 64)
		if _, err := db.Exec(ctx, deleteExpiredRow, row[0], row[1], row[2], handledAt); err != nil {
			return err
		}
	}
	return err
}
