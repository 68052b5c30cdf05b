package sendoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"sendoff/internal/driver"
)

// attemptKey finds the attempt of a handler without a transaction.
type attemptKey struct{}

// attempt is one delivery of the relay.
type attempt[Tx any] struct {
	transaction[Tx]
	run           *run[Tx]
	subscription  *Subscription[Tx]
	inTransaction bool
	isExclusive   bool                                      // Its successor must not start while its handler runs.
	calledSeq     atomic.Int64                              // The message of the latest call, which is the one that failed a batch.
	isInHook      atomic.Bool                               // AroundTx has not called next, so an error is its own.
	inWriteTurn   func(context.Context, func() error) error // Nil unless the relay gives out write turns.

	// For Complete.
	mutex       sync.Mutex
	ctx         context.Context
	hasReturned bool
	completion  error
}

// deliver runs an attempt and answers it.
func (r *run[Tx]) deliver(from *relay, line incoming) {
	s, first := r.subscriptions[line.Subscriber], line.Messages[0]
	a := &attempt[Tx]{run: r, subscription: s, inTransaction: s.inTransaction || first.GiveUp != nil, isExclusive: line.Exclusive,
		Client: r.worker.client, consumer: line.Consumer, messages: line.Messages, hasClaims: true, poolSize: r.poolSize}
	if a.dialect != driver.SQLite { // SQLite is always serializable.
		a.isolation = s.options.Isolation
	}
	if line.TakesTurns {
		a.inWriteTurn = func(ctx context.Context, write func() error) error { return from.inWriteTurn(ctx, line.ID, write) }
	}
	for _, message := range line.Messages {
		message.Subscriber = line.Subscriber
		message.sentAt = time.UnixMicro(message.SentAtUs).UTC()
	}
	timeout := s.timeout()
	if first.GiveUp != nil {
		timeout = defaultTimeout
	}
	ctx, cancel := context.WithTimeoutCause(from.ctx, timeout, ErrTimeout)
	defer cancel()
	a.ctx = ctx
	endSpans := a.traceAttempt(ctx, line.Messages)

	// These are copied before the handler can change them.
	logger, about := a.logger, []any{"subscriber", line.Subscriber, "topic", first.Topic, "id", first.ID, "attempt", first.Attempt}
	err := a.await(spawn(a.handleInHook), from, func() {
		logger.WarnContext(first.ctx, "sendoff: a handler has timed out and is still running, so its key waits; pass on its context", about...)
		from.send(outgoing{Type: "overdue", ID: &line.ID})
	})
	result := a.result(err)
	result.Type, result.ID = "result", &line.ID
	// No transaction has stored the result, so the relay does.
	if err == nil && !a.committed.Load() {
		result.Result = first.resultToKeep()
	}
	// The messages of a failed batch come again, one at a time. So do those of a relay that has ended.
	if err != nil && result.AfterMs == 0 && len(line.Messages) == 1 && from.ctx.Err() == nil {
		if result.Stack != "" {
			about = append(about, "stack", result.Stack)
		}

		// A handler is meant to fail after an abort, so nobody needs to look into that.
		level := slog.LevelError
		if first.aborted.Err() != nil {
			level = slog.LevelWarn
		}
		logger.Log(first.ctx, level, "sendoff: a handler failed", append(about, "outcome", result.Outcome, "error", err)...)
	}
	if result.Outcome != "applied" && from.ctx.Err() != nil {
		logger.WarnContext(first.ctx, "sendoff: a handler was cut off, so its message will be delivered again", append(about, "error", context.Cause(from.ctx))...)
	}
	if result.Outcome == "applied" || result.AfterMs > 0 {
		endSpans(nil)
	} else {
		endSpans(err)
	}
	// A new worker tries undecodable deliveries again. Their repeated errors must not fail the Drain of a later test.
	isRepeat := result.Undecodable && !a.undecodable.add(a.calledSeq.Load())
	if err != nil && !isRepeat {
		offer(r.failures.Load().(chan error), err)
	}
	from.send(result)
}

// await returns the attempt's error. At the timeout it abandons the handler, unless that has no transaction or is exclusive.
func (a *attempt[Tx]) await(done <-chan error, from *relay, overdue func()) (err error) {
	select {
	case err = <-done:
	case <-a.ctx.Done():
		select {
		case err = <-done:
		case <-time.After(cleanupTime):
			waitsForHandler := !a.inTransaction || a.isExclusive && a.called.Load()
			if waitsForHandler && from.ctx.Err() == nil {
				overdue()
				select {
				case err = <-done:
				case <-from.ctx.Done():
				}
			}
		}
	}
	// A handler may have returned early, because of its context.
	cause := context.Cause(a.ctx)
	if cause == nil || a.committed.Load() || errors.Is(err, ErrRejected) {
		return err
	} else if err == nil {
		return cause
	}
	return fmt.Errorf("%w: %v", cause, err)
}

func (a *attempt[Tx]) result(err error) outgoing {
	if err == nil || a.committed.Load() {
		return outgoing{Outcome: "applied"}
	}
	result := outgoing{Outcome: "failed", Error: fmt.Sprint(err), Detail: fmt.Sprintf("%+v", err)}
	var later *RetryAfterError
	var panicked *panicError
	if errors.As(err, &panicked) {
		result.Stack = panicked.stack
	}
	switch {
	case errors.Is(err, ErrRejected):
		result.Outcome, result.Undecodable = "rejected", errors.As(err, new(*decodeError))
	case errors.As(err, &later):
		result.Outcome, result.AfterMs = "postponed", min(max(later.Delay, time.Millisecond), 24*time.Hour).Milliseconds()
		if later.Pause {
			result.Outcome = "throttled"
		}
	case panicked != nil: // A panic counts as a failure, whatever became of the connection.
	case a.isInHook.Load():
	case a.inTransaction && !a.called.Load(), a.stale.Load():
		result.Outcome = "unavailable"
	case a.lost.Load() && a.ctx.Err() == nil:
		result.Outcome = "disconnected"
	}
	return result
}

// withValues takes only the values of a hook's context, so that the hook cannot lift the timeout.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any {
	if value := c.values.Value(key); value != nil {
		return value
	}
	return c.Context.Value(key)
}

func (a *attempt[Tx]) handleInHook() error {
	message := a.messages[0]
	around := a.run.worker.aroundTx
	a.calledSeq.Store(message.Seq)
	a.isInHook.Store(around != nil)

	return wrap(message.ctx, "AroundTx", around, &message.Delivery, func(ctx context.Context) error {
		if a.isInHook.Swap(false) {
			ctx = withValues{a.ctx, context.WithoutCancel(ctx)}
		}

		err := searchable(a.handle(ctx))
		if isReadOnly(err) && !a.committed.Load() && !a.stale.Load() {
			a.testPool(ctx, err)
		}
		return err
	})
}

func (a *attempt[Tx]) handle(ctx context.Context) error {
	if a.inTransaction {
		return a.handleInTransaction(ctx)
	}

	message := a.messages[0]
	var none Tx
	err := a.call(context.WithValue(ctx, attemptKey{}, a), none, message)
	if err == nil && message.hasMemberResult() && !a.committed.Load() {
		_ = a.complete(ctx, func(context.Context, Tx) error { return nil })
	}
	a.mutex.Lock()
	defer a.mutex.Unlock()
	a.hasReturned = true
	return cmp.Or(err, a.completion) // The handler may have ignored that error.
}

// handleInTransaction remembers a message whose handler has ended a shared transaction.
// The relay delivers each message of a failed batch again, and that handler's writes must not repeat.
func (a *attempt[Tx]) handleInTransaction(ctx context.Context) error {
	isShared := len(a.messages) > 1
	for _, message := range a.messages {
		if rejection, ok := a.run.rejections.Load(message.Seq); ok {
			if !isShared {
				a.run.rejections.Delete(message.Seq)
			}
			return rejection.(error)
		}
	}

	err := a.transact(ctx, func(ctx context.Context, tx Tx, m *claimed) error {
		if isShared {
			ctx = m.ctx // Each message of a batch has its own span.
		}
		return a.call(ctx, tx, m)
	})
	if isShared && errors.Is(searchable(err), errWentOn) {
		a.run.rejections.Store(a.calledSeq.Load(), err)
	}
	return err
}

func (a *attempt[Tx]) call(ctx context.Context, tx Tx, message *claimed) error {
	a.calledSeq.Store(message.Seq)
	d := &message.Delivery
	// An abort ends only the handler's context, so the transaction can still commit.
	ctx, abort := context.WithCancelCause(context.WithValue(ctx, handledTopic{}, d.Topic))
	defer context.AfterFunc(message.aborted, func() { abort(ErrAborted) })()
	if message.aborted.Err() != nil {
		abort(ErrAborted) // AfterFunc's goroutine could come after a quick handler.
	}

	handler := func(ctx context.Context) error {
		if a.inTransaction {
			tx = a.driver.ForHandler(ctx, tx)
		}
		if message.GiveUp == nil {
			return a.subscription.handle(ctx, tx, d)
		}
		defer func() { d.result = nil }() // The message has already failed.
		return a.subscription.giveUp(ctx, tx, d, *message.GiveUp)
	}
	err := wrap(ctx, "Around", a.run.worker.config.Around, d, handler)

	if d.isResultDropped {
		a.logger.WarnContext(ctx, "sendoff: a handler's result is not JSON, or is too large, so it is not stored", "subscriber", d.Subscriber, "id", d.ID)
	}
	return err
}

type (
	step = func(context.Context) error
	hook = func(context.Context, *Delivery, step) error
)

// wrap runs the handler once inside a hook, which cannot hide its error.
func wrap(ctx context.Context, option string, around hook, d *Delivery, handler step) error {
	if around == nil {
		return handler(ctx)
	}
	inner := fmt.Errorf("the option %s must call next, and let it finish", option)
	var once sync.Once
	outer := around(ctx, d, func(ctx context.Context) error {
		once.Do(func() { inner = handler(ctx) })
		return inner
	})
	return cmp.Or(outer, inner)
}

// transact takes the relay's turn first, because a handler with a transaction has that one when it takes the other.
func (a *attempt[Tx]) transact(ctx context.Context, work func(context.Context, Tx, *claimed) error) error {
	if a.inWriteTurn == nil {
		return a.transactInTurn(ctx, work)
	}
	return a.inWriteTurn(ctx, func() error { return a.transactInTurn(ctx, work) })
}

// transactInTurn makes a completing transaction wait for its turn. On SQLite all do, since it has one writer.
func (a *attempt[Tx]) transactInTurn(ctx context.Context, work func(context.Context, Tx, *claimed) error) error {
	if !a.inTransaction || a.dialect == driver.SQLite {
		select {
		case a.run.turns <- struct{}{}:
			// An abandoned transaction gives up its turn, even if its handler runs on.
			held, release := context.WithCancel(ctx)
			context.AfterFunc(held, func() { <-a.run.turns })
			defer release()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return a.transaction.run(ctx, work)
}
