// Batches sends a batch of documents, prints each once, and writes a report when all are done.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"batches/sendoff"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// errInvalid marks a message that no retry can fix.
var errInvalid = errors.New("invalid message")

// send commits the batch, its barrier and one message per document, or nothing.
func send(ctx context.Context, db *pgxpool.Pool, batch string, documents []string) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `INSERT INTO batches VALUES ($1)`, batch); err != nil {
			return err
		}
		for _, document := range documents {
			body := map[string]string{"batch": batch, "document": document}
			if err := sendoff.Send(ctx, tx, sendoff.Message{Topic: "documents.sent", Key: document, JSON: body}); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, `SELECT sendoff.barrier_check(sendoff.barrier_create($1, $2::text[],
			continue_with => 'batches.done', deadline => interval '1 hour', on_deadline => 'continue'))`, batch, documents)
		return err
	})
}

// handle applies a message once, however often it is delivered.
func handle(ctx context.Context, db *pgxpool.Pool, id, topic string, body []byte) error {
	return sendoff.Handle(ctx, db, "batches", "webhook", id, func(tx pgx.Tx) error {
		return apply(ctx, tx, topic, body)
	})
}

func apply(ctx context.Context, tx pgx.Tx, topic string, body []byte) (err error) {
	var message struct{ Batch, Document, Barrier string }
	if err := json.Unmarshal(body, &message); err != nil {
		return fmt.Errorf("%w: %v", errInvalid, err)
	}
	switch topic {
	case "documents.sent":
		_, err = tx.Exec(ctx, `INSERT INTO printed VALUES ($1, $2)`, message.Batch, message.Document)
		if err == nil {
			_, err = tx.Exec(ctx, `SELECT sendoff.barrier_check(sendoff.barrier_ack($1, $2))`, message.Batch, message.Document)
		}
	case "batches.done":
		_, err = tx.Exec(ctx, `INSERT INTO reports
			SELECT $1::text, member, status FROM sendoff.barrier_results($1)`, message.Barrier)
	default:
		err = fmt.Errorf("%w: unknown topic %q", errInvalid, topic)
	}
	return err
}

// isPermanent reports bad data, a violated constraint, a barrier's refusal or a missing barrier.
func isPermanent(err error) bool {
	var failure *pgconn.PgError
	if errors.As(err, &failure) {
		class := failure.Code[:2]
		return class == "22" || class == "23" || failure.Code == "SB000" || failure.Code == "P0002"
	}
	return errors.Is(err, errInvalid)
}
