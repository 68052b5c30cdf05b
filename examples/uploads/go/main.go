package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
)

func (p printer) serve(port string) error {
	verifier, err := sendoff.NewVerifier(os.Getenv("WEBHOOK_SECRET"))
	if err != nil {
		return err
	}
	http.Handle("/", p.client.Webhook("uploads", verifier, p.apply))
	server := http.Server{Addr: "127.0.0.1:" + port, ReadTimeout: time.Minute}
	return server.ListenAndServe()
}

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	p := printer{sendoff.NewClient(sendoffpgx.New(pool), sendoff.Config{})}
	switch arguments := os.Args[1:]; {
	case len(arguments) >= 2 && arguments[0] == "send":
		err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return p.send(ctx, tx, arguments[1], arguments[2:]) })
	case len(arguments) == 2 && arguments[0] == "serve":
		err = p.serve(arguments[1])
	default:
		log.Fatal("usage: uploads send UPLOAD DOCUMENT... | serve PORT")
	}
	if err != nil {
		log.Fatal(err)
	}
}
