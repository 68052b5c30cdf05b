package main

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"sendoff"
)

type Order struct {
	ID    string `json:"id"`
	Cents int    `json:"cents"`
}

// place commits the order with its message, or neither.
func place(ctx context.Context, client *sendoff.Client[pgx.Tx], tx pgx.Tx, order Order) error {
	if _, err := tx.Exec(ctx, "INSERT INTO orders VALUES ($1, $2)", order.ID, order.Cents); err != nil {
		return err
	}
	_, err := client.Send(ctx, tx, sendoff.Message{Topic: "orders.placed", Key: order.ID, JSON: order})
	return err
}

func work(ctx context.Context, client *sendoff.Client[pgx.Tx]) error {
	worker := sendoff.NewWorker(client, sendoff.WorkerConfig{})

	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "billing", Topics: []string{"orders.>"}},
		func(ctx context.Context, tx pgx.Tx, d *sendoff.Delivery, order Order) error {
			_, err := tx.Exec(ctx, "INSERT INTO invoices VALUES ($1, $2)", order.ID, order.Cents)
			return err
		})

	email := sendoff.Subscriber{Name: "email", Topics: []string{"orders.placed"}, AttemptsMax: 12}
	sendoff.SubscribeWithoutTx(worker, email, func(ctx context.Context, d *sendoff.Delivery, order Order) error {
		if err := sendReceipt(ctx, d.ID, order); err != nil {
			return err
		}
		return worker.Complete(ctx, func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO receipts VALUES ($1)", order.ID)
			return err
		})
	})

	nightly := sendoff.Timing{Cron: "0 3 * * MON-FRI", Zone: "Europe/Oslo"}
	sendoff.Schedule(worker, sendoff.Subscriber{Name: "report"}, nightly,
		func(ctx context.Context, tx pgx.Tx, d *sendoff.Delivery, tick sendoff.Tick) error {
			_, err := tx.Exec(ctx, `INSERT INTO reports SELECT $1::timestamptz, $2::timestamptz, count(*)
				FROM orders WHERE placed_at >= $1 AND placed_at < $2`, tick.Since, tick.At)
			return err
		})

	return worker.Run(ctx)
}

// sendReceipt stands for another service, which drops a repeat by its idempotency key.
func sendReceipt(_ context.Context, idempotencyKey string, order Order) error {
	_, err := fmt.Printf("receipt %s for order %s\n", idempotencyKey, order.ID)
	return err
}
