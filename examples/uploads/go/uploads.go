// Uploads sends an upload of documents, prints each once, and writes a report when all are done.
package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"sendoff"
)

type printer struct{ client *sendoff.Client[pgx.Tx] }

// send writes the upload, its barrier and one message per document.
func (p printer) send(ctx context.Context, tx pgx.Tx, upload string, documents []string) error {
	if _, err := tx.Exec(ctx, `INSERT INTO uploads VALUES ($1)`, upload); err != nil {
		return err
	}
	var messages []sendoff.Message
	for _, document := range documents {
		body := map[string]string{"upload": upload, "document": document}
		messages = append(messages, sendoff.Message{Topic: "documents.sent", Key: document, JSON: body})
	}
	if _, err := p.client.SendAll(ctx, tx, messages); err != nil {
		return err
	}
	plan := sendoff.Plan{ContinueWith: "uploads.done", Deadline: time.Hour, ContinueAtDeadline: true}
	return p.client.Barrier(upload).Create(ctx, tx, documents, plan)
}

// apply runs once for each message, however often it is delivered.
func (p printer) apply(ctx context.Context, tx pgx.Tx, d *sendoff.Delivery) error {
	var body struct {
		Upload, Document, Barrier string
		Epoch                     int
	}
	err := d.Decode(&body)
	switch {
	case err != nil:
	case d.Topic == "documents.sent":
		err = p.print(ctx, tx, body.Upload, body.Document)
	case d.Topic == "uploads.done":
		err = p.report(ctx, tx, body.Barrier, body.Epoch)
	default:
		err = sendoff.Reject(fmt.Errorf("unknown topic %q", d.Topic))
	}
	if isPermanent(err) {
		return sendoff.Reject(err)
	}
	return err
}

func (p printer) print(ctx context.Context, tx pgx.Tx, upload, document string) error {
	if _, err := tx.Exec(ctx, `INSERT INTO printed VALUES ($1, $2)`, upload, document); err != nil {
		return err
	}
	return p.client.Barrier(upload).Ack(ctx, tx, document, nil)
}

func (p printer) report(ctx context.Context, tx pgx.Tx, upload string, epoch int) error {
	results, err := p.client.Barrier(upload).Results(ctx, tx)
	if err != nil {
		return err
	}
	// If the upload was reopened, another continuation follows.
	if status, err := p.client.Barrier(upload).Status(ctx, tx); err != nil || status.Epoch != epoch {
		return err
	}

	for _, result := range results {
		if _, err := tx.Exec(ctx, `INSERT INTO reports VALUES ($1, $2, $3)`, upload, result.Member, result.Status); err != nil {
			return err
		}
	}
	return nil
}

// isPermanent reports bad data, a violated constraint or a barrier's refusal.
func isPermanent(err error) bool {
	if failure, ok := errors.AsType[*pgconn.PgError](err); ok {
		return failure.Code[:2] == "22" || failure.Code[:2] == "23"
	}
	var refused *sendoff.RefusedError
	return errors.As(err, &refused) || errors.Is(err, sendoff.ErrInvalid) || errors.Is(err, sendoff.ErrTooLarge)
}
