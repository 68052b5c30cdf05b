// Package sendoff uses Sendoff's outbox and inbox through pgx. Copy it into your project.
package sendoff

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Message needs only a Topic. The source defaults to "sql", and the id to a new UUID.
type Message struct {
	Topic, Key, Source, ID string
	Headers                map[string]string
	JSON                   any    // Marshalled as the body. Wrap serialized JSON in json.RawMessage.
	Body                   []byte // Not a string, whose backslashes PostgreSQL would read as escapes.
	DueAt                  *time.Time
}

const (
	sendSQL = `SELECT sendoff.send($1, key => NULLIF($2, ''), source => NULLIF($3, ''), id => NULLIF($4, ''),
		headers => $5, body => $6, due_at => $7)`
	// Also counts the enclosing handlers, and has the server end an abandoned transaction after $4 ms, unless that is 0.
	// Behind a proxy, it may never see the socket close. The application's stricter settings stay.
	admitSQL = `SELECT sendoff.inbox_admit($1, $2, $3::text) AS is_new,
			(SELECT count(*) FROM pg_cursors WHERE name LIKE 'sendoff_handler_%') AS depth,
			count(set_config(name,
				LEAST(NULLIF(extract(epoch FROM current_setting(name)::interval), 0) * 1000, ms)::integer::text, true))
		FROM (VALUES ('statement_timeout', $4::integer), ('idle_in_transaction_session_timeout', $4::integer),
			('client_connection_check_interval', CASE WHEN version() LIKE '%linux%' THEN 1000 END)) AS limits (name, ms)
		WHERE ms > 0 AND current_setting(name, true) IS NOT NULL`
	// PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns an early COMMIT into a rollback.
	guardSQL   = `DECLARE sendoff_handler_%d CURSOR WITH HOLD FOR SELECT current_setting('a Sendoff handler must not commit')`
	releaseSQL = `CLOSE sendoff_handler_%d`
)

func (m Message) arguments() (values []any, err error) {
	headers := map[string]string{}
	if m.JSON != nil {
		if m.Body != nil {
			return nil, errors.New("sendoff: give JSON or Body, not both")
		}
		if m.Body, err = json.Marshal(m.JSON); err != nil {
			return nil, err
		}
		headers["content-type"] = "application/json"
	}
	for name, value := range m.Headers {
		if strings.EqualFold(name, "content-type") {
			name = "content-type"
		}
		headers[name] = value
	}
	// Bound as a string: without prepared statements, pgx refuses a map and sends []byte as bytea.
	encoded, err := json.Marshal(headers)
	return []any{m.Topic, m.Key, m.Source, m.ID, string(encoded), m.Body, m.DueAt}, err
}

// Send adds a message to the transaction. A repeated id fails with SQLSTATE 23505, and so prevents the commit.
func Send(ctx context.Context, tx pgx.Tx, message Message) error {
	arguments, err := message.arguments()
	if err == nil {
		_, err = tx.Exec(ctx, sendSQL, arguments...)
	}
	return err
}

// Handle applies a message once, however often it is delivered. An error, a panic or the end of ctx rolls back.
// So does a commit in apply.
func Handle(ctx context.Context, db *pgxpool.Pool, consumer, source, id string, apply func(pgx.Tx) error) error {
	return db.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		// pgx watches ctx only during a statement, so a stuck handler would keep its locks.
		socket := conn.Conn().PgConn().Conn()
		stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
		defer func() {
			if !stop() {
				_ = conn.Conn().Close(ctx) // Keeps it out of the pool.
			}
		}()
		err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			var found admission
			row := tx.QueryRow(ctx, admitSQL, consumer, source, id, limitMs(ctx))
			if err := row.Scan(&found.IsNew, &found.Depth, nil); err != nil || !found.IsNew {
				return err
			}
			exec := func(sql string) error {
				_, err := tx.Exec(ctx, sql)
				return err
			}
			return found.guard(exec, func() error { return apply(tx) })
		})
		if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			return errors.Join(ctx.Err(), err)
		}
		return err
	})
}

type admission struct {
	IsNew bool
	Depth int
}

// guard keeps the admission from committing until apply has succeeded.
func (a admission) guard(exec func(sql string) error, apply func() error) error {
	if err := exec(fmt.Sprintf(guardSQL, a.Depth)); err != nil {
		return err
	}
	if err := apply(); err != nil {
		return err
	}
	if err := exec(fmt.Sprintf(releaseSQL, a.Depth)); err != nil {
		return fmt.Errorf("sendoff: the transaction ended or failed inside the handler: %w: %w", pgx.ErrTxCommitRollback, err)
	}
	return nil
}

// limitMs is a little beyond the deadline of ctx, or 0 if it has none.
func limitMs(ctx context.Context) int64 {
	deadline, ok := ctx.Deadline()
	if !ok {
		return 0
	}
	return min(max(time.Until(deadline).Milliseconds(), 0)+1000, math.MaxInt32)
}
