package sendoff

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	restartFirst = 250 * time.Millisecond
	restartMax   = 30 * time.Second
)

// run keeps a worker supplied with a relay, from its start to its stop.
type run[Tx any] struct {
	worker        *Worker[Tx]
	start         outgoing
	poolSize      int
	subscriptions map[string]*Subscription[Tx]
	turns         chan struct{}  // Limits the transactions that the relay does not count.
	answers       sync.WaitGroup // Counts the lines that are being answered.
	failures      atomic.Value   // The chan error of the latest Drain.
	rejections    sync.Map       // The error of each message that was rejected in a batch, by its seq, until it comes alone.
	first         *relay
	current       atomic.Pointer[relay]
	stopping      context.Context
	askToStop     context.CancelFunc
	supervised    chan struct{} // Closed once no further relay will start.
}

func startRun[Tx any](ctx context.Context, w *Worker[Tx], p program, start outgoing, poolSize int, failures chan error) (_ *run[Tx], err error) {
	r := &run[Tx]{worker: w, start: start, poolSize: poolSize, subscriptions: map[string]*Subscription[Tx]{},
		turns: make(chan struct{}, start.Concurrency), supervised: make(chan struct{})}
	r.failures.Store(failures)
	for _, s := range w.subscriptions {
		r.subscriptions[s.options.Name] = s
	}
	if r.first, err = r.launch(ctx, p); err != nil {
		return nil, err
	}
	r.stopping, r.askToStop = context.WithCancel(ctx)
	go r.supervise(ctx, p)
	return r, nil
}

func (r *run[Tx]) launch(ctx context.Context, p program) (*relay, error) {
	launched, err := launch(ctx, p, r.start, r.worker.client.logger, r.receive)
	if err == nil {
		r.current.Store(launched)
		r.worker.client.relays.Store(launched, nil)
		context.AfterFunc(launched.ctx, func() { r.worker.client.relays.Delete(launched) })
	}
	return launched, err
}

func (r *run[Tx]) receive(from *relay, line incoming) {
	answer := func(with func(*relay, incoming)) {
		r.answers.Go(func() {
			with(from, line)
		})
	}
	switch client := r.worker.client; line.Type {
	case "deliver":
		for _, message := range line.Messages {
			message.aborted, message.abort = context.WithCancel(context.Background())
		}
		from.aborts.Store(line.ID, line.Messages)
		answer(func(from *relay, line incoming) {
			defer from.aborts.Delete(line.ID)
			r.deliver(from, line)
		})
	case "abort", "abort_message":
		from.signalAbort(line)
	case "turn":
		if granted, ok := from.turns.Load(line.ID); ok {
			offer(granted.(chan struct{}), struct{}{})
		}
	case "probe":
		answer(client.answerProbe)
	case "credentials":
		answer(client.answerCredentials)
	case "log":
		client.forwardLog(from.ctx, line)
	}
}

// supervise restarts a relay that ends unasked.
func (r *run[Tx]) supervise(ctx context.Context, p program) {
	defer close(r.supervised)
	current, err := r.first, error(nil)
	for delay := restartFirst; ; delay = min(2*delay, restartMax) {
		if since := time.Now(); err == nil {
			select {
			case <-current.ctx.Done():
			case <-r.stopping.Done():
				return
			}
			if err = context.Cause(current.ctx); time.Since(since) > restartMax {
				delay = restartFirst
			}
		}
		select {
		case <-time.After(delay):
		case <-r.stopping.Done():
			return
		}
		r.worker.client.logger.ErrorContext(ctx, "sendoff: starting the relay again", "error", err)
		// The pool may have a new password by now.
		pool, _ := r.worker.client.pool(r.stopping)
		p.poolURL = cmp.Or(pool.URL, p.poolURL)
		current, err = r.launch(ctx, p)
	}
}

func (r *run[Tx]) stop(ctx context.Context) error {
	r.askToStop()
	<-r.supervised
	err := r.current.Load().stop(ctx)
	r.answers.Wait() // Their contexts have ended, so each gives its handler cleanupTime at most.
	return err
}
