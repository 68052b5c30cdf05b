package sendoff

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"

	"sendoff/internal/driver"
)

const (
	whereKey           = " WHERE consumer = ? AND source = ? AND id = ?"
	admissionsPerSweep = 10
)

// Handle applies a message once, however often it is delivered. It records the message in the consumer's inbox and calls
// apply in the same transaction, or skips a duplicate. An error, a panic or the end of ctx rolls back.
func (c *Client[Tx]) Handle(ctx context.Context, consumer, source, id string, apply func(context.Context, Tx) error) error {
	if err := cmp.Or(checkName("the consumer", consumer), checkText("the source", source, keyBytesMax), checkID("the id", id)); err != nil {
		return err
	}
	t := transaction[Tx]{Client: c, consumer: consumer, messages: []*claimed{{Delivery: Delivery{Source: source, ID: id}}}}
	err := t.run(ctx, func(ctx context.Context, tx Tx, _ *claimed) error { return apply(ctx, tx) })
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

// admitGuarded calls the handler of a new message on MySQL and SQLite, which cannot refuse a commit. So the inbox row
// has another name meanwhile, and an early commit does not mark the message as applied.
func (s *store) admitGuarded(ctx context.Context, db driver.Executor, consumer string, d *Delivery, call func() error) error {
	const savepoint = "SAVEPOINT sendoff_handler"
	onConflict, begin := "ON CONFLICT (consumer, source, id) DO NOTHING", savepoint
	if s.dialect == driver.MySQL {
		// The update must change the row: with clientFoundRows, an unchanged one counts as 1, like a new one.
		onConflict, begin = "ON DUPLICATE KEY UPDATE handled_at = handled_at + 1", "BEGIN"
	}
	count, err := db.Exec(ctx, "INSERT INTO sendoff_inbox (consumer, source, id) VALUES (?, ?, ?) "+onConflict, consumer, d.Source, d.ID)
	if err != nil || count != 1 {
		return err
	}
	rename := func(from, to string) error {
		count, err := db.Exec(ctx, "UPDATE sendoff_inbox SET consumer = ?"+whereKey, to, from, d.Source, d.ID)
		if err == nil && count != 1 {
			return ErrTxEnded
		}
		return err
	}
	alias := "_running." + rand.Text()
	if err := rename(consumer, alias); err != nil {
		return err
	}
	if _, err := db.Exec(ctx, savepoint); err != nil {
		return err
	}
	if err := call(); err != nil {
		return err
	}
	if err := rename(alias, consumer); err != nil {
		return err
	}
	if _, err := db.Exec(ctx, "RELEASE "+savepoint); err == nil {
		return nil
	}
	// The rest of a batch needs a transaction, as does SQLite's COMMIT.
	if _, err := db.Exec(ctx, begin); err != nil {
		return err
	}
	s.config.Logger.WarnContext(ctx, "sendoff: a handler committed, so a retry would repeat its work", "consumer", consumer, "id", d.ID)
	return nil
}

// sweep now and then deletes expired inbox rows on MySQL. The other databases do that themselves.
func (s *store) sweep(ctx context.Context, db driver.Executor) error {
	if s.dialect != driver.MySQL || s.admissions.Add(1)%admissionsPerSweep != 1 {
		return nil
	}
	rows, err := db.Query(ctx, "SELECT consumer, source, id, handled_at FROM sendoff_inbox WHERE handled_at < "+mysqlNow+
		" - (SELECT keep_for FROM sendoff_inbox_retention) ORDER BY handled_at LIMIT ?", 2*admissionsPerSweep)
	// Deleting a range would take gap locks, which block other consumers.
	for _, row := range rows {
		handledAt, _ := strconv.ParseInt(row[3], 10, 64)
		if _, err := db.Exec(ctx, "DELETE FROM sendoff_inbox"+whereKey+" AND handled_at = ?", row[0], row[1], row[2], handledAt); err != nil {
			return err
		}
	}
	return err
}
