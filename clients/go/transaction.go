package sendoff

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"sendoff/internal/driver"
)

const (
	// PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback.
	forbidCommit = "DECLARE sendoff_handler CURSOR WITH HOLD FOR SELECT current_setting('a Sendoff handler must not commit')"
	allowCommit  = "CLOSE sendoff_handler"
	// The server's limits come this long after ours, which gives the clearer error.
	serverMargin = 2 * time.Second
	cleanupTime  = 3 * time.Second
)

// inHandler is the key that marks a handler's context.
type inHandler struct{}

// claimed is a message with its claim on the delivery. Only a worker's has one.
type claimed struct {
	Delivery
	Seq, Claim int64
	GiveUp     *GiveUp `json:"give_up"`
}

// transaction applies those of its messages that the consumer's inbox lacks.
type transaction[Tx any] struct {
	*Client[Tx]
	consumer  string
	messages  []*claimed
	hasClaims bool
	// A worker reads these while an overdue handler may still be running.
	called, committed, lost atomic.Bool
}

// run rolls back on an error, a panic or the end of ctx.
func (t *transaction[Tx]) run(ctx context.Context, work func(context.Context, Tx, *claimed) error) error {
	session, err := t.driver.Acquire(ctx)
	if err != nil {
		return err
	}
	keep := context.AfterFunc(ctx, session.Abort)
	defer func() {
		if keep() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
			defer cancel()
			t.lost.Store(session.Release(ctx))
		}
	}()
	opening, closing := t.postgresStatements(ctx)
	tx, added, err := session.Begin(ctx, opening)
	if err != nil {
		return err
	}
	for i, message := range t.messages {
		call := func() error {
			t.called.Store(true)
			if err := work(context.WithValue(ctx, inHandler{}, true), tx, message); err != nil {
				return err
			}
			return t.storeResult(ctx, session, &message.Delivery)
		}
		switch {
		case t.dialect != driver.Postgres:
			err = t.admitGuarded(ctx, session, t.consumer, &message.Delivery, call)
		case added[i] == '1':
			// After one handler's ROLLBACK, the next one's writes would commit by themselves.
			if t.called.Load() {
				_, err = session.Exec(ctx, "MOVE 0 sendoff_handler")
			}
			if err = explain(err); err == nil {
				err = call()
			}
		}
		if err != nil {
			return err
		}
	}
	if err := t.finishWithoutPostgres(ctx, session); err != nil {
		return err
	}
	err = explain(session.Commit(ctx, closing))
	t.committed.Store(err == nil)
	return err
}

// postgresStatements go with BEGIN and COMMIT. The opening selects "1" for each new message, or else "0".
func (t *transaction[Tx]) postgresStatements(ctx context.Context) (opening, closing []driver.Statement) {
	if t.dialect != driver.Postgres {
		return nil, nil
	}
	opening, closing = []driver.Statement{{SQL: forbidCommit}}, []driver.Statement{{SQL: allowCommit}}
	var names []string
	if t.hasClaims {
		names = append(names, t.consumer)
		for _, m := range t.messages {
			names = append(names, m.Source, m.ID)
			check := "SELECT " + t.prefix + "delivery_check_claim($1::bigint, $2::bigint)"
			closing = append(closing, driver.Statement{SQL: check, Args: []any{m.Seq, m.Claim}})
		}
	}
	for i, name := range names {
		names[i] = `"` + hex.EncodeToString([]byte(name)) + `"`
	}
	// Without names, this only has the server end a transaction whose socket it never sees close.
	if deadline, ok := ctx.Deadline(); ok {
		limit := min(max(time.Until(deadline), 0).Milliseconds()+serverMargin.Milliseconds(), math.MaxInt32)
		begin := "SELECT " + t.prefix + "delivery_begin($1::text::text[], $2::integer)"
		opening = append(opening, driver.Statement{SQL: begin, Args: []any{"{" + strings.Join(names, ",") + "}", limit}})
	}
	if m := t.messages[0]; !t.hasClaims {
		admit := "SELECT " + t.prefix + "inbox_admit($1::text, $2::text, $3::text)::integer::text"
		opening = append(opening, driver.Statement{SQL: admit, Args: []any{t.consumer, m.Source, m.ID}})
	}
	return opening, closing
}

// finishWithoutPostgres does what PostgreSQL's functions do there.
func (t *transaction[Tx]) finishWithoutPostgres(ctx context.Context, db driver.Executor) error {
	if t.dialect == driver.Postgres {
		return nil
	}
	if !t.hasClaims {
		return t.sweep(ctx, db)
	}
	// One lookup for each, because a scan would lock other deliveries.
	sql := "SELECT 1 FROM sendoff_outbox_delivery WHERE seq = ? AND claim = ?"
	if t.dialect == driver.MySQL {
		sql += " LOCK IN SHARE MODE"
	}
	for _, m := range t.messages {
		if rows, err := db.Query(ctx, sql, m.Seq, m.Claim); err != nil {
			return err
		} else if len(rows) == 0 {
			return errors.New("the delivery was taken over or discarded")
		}
	}
	return nil
}

func (s *store) storeResult(ctx context.Context, db driver.Executor, d *Delivery) error {
	if d.result == nil || d.Subscriber == "" {
		return nil
	}
	sql := "REPLACE INTO sendoff_barrier_result VALUES (?, ?, ?, ?)"
	if s.dialect == driver.Postgres {
		sql = "INSERT INTO " + s.prefix + "barrier_result VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING"
	}
	_, err := db.Exec(ctx, sql, d.Batch(), d.ID, d.Subscriber, string(d.result))
	return err
}

// explain recognises the errors of a failed transaction and of a missing cursor.
func explain(err error) error {
	if state := sqlState(err); state == "25P02" || state == "34000" {
		return fmt.Errorf("%w: %w", ErrTxEnded, err)
	}
	return err
}
