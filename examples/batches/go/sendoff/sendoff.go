// Package sendoff uses Sendoff's outbox and inbox through pgx. Copy it into your project.
package sendoff

import (
	"context"
	"encoding/json"
	"errors"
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
	admitSQL = `SELECT sendoff.inbox_admit($1, $2, $3::text)`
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

// Handle applies a message once, however often it is delivered. An error or a panic rolls back.
func Handle(ctx context.Context, db *pgxpool.Pool, consumer, source, id string, apply func(pgx.Tx) error) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var isNew bool
		if err := tx.QueryRow(ctx, admitSQL, consumer, source, id).Scan(&isNew); err != nil || !isNew {
			return err
		}
		return apply(tx)
	})
}
