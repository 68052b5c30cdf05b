package sendoff

import (
	"context"
	"database/sql"
	"encoding/hex"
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
	checkCursor  = "MOVE 0 sendoff_handler"
	// The server's limits come this long after ours, which gives the clearer error.
	serverMargin = 2 * time.Second
	cleanupTime  = 3 * time.Second
	// After a restart or a switchover, a pool can hand out several useless connections in a row. A larger pool gets more tries.
	connectionsMax = 10
)

// handledTopic is the key that marks a handler's context. Its value is the message's topic, or empty if that is unknown.
type handledTopic struct{}

// claimed is a message with its claim on the delivery. Only a worker's has one.
type claimed struct {
	Delivery
	Seq, Claim int64
	SentAtUs   int64           `json:"sent_at_us"`
	GiveUp     *GiveUp         `json:"give_up"`
	ctx        context.Context // Has the span of a worker's attempt.
	aborted    context.Context // Ends if the message or its batch is aborted.
	abort      context.CancelFunc
}

// transaction applies those of its messages that the consumer's inbox lacks.
type transaction[Tx any] struct {
	*Client[Tx]
	consumer  string
	messages  []*claimed
	hasClaims bool
	isolation sql.IsolationLevel
	poolSize  int
	// A worker reads these while an overdue handler may still be running.
	called, committed, lost atomic.Bool
	// Whether the latest connection led to a former primary, and whether any did.
	stale, hasDiscarded atomic.Bool
}

// run rolls back on an error, a panic or the end of ctx.
func (t *transaction[Tx]) run(ctx context.Context, work func(context.Context, Tx, *claimed) error) error {
	for tries := 1; ; tries++ {
		session, err := t.driver.Acquire(ctx)
		if err != nil {
			return err
		}
		err = t.runOn(ctx, session, work)
		if err == nil || t.called.Load() || !t.lost.Load() || tries >= max(connectionsMax, t.poolSize+1) {
			return err
		}
	}
}

func (t *transaction[Tx]) runOn(ctx context.Context, session driver.Session[Tx], work func(context.Context, Tx, *claimed) error) (err error) {
	keep := context.AfterFunc(ctx, session.Abort)
	defer func() {
		t.stale.Store(t.hasClaims && !t.called.Load() && isReadOnly(err))
		switch {
		case !keep():
		case t.stale.Load():
			session.Discard()
			t.hasDiscarded.Store(true)
			t.lost.Store(true)
		default:
			t.lost.Store(releaseSession(ctx, session))
		}
	}()
	opening, closing := t.postgresStatements(ctx)
	tx, added, err := session.Begin(ctx, t.isolation, opening)
	if err != nil {
		return err
	}

	// A session that sees the end of its transaction refuses the handler's later statements.
	guard := func(work func() error) error { return work() }
	if t.dialect == driver.Postgres && !session.SeesOpenTx() {
		guard = func(work func() error) error { return t.guardCursor(ctx, tx, work) }
	}

	for i, message := range t.messages {
		call := func() error {
			t.called.Store(true)
			if err := work(ctx, tx, message); err != nil {
				return err
			}
			if message.resultToKeep() != "" {
				closing = append(closing, t.keepResult(message))
			}
			return t.storeMemberResult(ctx, session, &message.Delivery)
		}
		switch {
		case t.dialect != driver.Postgres:
			err = t.admitGuarded(ctx, session, tx, &message.Delivery, call)
		case added[i] == '1':
			// After one handler's ROLLBACK, the next one's writes would commit by themselves.
			if t.called.Load() && !session.SeesOpenTx() {
				err = guard(func() error {
					_, err := session.Exec(ctx, checkCursor)
					return explain(err)
				})
			}
			if err == nil {
				err = guard(call)
			}
		}
		if err != nil {
			return err
		}
	}
	if err := t.checkClaims(ctx, session); err != nil {
		return err
	}
	err = explain(session.Commit(ctx, closing))
	t.committed.Store(err == nil)
	if sqlState(err) == invalidCursorName {
		// Any other error may have come after the closing statements had closed the cursor.
		return guard(func() error { return err })
	}
	return err
}

// releaseSession rolls back even if ctx has ended.
func releaseSession[Tx any](ctx context.Context, session driver.Session[Tx]) (lost bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTime)
	defer cancel()
	return session.Release(ctx)
}

// apart runs the client's own statements in a transaction that has no handler.
func (c *Client[Tx]) apart(ctx context.Context, work func(driver.Executor) error) error {
	session, err := c.driver.Acquire(ctx)
	if err != nil {
		return err
	}
	defer releaseSession(ctx, session)
	isolation := sql.LevelDefault
	if c.dialect == driver.Postgres {
		isolation = sql.LevelReadCommitted // A serializable read could fail the handlers' transactions.
	}
	if _, _, err := session.Begin(ctx, isolation, nil); err != nil {
		return err
	}
	if err := work(session); err != nil {
		return err
	}
	return session.Commit(ctx, nil)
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
		var checks []string
		var claims []any
		for _, m := range t.messages {
			names, claims = append(names, m.Source, m.ID), append(claims, m.Seq, m.Claim)
			checks = append(checks, fmt.Sprintf("%sdelivery_check_claim($%d::bigint, $%d::bigint)", t.prefix, len(claims)-1, len(claims)))
		}
		closing = append(closing, driver.Statement{SQL: "SELECT " + strings.Join(checks, " AND "), Args: claims})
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
		// The function inbox_admit would also sweep.
		admit := "WITH added AS (INSERT INTO " + t.prefix + `inbox (consumer, source, id) VALUES ($1::text, $2::text, $3::text)
			ON CONFLICT DO NOTHING RETURNING 1) SELECT count(*)::text FROM added`
		opening = append(opening, driver.Statement{SQL: admit, Args: []any{t.consumer, m.Source, m.ID}})
	}
	return opening, closing
}

// checkClaims does on MySQL and SQLite what the closing statements do on PostgreSQL.
func (t *transaction[Tx]) checkClaims(ctx context.Context, db driver.Executor) error {
	if t.dialect == driver.Postgres || !t.hasClaims {
		return nil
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
			return ErrClaimLost
		}
	}
	return nil
}

// explain recognises the errors of a failed transaction, a missing cursor and a lost claim.
func explain(err error) error {
	if state := sqlState(err); state == inFailedTransaction || state == invalidCursorName {
		return fmt.Errorf("%w: %w", ErrTxEnded, err)
	} else if state == "55000" && strings.Contains(err.Error(), ErrClaimLost.Error()) {
		return fmt.Errorf("%w: %w", ErrClaimLost, err)
	}
	return err
}
