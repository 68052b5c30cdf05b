package sendoff

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
	"time"

	"sendoff/internal/driver"
)

const defaultTimeout = time.Minute

// Subscriber needs a Name, which identifies it in the database, and Topics unless it is a schedule.
// The relay checks it when the worker starts.
type Subscriber struct {
	Name string
	// Topics are patterns, in which * matches one token and a final > one or more.
	Topics []string
	// AttemptsMax quarantines a message after this many failures. The default is to retry without limit.
	AttemptsMax int
	// The wait after a failure doubles from BackoffFirst to BackoffMax.
	BackoffFirst, BackoffMax time.Duration
	// Timeout fails an attempt and ends its context. The default is a minute.
	Timeout time.Duration
	// Concurrency limits its handlers in this worker. The default is the worker's, or 10 without a transaction.
	Concurrency int
	// BatchMax lets up to this many messages of a backlog share a transaction.
	BatchMax int
	// Isolation is the level of its transactions, including those of Complete and OnGiveUp. The default is the pool's.
	Isolation sql.IsolationLevel
	// Latest skips a waiting message if the next one of its key has the same topic.
	Latest bool
	// Wait holds an idle key's first message this long, so that later ones can supersede it. It needs Latest.
	Wait time.Duration
	// ContinueAfterGiveUp lets a key's later messages run after one is quarantined.
	ContinueAfterGiveUp bool
	// PeriodMax is for schedules. After an outage, each tick covers at most this long, but at least one scheduled interval.
	PeriodMax time.Duration
	// Broker is the URL of a broker to receive from, instead of the outbox. Drain ignores it.
	Broker string
}

// Subscription is a subscriber with its handlers.
type Subscription[Tx any] struct {
	worker        *Worker[Tx]
	options       Subscriber
	inTransaction bool
	schedule      *scheduleFields
	discardAfter  *int64 // In milliseconds.
	limit         *limitFields
	groupBy       *string
	groupLimit    *limitFields
	handle        func(context.Context, Tx, *Delivery) error
	giveUp        func(context.Context, Tx, *Delivery, GiveUp) error
}

// Subscribe calls handler in a transaction for each matching message, in order per key. Its writes through tx are
// applied once. An error or a panic rolls back and is retried. The body is decoded as Delivery.Decode does.
//
// The type of the handler's last parameter decides how the body is read:
//   - For a message that was sent with JSON, use the value's type. As usual, encoding/json decodes a number in an any
//     as a float64.
//   - For one that was sent with Body, use []byte. This type also gets any other type's JSON, undecoded.
//   - For one with neither, use struct{}, any or []byte.
//
// A body that does not decode is quarantined, and tried again after a deploy.
//
// Return Reject to quarantine the message, RetryAfter to postpone it, or Pause to pause the subscriber too. Besides
// wrapping these errors, you can join them or pass them to panic.
//
// Do not commit or roll back tx. Pass on ctx, which ends at the timeout. A handler that ignores it loses its
// transaction then, and delays its retry or a Stop by three seconds.
func Subscribe[Tx, Body any](w *Worker[Tx], s Subscriber, handler func(ctx context.Context, tx Tx, d *Delivery, body Body) error) *Subscription[Tx] {
	added := &Subscription[Tx]{worker: w, options: s, inTransaction: true, handle: func(ctx context.Context, tx Tx, d *Delivery) error {
		var body Body
		if err := d.Decode(&body); err != nil {
			return err
		}
		return handler(ctx, tx, d, body)
	}}
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.run.Load() != nil {
		panic("sendoff: subscribe before starting the worker: " + s.Name)
	}
	w.subscriptions = append(w.subscriptions, added)
	return added
}

// SubscribeWithoutTx is Subscribe for a handler that calls another service, and holds no connection.
// Each message is delivered at least once. To record the answer, call Worker.Complete.
func SubscribeWithoutTx[Tx, Body any](w *Worker[Tx], s Subscriber, handler func(ctx context.Context, d *Delivery, body Body) error) *Subscription[Tx] {
	added := Subscribe(w, s, func(ctx context.Context, _ Tx, d *Delivery, body Body) error { return handler(ctx, d, body) })
	added.inTransaction = false
	return added
}

// OnGiveUp sets the handler that is applied once for each quarantine, in a transaction of its own.
// Call it before the worker starts.
func (s *Subscription[Tx]) OnGiveUp(handler func(ctx context.Context, tx Tx, d *Delivery, why GiveUp) error) {
	if s.worker.run.Load() != nil && s.giveUp == nil {
		s.worker.client.logger.Warn("sendoff: OnGiveUp has no effect until the worker's next start", "subscriber", s.options.Name)
	}
	s.giveUp = handler
}

// DiscardAfter discards a message once it has been quarantined for this long, which frees its key. The time is at least a second.
// By default, a quarantined message stays until an operator acts. Call it before the worker starts.
func (s *Subscription[Tx]) DiscardAfter(quarantined time.Duration) *Subscription[Tx] {
	s.warnIfRunning("DiscardAfter")

	milliseconds := quarantined.Milliseconds()
	s.discardAfter = &milliseconds
	return s
}

func (s *Subscription[Tx]) warnIfRunning(option string) {
	if s.worker.run.Load() != nil {
		s.worker.client.logger.Warn("sendoff: "+option+" has no effect until the worker's next start", "subscriber", s.options.Name)
	}
}

func (s Subscriber) checkIsolation(dialect driver.Dialect) error {
	levels := []sql.IsolationLevel{sql.LevelDefault, sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}
	if dialect != driver.SQLite && !slices.Contains(levels, s.Isolation) {
		return invalid("the subscriber %q asks for the isolation level %v, which the database does not have", s.Name, s.Isolation)
	}
	return nil
}

// registration is a subscriber's entry in the line `start`.
type registration struct {
	Name         string   `json:"name"`
	Topics       []string `json:"topics"`
	Transaction  bool     `json:"transaction"`
	GiveUp       bool     `json:"give_up"`
	Timeout      int64    `json:"timeout_ms"`
	BackoffFirst int64    `json:"backoff_first_ms,omitempty"`
	BackoffMax   int64    `json:"backoff_max_ms,omitempty"`
	AttemptsMax  int      `json:"attempts_max,omitempty"`
	Concurrency  int      `json:"concurrency,omitempty"`
	BatchMax     int      `json:"batch_max,omitempty"`

	Schedule            *scheduleFields `json:"schedule,omitempty"`
	Latest              bool            `json:"latest,omitempty"`
	Wait                int64           `json:"wait_ms,omitempty"`
	ContinueAfterGiveUp bool            `json:"continue_after_give_up,omitempty"`
	PeriodMax           *int64          `json:"period_max_ms,omitempty"`
	Broker              string          `json:"broker,omitempty"`
	DiscardAfter        *int64          `json:"discard_after_ms,omitempty"`
	Limit               *limitFields    `json:"limit,omitempty"`
	GroupBy             *string         `json:"group_by,omitempty"`
	GroupLimit          *limitFields    `json:"group_limit,omitempty"`
}

func (s *Subscription[Tx]) registration() registration {
	o := s.options

	// A value below a millisecond must reach the relay too, which refuses it.
	var periodMax *int64
	if o.PeriodMax != 0 {
		milliseconds := o.PeriodMax.Milliseconds()
		periodMax = &milliseconds
	}

	return registration{o.Name, append([]string{}, o.Topics...), s.inTransaction, s.giveUp != nil, s.timeout().Milliseconds(),
		o.BackoffFirst.Milliseconds(), o.BackoffMax.Milliseconds(), o.AttemptsMax, o.Concurrency, o.BatchMax,
		s.schedule, o.Latest, o.Wait.Milliseconds(), o.ContinueAfterGiveUp, periodMax, o.Broker, s.discardAfter,
		s.limit, s.groupBy, s.groupLimit}
}

func (s *Subscription[Tx]) timeout() time.Duration { return cmp.Or(s.options.Timeout, defaultTimeout) }
