// Batches sends a batch of documents, prints each once, and writes a report when all are done.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/lib/pq"
)

// errInvalid marks a message that no retry can fix.
var errInvalid = errors.New("invalid message")

// send commits the batch, its barrier and one message per document, or nothing.
func send(ctx context.Context, db *sql.DB, batch string, documents []string) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	if _, err := tx.ExecContext(ctx, `INSERT INTO batches VALUES ($1)`, batch); err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, `SELECT sendoff.barrier_check(sendoff.barrier_create($1, $2::text[],
		continue_with => 'batches.done', deadline => interval '1 hour', on_deadline => 'continue'))`,
		batch, pq.Array(documents)); err != nil {
		return err
	}
	for _, document := range documents {
		if _, err := tx.ExecContext(ctx, `SELECT sendoff.send_json('documents.sent', key => $2,
			body => jsonb_build_object('batch', $1::text, 'document', $2::text))`, batch, document); err != nil {
			return err
		}
	}
	return tx.Commit()
}

// handle applies a message once, however often it is delivered.
func handle(ctx context.Context, db *sql.DB, id, topic string, body []byte) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	var isNew bool
	err = tx.QueryRowContext(ctx, `SELECT sendoff.inbox_admit('batches', 'webhook', $1::text)`, id).Scan(&isNew)
	if err != nil || !isNew {
		return err
	}
	var message struct{ Batch, Document, Barrier string }
	if err := json.Unmarshal(body, &message); err != nil {
		return fmt.Errorf("%w: %v", errInvalid, err)
	}
	switch topic {
	case "documents.sent":
		_, err = tx.ExecContext(ctx, `INSERT INTO printed VALUES ($1, $2)`, message.Batch, message.Document)
		if err == nil {
			_, err = tx.ExecContext(ctx, `SELECT sendoff.barrier_check(sendoff.barrier_ack($1, $2))`,
				message.Batch, message.Document)
		}
	case "batches.done":
		_, err = tx.ExecContext(ctx, `INSERT INTO reports
			SELECT $1::text, member, status FROM sendoff.barrier_results($1)`, message.Barrier)
	default:
		err = fmt.Errorf("%w: unknown topic %q", errInvalid, topic)
	}
	if err != nil {
		return err
	}
	return tx.Commit()
}

// isPermanent reports bad data, a violated constraint, a barrier's refusal or a missing barrier.
func isPermanent(err error) bool {
	var failure *pq.Error
	if errors.As(err, &failure) {
		class := failure.Code.Class()
		return class == "22" || class == "23" || failure.Code == "SB000" || failure.Code == "P0002"
	}
	return errors.Is(err, errInvalid)
}
