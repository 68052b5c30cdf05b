package tests

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"sendoff"
)

func refusal(err error) string {
	if refused := new(sendoff.RefusedError); errors.As(err, &refused) {
		return refused.Code
	}
	return fmt.Sprint(err)
}

func (a *app[Tx]) results(id string) (lines []string) {
	a.do(func(tx Tx) error {
		for _, r := range must(a.client.Barrier(id).Results(a.ctx, tx)) {
			lines = append(lines, fmt.Sprintf("%s %s %s %s", r.Member, r.Status, r.Error, r.Result))
		}
		return nil
	})
	return lines
}

func (a *app[Tx]) status(id string) (status sendoff.Status) {
	a.do(func(tx Tx) (err error) { status, err = a.client.Barrier(id).Status(a.ctx, tx); return })
	return status
}

// continued has the worker write the id of each barrier that continues.
func (a *app[Tx]) continued(worker *sendoff.Worker[Tx]) *sendoff.Worker[Tx] {
	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "done", Topics: []string{"done"}},
		func(_ context.Context, tx Tx, _ *sendoff.Delivery, body struct{ Barrier string }) error {
			return a.write(tx, body.Barrier)
		})
	return worker
}

func TestBarriers(t *testing.T) { on(t, allDrivers, barriers, barriers) }

func barriers[Tx any](a *app[Tx]) {
	ctx, b, worker := a.ctx, a.client.Barrier, a.continued(a.worker(sendoff.WorkerConfig{}))
	a.do(func(tx Tx) error {
		equal(a.T, refusal(b("x").Create(ctx, tx, []string{"a", "a"}, sendoff.Plan{})), "duplicate_name")
		is(a.T, b("x").Create(ctx, tx, nil, sendoff.Plan{ContinueAtDeadline: true}), sendoff.ErrInvalid)
		is(a.T, b("x").Create(ctx, tx, []string{"a"}, sendoff.Plan{AtLeast: 2}), sendoff.ErrInvalid)
		return errors.Join(
			b("all").Create(ctx, tx, []string{"a"}, sendoff.Plan{ContinueWith: "done", State: 17, Unsealed: true, Deadline: time.Hour, ContinueAtDeadline: true}),
			b("all").Grow(ctx, tx, []string{"b"}), b("all").Ack(ctx, tx, "a", 1), b("all").Ack(ctx, tx, "a", 2),
			b("quorum").Create(ctx, tx, []string{"a", "b", "c"}, sendoff.Plan{ContinueWith: "done", AtLeast: 1, CountSuccessful: true}),
			b("quorum").Fail(ctx, tx, "a", "no", nil),
			b("brittle").Create(ctx, tx, []string{"a", "b"}, sendoff.Plan{FirstFailureEnds: true}), b("brittle").Fail(ctx, tx, "a", "no", nil),
			b("dropped").Create(ctx, tx, []string{"a"}, sendoff.Plan{ContinueWith: "done"}), b("dropped").Cancel(ctx, tx))
	})
	is(a.T, a.drain(worker), nil)
	equal(a.T, a.status("all"), sendoff.Status{State: sendoff.StateOpen, Epoch: 1, Value: []byte("17")})
	equal(a.T, a.results("all"), []string{"a ok  1", "b pending  null"})
	equal(a.T, []string{a.status("quorum").State, a.status("brittle").Reason, a.status("dropped").State}, []string{sendoff.StateOpen, sendoff.ReasonFirstFailure, sendoff.StateCancelled})

	a.do(func(tx Tx) error {
		equal(a.T, refusal(errorOf(b("none").Results(ctx, tx))), "not_found")
		if a.kind == "postgres" {
			equal(a.T, refusal(b("all").Ack(ctx, tx, "z", nil)), "unknown_member")
			equal(a.T, refusal(b("dropped").Ack(ctx, tx, "a", nil)), "cancelled")
			equal(a.T, refusal(b("all").Create(ctx, tx, []string{"z"}, sendoff.Plan{Strict: true})), "conflict")
		}
		return errors.Join(b("all").Fail(ctx, tx, "b", "no", nil), b("all").Seal(ctx, tx), b("quorum").Ack(ctx, tx, "b", nil))
	})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, tx Tx, _ *sendoff.Delivery, name string) error {
		return errors.Join(a.write(tx, name), b("dropped").Ack(ctx, tx, "a", nil), b("brittle").Ack(ctx, tx, "b", nil))
	})
	a.send("late")
	is(a.T, a.drain(worker), nil)
	equal(a.T, a.effects(), []string{"all", "late", "quorum"})
	equal(a.T, a.results("all"), []string{"a ok  1", "b failed no null"})
	equal(a.T, a.status("all").Sealed, true)
}

func TestABatchGrowsNestsAndKeepsResults(t *testing.T) { on(t, allDrivers, batches, batches) }

func batches[Tx any](a *app[Tx]) {
	worker := a.continued(a.worker(sendoff.WorkerConfig{}))
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, tx Tx, d *sendoff.Delivery, name string) error {
		switch name {
		case "adds":
			return errorOf(a.client.Barrier(d.Batch()).Add(ctx, tx, jobs("added")))
		case "nests":
			call := []sendoff.Message{{Topic: "calls", ID: "call"}}
			return errorOf(a.client.Barrier("child").FanOut(ctx, tx, call, sendoff.Plan{Parent: d.Batch()}))
		case "rejects":
			return sendoff.Reject(nil)
		}
		return d.SetResult(name)
	})
	sendoff.SubscribeWithoutTx(worker, sendoff.Subscriber{Name: "calls", Topics: []string{"calls"}},
		func(_ context.Context, d *sendoff.Delivery, _ []byte) error { return d.SetResult(7) })
	fanOut := func(tx Tx) error {
		return errorOf(a.client.Barrier("batch").FanOut(a.ctx, tx, jobs("adds", "nests", "rejects"), sendoff.Plan{ContinueWith: "done"}))
	}
	a.do(fanOut)
	equal(a.T, refusal(a.transact(fanOut)), "conflict")
	a.start(worker)
	a.await("SELECT name FROM effects", "batch")
	results := a.results("batch")
	contains(a.T, results[2], "child ok")
	equal(a.T, slices.Delete(results, 2, 3), []string{`added ok  "added"`, "adds ok  null", "nests ok  null", "rejects failed permanent: rejected null"})
	equal(a.T, a.results("child"), []string{"call ok  7"})
}

func TestABatchLargerThanACommandFinishes(t *testing.T) { on(t, mainDrivers, largeBatch, largeBatch) }

func largeBatch[Tx any](a *app[Tx]) {
	worker := a.continued(a.worker(sendoff.WorkerConfig{}))
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{BatchMax: 100}), func(context.Context, Tx, *sendoff.Delivery, string) error { return nil })
	a.do(func(tx Tx) error {
		return errorOf(a.client.Barrier("batch").FanOut(a.ctx, tx, jobs(numbered(1100)...), sendoff.Plan{ContinueWith: "done", AtLeast: 1100}))
	})
	is(a.T, a.drain(worker), nil)
	equal(a.T, a.effects(), []string{"batch"})
	equal(a.T, len(a.results("batch")), 1100)
}

func TestAPatternMustNotHaveAnotherSystemsWildcard(t *testing.T) {
	a := onPgx(t)
	create := func(patterns ...string) error {
		return a.transact(func(tx pgx.Tx) error {
			return a.client.Barrier("b").Create(a.ctx, tx, []string{"a"}, sendoff.Plan{}.AnsweredBy(patterns...))
		})
	}

	for _, pattern := range []string{"orders*", "orders.#", "orders.+", "orders%"} {
		err := create(pattern)
		is(t, err, sendoff.ErrInvalid)
		contains(t, err, "is not a wildcard")
	}
	is(t, create("orders.*", "orders.>", "c++.a#b"), nil)
}

func TestARepeatedIDWritesNothingUnlessItIsLeftOut(t *testing.T) {
	on(t, allDrivers, repeatedMember, repeatedMember)
}

func repeatedMember[Tx any](a *app[Tx]) {
	worker, b := a.continued(a.worker(sendoff.WorkerConfig{})), a.client.Barrier
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(context.Context, Tx, *sendoff.Delivery, string) error { return nil })
	a.do(func(tx Tx) error {
		is(a.T, errorOf(b("b").FanOut(a.ctx, tx, jobs("a"), sendoff.Plan{}.AnsweredBy("row.>"))), nil)
		if a.kind != "postgres" {
			is(a.T, errorOf(b("b").Add(a.ctx, tx, jobs("c", "a"))), sendoff.ErrDuplicate)
			is(a.T, errorOf(b("none").FanOut(a.ctx, tx, jobs("c", "a"), sendoff.Plan{})), sendoff.ErrDuplicate)
		}
		ids, err := b("b").AddOnce(a.ctx, tx, jobs("b", "a", "b"))
		equal(a.T, ids, []string{"b"})
		return err
	})
	is(a.T, a.drain(worker), nil)
	equal(a.T, a.results("b"), []string{"a ok  null", "b ok  null"})
	table := "sendoff_barrier"
	if a.kind == "postgres" {
		table = "sendoff.barrier"
	}
	a.await("SELECT coalesce(answered_by, id) FROM "+table, `["row.>"]`)
}

func TestAnAbortEndsTheContextOfAHandler(t *testing.T) {
	on(t, mainDrivers, abortedBatch, abortedBatch)
}

func abortedBatch[Tx any](a *app[Tx]) {
	worker, b := a.worker(sendoff.WorkerConfig{}), a.client.Barrier("b")
	abort := func(ctx context.Context) error {
		err := a.transact(func(tx Tx) error { return b.Abort(a.ctx, tx) })
		<-ctx.Done()
		return errors.Join(err, context.Cause(ctx))
	}
	if a.kind == "sqlite" { // A handler's transaction would keep the abort out.
		sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, _ *sendoff.Delivery, _ string) error {
			cause := abort(ctx).Error()
			return a.transact(func(tx Tx) error { return a.write(tx, cause) })
		})
	} else {
		sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, tx Tx, _ *sendoff.Delivery, _ string) error {
			return a.write(tx, abort(ctx).Error())
		})
	}
	a.do(func(tx Tx) error { return errorOf(b.FanOut(a.ctx, tx, jobs("a"), sendoff.Plan{})) })
	a.start(worker)
	a.await("SELECT name FROM effects", sendoff.ErrAborted.Error())
}

func TestACancelledBatchHasLateResults(t *testing.T) {
	on(t, allDrivers, lateResults, lateResults)
}

func lateResults[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{})
	batch := a.client.Barrier("b")
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, tx Tx, _ *sendoff.Delivery, _ string) error {
		return batch.Cancel(ctx, tx)
	})
	a.do(func(tx Tx) error { return errorOf(batch.FanOut(a.ctx, tx, jobs("a"), sendoff.Plan{})) })
	is(a.T, a.drain(worker), nil)

	skipped := jobs("c", "b")
	for i := range skipped {
		skipped[i].Key = "k"
	}
	a.do(func(tx Tx) error { return errorOf(batch.AddOnce(a.ctx, tx, skipped)) })
	is(a.T, a.drain(worker), nil)

	a.do(func(tx Tx) error {
		results, err := batch.LateResults(a.ctx, tx)
		var shown []string
		for _, result := range results {
			shown = append(shown, result.Member+" "+result.Status+" "+result.Error)
		}
		equal(a.T, shown, []string{"a ok ", "b failed cancelled", "c failed cancelled"})
		return err
	})
}
