package sendoff

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"sendoff/internal/driver"
)

// A statement takes 32,766 parameters. MariaDB's packets default to 16 MiB, and escaping can double a body.
const (
	statementRowsMax  = 4000
	statementBytesMax = 7 << 20
)

// Send adds a message to the transaction and returns its id. It is delivered at least once after the commit.
func (c *Client[Tx]) Send(ctx context.Context, tx Tx, message Message) (string, error) {
	ids, err := c.SendAll(ctx, tx, []Message{message})
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// SendInOwnTransaction is Send for code that has no transaction. It takes a connection from the pool, sends and commits.
// The message does not roll back with the caller's other writes. The call gives up after 30 seconds.
//
// The call never joins an open transaction. With NewConn, it refuses a connection that is in one.
// If you hold the pool's last connection, the call fails at that limit of 30 seconds.
// If you hold SQLite's write lock, it fails after the busy timeout.
func (c *Client[Tx]) SendInOwnTransaction(ctx context.Context, message Message) (string, error) {
	built, err := c.build(ctx, message)
	if err != nil {
		return "", err
	}
	// The caller itself may hold the pool's last connection, or a lock that the send needs.
	ctx, cancel := context.WithTimeout(ctx, poolTime)
	defer cancel()
	ctx, end := c.traceSend(ctx, []Message{built})
	err = c.apart(ctx, func(db driver.Executor) error { return c.insert(ctx, db, built) })
	end(err)
	switch {
	case err == nil:
		return built.ID, nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded) || strings.Contains(err.Error(), "database is locked"):
		return "", fmt.Errorf("sendoff: SendInOwnTransaction timed out; if the caller holds a transaction, use Send: %w", err)
	}
	return "", err
}

// SendAll sends the messages in order, in one statement if they fit, and returns their ids.
func (c *Client[Tx]) SendAll(ctx context.Context, tx Tx, messages []Message) ([]string, error) {
	built, ids, err := c.buildAll(ctx, messages)
	if err != nil {
		return nil, err
	}
	return ids, c.insertTraced(ctx, c.driver.Executor(tx), built)
}

// SendOnce sends the message unless its source and id were sent before, and reports whether it did.
func (c *Client[Tx]) SendOnce(ctx context.Context, tx Tx, message Message) (bool, error) {
	if message.ID == "" {
		return false, invalid("SendOnce needs the message's id")
	}
	built, err := c.build(ctx, message)
	if err != nil {
		return false, err
	}
	ctx, end := c.traceSend(ctx, []Message{built})
	sent, err := c.insertOnce(ctx, c.driver.Executor(tx), built)
	end(err)
	return sent, err
}

func (s *store) insertTraced(ctx context.Context, db driver.Executor, messages []Message) error {
	ctx, end := s.traceSend(ctx, messages)
	err := s.insert(ctx, db, messages...)
	end(err)
	return err
}

func (s *store) insertOnce(ctx context.Context, db driver.Executor, message Message) (bool, error) {
	// Only on PostgreSQL does the error end the transaction.
	savepoint := func(verb string) (err error) {
		if s.dialect == driver.Postgres {
			_, err = db.Exec(ctx, verb+" sendoff_once")
		}
		return err
	}
	if err := savepoint("SAVEPOINT"); err != nil {
		return false, err
	}
	err := s.insert(ctx, db, message)
	sent := err == nil
	if errors.Is(err, ErrDuplicate) {
		err = savepoint("ROLLBACK TO")
	}
	if err != nil {
		return false, err
	}
	return sent, savepoint("RELEASE")
}

func (s *store) insert(ctx context.Context, db driver.Executor, messages ...Message) error {
	for len(messages) > 0 {
		count := fitting(messages)
		sql, args := s.insertion(messages[:count])
		if _, err := db.Exec(ctx, sql, args...); s.isDuplicate(err) {
			return fmt.Errorf("%w: %w", ErrDuplicate, err)
		} else if err != nil {
			return err
		}
		messages = messages[count:]
	}
	for running := range s.relays.Range {
		running.(*relay).hint()
	}
	return nil
}

// fitting counts the first messages that share a statement.
func fitting(messages []Message) int {
	size := 0
	for count, m := range messages {
		size += len(m.ID) + len(m.Source) + len(m.Topic) + len(m.Key) + len(m.Body)
		for name, value := range m.Headers {
			size += len(name) + len(value)
		}
		if count == statementRowsMax || count > 0 && size > statementBytesMax {
			return count
		}
	}
	return len(messages)
}

func (s *store) insertion(messages []Message) (sql string, args []any) {
	for _, m := range messages {
		var key, dueAt any
		if m.Key != "" {
			key = m.Key
		}
		if !m.DueAt.IsZero() {
			dueAt = m.DueAt.UnixMicro()
			if s.dialect == driver.Postgres {
				dueAt = m.DueAt.UTC()
			}
		}
		if m.Body == nil {
			m.Body = []byte{}
		}
		headers, _ := encode("the headers", m.Headers)
		row := []any{m.ID, m.Source, m.Topic, key, string(headers), m.Body, dueAt}
		if s.dialect == driver.Postgres {
			args = append(args, row)
		} else {
			args = append(args, row...)
		}
	}
	if s.dialect != driver.Postgres {
		values := strings.Repeat(", (?, ?, ?, ?, ?, ?, ?)", len(messages))[1:]
		return "INSERT INTO sendoff_outbox (id, source, topic, `key`, headers, body, due_at) VALUES" + values, args
	}
	// One text parameter binds alike with every driver, and in every mode of pgx.
	rows, _ := json.Marshal(args)
	return `SELECT ` + s.prefix + `send(id => m->>0, source => m->>1, topic => m->>2, key => m->>3,
			headers => (m->>4)::jsonb, body => decode(m->>5, 'base64'), due_at => (m->>6)::timestamptz)
		FROM jsonb_array_elements($1::text::jsonb) AS m`, []any{string(rows)}
}

// isDuplicate reads the text, because the drivers' error types would be dependencies.
func (s *store) isDuplicate(err error) bool {
	switch {
	case err == nil:
		return false
	case s.dialect == driver.Postgres:
		return sqlState(err) == "23505" && !strings.Contains(err.Error(), "outbox_pkey")
	case s.dialect == driver.MySQL:
		return strings.HasPrefix(err.Error(), "Error 1062")
	}
	return strings.Contains(err.Error(), "UNIQUE constraint failed: sendoff_message_key")
}
