package sendoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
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
	// the pool's own, which only pgx, GORM and SQLite tell.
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
	// Around wraps every handler, inside its transaction. It must call next, and can replace its error but not hide it.
	Around func(ctx context.Context, d *Delivery, next func(context.Context) error) error
	// GracePeriod is how long Run waits for running handlers once its context has ended.
	// The default is 30 seconds, and a negative one does not wait.
	GracePeriod time.Duration
}

// Worker runs handlers in this process, fed by a relay that runs as its child.
type Worker[Tx any] struct {
	client        *Client[Tx]
	config        WorkerConfig
	aroundTx      hook
	mutex         sync.Mutex
	subscriptions []*Subscription[Tx]
	run           atomic.Pointer[run[Tx]] // Nil while stopped.
	draining      sync.Mutex
}

// NewWorker returns a worker without subscribers. Add them with Subscribe, Schedule and their variants.
func NewWorker[Tx any](client *Client[Tx], config WorkerConfig) *Worker[Tx] {
	return &Worker[Tx]{client: client, config: config}
}

// AroundTx sets a hook like the option Around, which starts before the handler has a connection, and ends after the commit
// or rollback. The pool's hooks see the values that it passes on, so it can choose a tenant. With it, BatchMax is ignored.
// It panics if the worker is running, because handlers would go on without their tenant.
//
// The values of the context that the hook passes on reach the handler, and pool hooks such as pgx's BeforeAcquire. That
// context's deadline is ignored.
func (w *Worker[Tx]) AroundTx(around func(ctx context.Context, d *Delivery, next func(context.Context) error) error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()

	if w.run.Load() != nil {
		panic("sendoff: call AroundTx before starting the worker")
	}
	w.aroundTx = around
}

// Run starts the worker, and stops it gracefully once ctx ends.
//
// If handlers outlast the GracePeriod, it rolls them back, logs each one and returns context.DeadlineExceeded. Let Run
// or Stop return before main does, or the relay counts a crash.
func (w *Worker[Tx]) Run(ctx context.Context) error {
	if err := w.Start(ctx); err != nil {
		return err
	}
	<-ctx.Done()
	return w.Stop(context.WithoutCancel(ctx))
}

// Start returns once the subscribers are registered: they get every message that commits after that. If the database is
// unreachable, it returns nil after 10 seconds or when ctx ends, and the relay keeps trying.
// Handlers see the values of ctx, except for OpenTelemetry's span and baggage. Only Stop ends the worker.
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
		w.client.logger.WarnContext(ctx, "sendoff: the relay is not ready, and keeps trying; see its log")
	case <-r.first.ctx.Done():
		if r.stopping.Err() == nil {
			return fmt.Errorf("sendoff: %w", errors.Join(context.Cause(r.first.ctx), w.Stop(context.WithoutCancel(ctx))))
		}
	}
	return nil
}

// Ready reports whether the worker has a relay that can work. It is false while the relay cannot log in.
func (w *Worker[Tx]) Ready() bool {
	r := w.run.Load()
	if r == nil || r.stopping.Err() != nil {
		return false
	}
	current := r.current.Load()
	return current.isHealthy.Load() && current.ctx.Err() == nil
}

// Stop waits for running handlers until ctx ends, or for the GracePeriod if it has no deadline. It then rolls them back,
// gives them three seconds to return, and returns the context's error. Their messages are delivered again.
func (w *Worker[Tx]) Stop(ctx context.Context) error {
	w.mutex.Lock() // Waits for a start that is under way.
	r := w.run.Load()
	w.mutex.Unlock()
	if r == nil {
		return nil
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cmp.Or(w.config.GracePeriod, stopTime))
		defer cancel()
	}
	err := r.stop(ctx)
	w.run.CompareAndSwap(r, nil)
	return err
}

// running starts a run unless there is one. Handlers' errors go to failures from now on, unless it is nil.
func (w *Worker[Tx]) running(ctx context.Context, failures chan error) (_ *run[Tx], isNew bool, err error) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if r := w.run.Load(); r != nil {
		if failures != nil {
			r.failures.Store(failures)
		}
		return r, false, nil
	}
	r, err := w.newRun(context.WithoutCancel(ctx), failures)
	if err != nil {
		return nil, false, fmt.Errorf("sendoff: %w", err)
	}
	w.run.Store(r)
	return r, true, nil
}

func (w *Worker[Tx]) newRun(ctx context.Context, failures chan error) (*run[Tx], error) {
	pool, err := w.client.pool(ctx)
	if err != nil {
		return nil, err
	} else if pool.IsSingleConn {
		return nil, errors.New("a worker needs a pool, not a single connection")
	} else if pool.Warning != "" {
		w.client.logger.WarnContext(ctx, "sendoff: "+pool.Warning)
	}
	concurrency := cmp.Or(w.config.Concurrency, max(1, min(8, cmp.Or(pool.Size, 8)/2)))
	if w.client.dialect == driver.SQLite {
		concurrency = cmp.Or(w.config.Concurrency, 1) // It has one writer at a time.
	}
	if concurrency < 1 || concurrency > 1 && pool.Size > 0 && concurrency >= pool.Size {
		return nil, invalid("Concurrency must be positive, and below the pool's size")
	}
	start := outgoing{Type: "start", Protocol: protocolVersion, Concurrency: concurrency, Subscribers: []registration{},
		Pool: w.client.describePool(), Log: w.client.config.Logger != nil, Heartbeat: true}
	start.Pool.MustMatch = failures != nil // Only Drain collects failures.
	for _, s := range w.subscriptions {
		if err := s.options.checkIsolation(w.client.dialect); err != nil {
			return nil, err
		}

		entry := s.registration()
		if w.aroundTx != nil && entry.BatchMax > 1 {
			entry.BatchMax = 1
			w.client.logger.WarnContext(ctx, "sendoff: BatchMax is ignored, because AroundTx needs a transaction for each message", "subscriber", s.options.Name)
		}
		start.Subscribers = append(start.Subscribers, entry)
	}
	p := w.client.program(w.config.Binary, map[string]string{
		"STORE": w.config.Store, "TO": w.config.To, "RELAY_LISTEN": w.config.Listen, "CONFIG": w.config.ConfigFile,
		"POOL_TLS": pool.TLSMode})
	p.poolURL = pool.URL
	return startRun(withoutTrace{ctx}, w, p, start, pool.Size, failures)
}
