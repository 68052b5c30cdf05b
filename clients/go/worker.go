package sendoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"sendoff/internal/driver"
)

const (
	startTime = 10 * time.Second
	stopTime  = 30 * time.Second
)

// WorkerConfig has only optional fields.
type WorkerConfig struct {
	// Store is the URL or DSN of the pool's database. The default is SENDOFF_STORE, the configuration file, or else
	// the pool's own, which only pgx and SQLite tell.
	Store string
	// Concurrency is how many handlers hold a transaction at once. The default is half of the pool, and at most 8.
	Concurrency int
	// To is the target of topics that have no subscriber, such as a broker's URL.
	To string
	// Listen is the address of the console, health checks and metrics.
	Listen string
	// ConfigFile is the path of the relay's configuration file.
	ConfigFile string
	// Binary is the sendoff program. The default is SENDOFF_BINARY, or else the one on the PATH.
	Binary string
	// Around wraps every handler, as for tracing. It must call next, and can replace its error but not hide it.
	Around func(ctx context.Context, d *Delivery, next func(context.Context) error) error
}

// Worker runs handlers in this process, fed by a relay that runs as its child.
type Worker[Tx any] struct {
	client        *Client[Tx]
	config        WorkerConfig
	mutex         sync.Mutex
	subscriptions []*Subscription[Tx]
	run           *run[Tx] // Nil while stopped.
	draining      sync.Mutex
}

// NewWorker returns a worker without subscribers. Add them with Subscribe and SubscribeWithoutTx.
func NewWorker[Tx any](client *Client[Tx], config WorkerConfig) *Worker[Tx] {
	return &Worker[Tx]{client: client, config: config}
}

// Run starts the worker, and stops it gracefully once ctx ends.
func (w *Worker[Tx]) Run(ctx context.Context) error {
	if err := w.Start(ctx); err != nil {
		return err
	}
	<-ctx.Done()
	return w.Stop(context.WithoutCancel(ctx))
}

// Start returns once the subscribers are registered: they get every message that commits after that. If the database is
// unreachable, it returns nil after 10 seconds or when ctx ends, and the relay keeps trying.
// Handlers see the values of ctx, but only Stop ends the worker.
func (w *Worker[Tx]) Start(ctx context.Context) error {
	r, isNew, err := w.running(ctx, nil)
	if err != nil {
		return err
	} else if !isNew {
		return errors.New("sendoff: the worker has already been started")
	}
	select {
	case <-r.first.ready:
	case <-ctx.Done():
	case <-time.After(startTime):
		w.client.config.Logger.WarnContext(ctx, "sendoff: the relay is not ready, and keeps trying; see its log")
	case <-r.first.ctx.Done():
		if r.stopping.Err() == nil {
			return fmt.Errorf("sendoff: %w", errors.Join(context.Cause(r.first.ctx), w.Stop(context.WithoutCancel(ctx))))
		}
	}
	return nil
}

// Stop waits for running handlers until ctx ends, or for 30 seconds if it has no deadline. It then rolls them back,
// gives them three seconds to return, and returns the context's error. Their messages are delivered again.
func (w *Worker[Tx]) Stop(ctx context.Context) error {
	w.mutex.Lock()
	r := w.run
	w.mutex.Unlock()
	if r == nil {
		return nil
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, stopTime)
		defer cancel()
	}
	err := r.stop(ctx)
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.run == r {
		w.run = nil
	}
	return err
}

// running starts a run unless there is one. Handlers' errors go to failures from now on, unless it is nil.
func (w *Worker[Tx]) running(ctx context.Context, failures chan error) (_ *run[Tx], isNew bool, err error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if isNew = w.run == nil; isNew {
		p, err := w.program(ctx)
		if err == nil {
			w.run, err = startRun(context.WithoutCancel(ctx), w, p, failures)
		}
		if err != nil {
			return nil, false, fmt.Errorf("sendoff: %w", err)
		}
	} else if failures != nil {
		w.run.failures.Store(failures)
	}
	return w.run, isNew, nil
}

func (w *Worker[Tx]) program(ctx context.Context) (program, error) {
	pool, err := w.client.driver.Pool(ctx)
	if err != nil {
		return program{}, err
	}
	concurrency := cmp.Or(w.config.Concurrency, max(1, min(8, cmp.Or(pool.Size, 8)/2)))
	if w.client.dialect == driver.SQLite {
		concurrency = cmp.Or(w.config.Concurrency, 1) // It has one writer at a time.
	}
	if concurrency < 1 || concurrency > 1 && pool.Size > 0 && concurrency >= pool.Size {
		return program{}, invalid("Concurrency must be positive, and below the pool's size")
	}
	p := program{
		binary: cmp.Or(w.config.Binary, os.Getenv("SENDOFF_BINARY"), "sendoff"),
		env:    slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "SENDOFF_POOL_URL=") }),
		start:  outgoing{Type: "start", Protocol: 2, Concurrency: concurrency, Subscribers: []registration{}},
	}
	given := map[string]string{"STORE": w.config.Store, "POOL_URL": pool.URL, "TO": w.config.To, "RELAY_LISTEN": w.config.Listen, "CONFIG": w.config.ConfigFile}
	if w.client.dialect == driver.Postgres {
		given["POSTGRES_SCHEMA"] = w.client.config.Schema
	}
	for name, value := range given {
		if value != "" {
			p.env = append(p.env, "SENDOFF_"+name+"="+value)
		}
	}
	for _, s := range w.subscriptions {
		p.start.Subscribers = append(p.start.Subscribers, s.registration())
	}
	return p, nil
}
