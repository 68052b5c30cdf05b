package sendoff

import (
	"context"
	"errors"
)

// Complete runs one short transaction for a handler without one, whose context it needs. The commit also completes
// the delivery, so its writes are applied once. If it fails, the handler runs again.
func (w *Worker[Tx]) Complete(ctx context.Context, work func(context.Context, Tx) error) error {
	a, ok := ctx.Value(attemptKey{}).(*attempt[Tx])
	if !ok {
		return invalid("Complete needs the context of a handler without a transaction")
	}
	return a.complete(ctx, work)
}

func (a *attempt[Tx]) complete(ctx context.Context, work func(context.Context, Tx) error) error {
	if !a.mutex.TryLock() {
		return invalid("a handler can run one transaction at a time")
	}
	defer a.mutex.Unlock()
	if a.hasReturned || a.committed.Load() {
		return invalid("a handler can commit one transaction, before it returns")
	}
	// The timeout holds even if the handler has detached its context.
	deadline, _ := a.ctx.Deadline()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	a.called.Store(false)
	a.completion = errors.New("the completing transaction panicked")
	a.completion = a.transact(ctx, func(ctx context.Context, tx Tx, _ *claimed) error {
		return work(ctx, a.driver.ForHandler(ctx, tx))
	})
	if !a.called.Load() {
		a.lost.Store(true) // The call has had its effect, so this is not "unavailable", which is retried without limit.
	}
	return a.completion
}
