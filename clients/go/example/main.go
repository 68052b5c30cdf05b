// Example is a shop. `example work` creates Sendoff's tables and runs its worker, and `example order ID...` places orders.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(arguments []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	client := sendoff.NewClient(sendoffpgx.New(pool), sendoff.Config{Source: "shop"})

	switch {
	case len(arguments) == 1 && arguments[0] == "work":
		if err := client.Migrate(ctx, sendoff.MigrateConfig{}); err != nil {
			return err
		}
		return work(ctx, client)
	case len(arguments) > 1 && arguments[0] == "order":
		for _, id := range arguments[1:] {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return place(ctx, client, tx, Order{ID: id, Cents: 1200}) })
			if err != nil {
				return err
			}
		}
		return nil
	}
	return errors.New("usage: example work | order ID [ID...]")
}
