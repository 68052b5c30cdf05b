package tests

import (
	"context"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"sendoff"
)

func TestABusyWorkerStopsAtEverySignal(t *testing.T) {
	const perRound = 60
	rounds := 1
	if isFull {
		rounds = 20
	}
	a := onPgx(t)
	ids := numbered(rounds * perRound)

	var calls atomic.Int32
	for round := range rounds {
		a.send(ids[round*perRound:][:perRound]...)
		signalAt := calls.Load() + perRound/2
		worker := a.worker(sendoff.WorkerConfig{})
		sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(_ context.Context, tx pgx.Tx, _ *sendoff.Delivery, name string) error {
			if calls.Add(1) == signalAt {
				must(0, syscall.Kill(os.Getpid(), syscall.SIGTERM))
			}
			return a.write(tx, name)
		})

		ctx, restore := signal.NotifyContext(a.ctx, syscall.SIGTERM)
		stopped := make(chan error, 1)
		go func() { stopped <- worker.Run(ctx) }()
		is(t, receive(t, stopped), nil)
		restore()
		equal(t, len(a.effects()), int(calls.Load()))
	}

	is(t, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
	equal(t, a.effects(), ids)
}
