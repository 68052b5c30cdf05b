package main

import (
	"context"
	"log/slog"
	"os"
	"os/exec"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"sendoff"
	"sendoff/sendoffpgx"
)

const transactions, calls = 8, 100

type job struct {
	N       int    `json:"n"`
	Key     string `json:"key"`
	Padding string `json:"padding"`
}

func (job) Kind() string { return "jobs" }

type handler func(context.Context, pgx.Tx, job) error

type side struct {
	send        func(pgx.Tx, []job) error
	start, stop func(context.Context) error
}

var sides = map[string]func(ctx context.Context, pool *pgxpool.Pool, inTransaction bool, handle handler) side{
	"sendoff-go": openSendoff,
	"river":      openRiver,
}

func openSendoff(ctx context.Context, pool *pgxpool.Pool, inTransaction bool, handle handler) side {
	url := plan.URL
	check(exec.Command(os.Getenv("SENDOFF_BINARY"), "migrate", "--store", url).Run())
	client := sendoff.NewClient(sendoffpgx.New(pool), sendoff.Config{})
	worker := sendoff.NewWorker(client, sendoff.WorkerConfig{Store: url, Concurrency: transactions})
	jobs := sendoff.Subscriber{Name: "jobs", Topics: []string{"jobs"}}
	if inTransaction {
		sendoff.Subscribe(worker, jobs, func(ctx context.Context, tx pgx.Tx, _ *sendoff.Delivery, j job) error { return handle(ctx, tx, j) })
	} else {
		jobs.Concurrency = calls
		sendoff.SubscribeWithoutTx(worker, jobs, func(ctx context.Context, _ *sendoff.Delivery, j job) error { return handle(ctx, nil, j) })
	}
	return side{start: worker.Start, stop: worker.Stop, send: func(tx pgx.Tx, jobs []job) error {
		messages := make([]sendoff.Message, len(jobs))
		for i, j := range jobs {
			messages[i] = sendoff.Message{Topic: "jobs", Key: j.Key, JSON: j}
		}
		_, err := client.SendAll(ctx, tx, messages)
		return err
	}}
}

// openRiver sets the shortest FetchCooldown, which limits River's rate. Each fetch takes only as many jobs as there are
// free workers. So where the pool is the limit, River gets more workers than Sendoff has transactions.
func openRiver(ctx context.Context, pool *pgxpool.Pool, inTransaction bool, handle handler) side {
	driver, logger := riverpgxv5.New(pool), slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	must(must(rivermigrate.New(driver, &rivermigrate.Config{Logger: logger})).Migrate(ctx, rivermigrate.DirectionUp, nil))
	workers, turns := river.NewWorkers(), make(chan struct{}, transactions)
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, j *river.Job[job]) error {
		if !inTransaction {
			return handle(ctx, nil, j.Args)
		}
		turns <- struct{}{}
		defer func() { <-turns }()
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := handle(ctx, tx, j.Args); err != nil {
				return err
			}
			_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, j)
			return err
		})
	}))
	client := must(river.NewClient(driver, &river.Config{
		Logger: logger, Workers: workers, FetchCooldown: river.FetchCooldownMin,
		Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: calls}},
	}))
	return side{start: client.Start, stop: client.Stop, send: func(tx pgx.Tx, jobs []job) error {
		rows := make([]river.InsertManyParams, len(jobs))
		for i, j := range jobs {
			rows[i].Args = j
		}
		_, err := client.InsertManyTx(ctx, tx, rows)
		return err
	}}
}
