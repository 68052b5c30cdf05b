package tests

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"sendoff"
)

func (a *app[Tx]) details(id string) *sendoff.MessageDetails {
	tx := must(a.begin())
	defer a.rollback(tx)
	return must(a.client.MessageDetails(a.ctx, tx, "", id))
}

func (a *app[Tx]) awaitState(id, want string) *sendoff.MessageDetails {
	a.Helper()
	var details *sendoff.MessageDetails
	hasState := func() bool {
		details = a.details(id)
		return details != nil && details.State == want
	}

	if !eventually(hasState) {
		a.Fatalf("%s is not %s: %v\n%s", id, want, details, a.logged())
	}
	return details
}

func (a *app[Tx]) page(filter sendoff.MessageFilter) sendoff.MessagePage {
	tx := must(a.begin())
	defer a.rollback(tx)
	return must(a.client.ListMessages(a.ctx, tx, filter))
}

// listed returns the ids on each page.
func (a *app[Tx]) listed(filter sendoff.MessageFilter) string {
	var pages []string
	for range 10 {
		page := a.page(filter)
		var ids []string
		for _, message := range page.Messages {
			ids = append(ids, message.ID)
		}
		pages = append(pages, strings.Join(ids, " "))

		if filter.After = page.Next; page.Next == "" {
			break
		}
	}
	return strings.Join(pages, " | ")
}

func (a *app[Tx]) counts(filter sendoff.MessageFilter) sendoff.MessageCounts {
	tx := must(a.begin())
	defer a.rollback(tx)
	return must(a.client.CountMessages(a.ctx, tx, filter))
}

func (a *app[Tx]) abort(id string) (wasUnfinished bool) {
	a.Helper()
	a.do(func(tx Tx) (err error) {
		wasUnfinished, err = a.client.Abort(a.ctx, tx, "", id)
		return err
	})
	return wasUnfinished
}

func TestTrackingListsAndCounts(t *testing.T) { on(t, allDrivers, listsAndCounts, listsAndCounts) }

func TestTrackingWithGORM(t *testing.T) {
	onlyInFull(t)
	each(t, gormDrivers, func(d *database) { listsAndCounts(withGORM(d, &gorm.Config{PrepareStmt: true})) })
}

func listsAndCounts[Tx any](a *app[Tx]) {
	type filter = sendoff.MessageFilter
	equal(a.T, string(must(json.Marshal(a.page(filter{})))), `{"messages":[]}`)

	dueAt := time.Date(9999, 1, 2, 3, 4, 5, 678_901_000, time.UTC)
	later := sendoff.Message{Topic: "jobs", Source: "other", ID: "é?😀", Body: []byte("secret\x00\xff"),
		Headers: map[string]string{"tenant": "é"}, DueAt: dueAt}
	a.send("a", "b", "bad")
	must(a.client.SendInOwnTransaction(a.ctx, later))

	equal(a.T, a.listed(filter{Limit: 3}), "é?😀 bad b | a")
	equal(a.T, a.listed(filter{Key: "b"}), "b")
	equal(a.T, a.listed(filter{Topic: "none"}), "")
	equal(a.T, a.details("a").Subscribers, []sendoff.DeliveryDetails{})
	for _, unused := range []string{"", "'", later.ID, strings.Repeat("x", 256), "a\x00", "\xff"} {
		equal(a.T, a.details(unused), nil)
	}

	delayed := a.page(filter{State: sendoff.MessageDelayed, WithBodies: true}).Messages
	equal(a.T, delayed, []sendoff.DeliveryDetails{{ID: later.ID, Source: "other", Topic: "jobs", State: sendoff.MessageDelayed,
		SentAt: delayed[0].SentAt, DueAt: dueAt, Result: json.RawMessage("null"), Headers: later.Headers, Body: later.Body}})
	equal(a.T, fmt.Sprintf("%+v, %#v", delayed[0], delayed[0]), "message other/é?😀 to jobs is delayed, message other/é?😀 to jobs is delayed")
	equal(a.T, a.page(filter{State: sendoff.MessageDelayed}).Messages[0].Body, nil)
	a.do(func(tx Tx) error {
		equal(a.T, must(a.client.MessageDetailsWithBodies(a.ctx, tx, "other", later.ID)).DeliveryDetails, delayed[0])
		return nil
	})

	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{AttemptsMax: 1}), func(_ context.Context, _ Tx, d *sendoff.Delivery, id string) error {
		if id == "bad" {
			return errors.New("declined")
		}
		return d.SetResult(id)
	})
	a.start(worker)
	equal(a.T, string(a.awaitState("a", sendoff.MessageHandled).Result), `"a"`)
	a.awaitState("b", sendoff.MessageHandled)
	equal(a.T, a.awaitState("bad", sendoff.MessageQuarantined).Error, "declined")

	equal(a.T, a.listed(filter{Subscriber: "test", State: sendoff.MessageQuarantined}), "bad")
	equal(a.T, a.listed(filter{Subscriber: "test", State: sendoff.MessageDelayed}), later.ID)
	equal(a.T, a.listed(filter{Subscriber: "none"}), "")
	equal(a.T, a.counts(filter{Key: "a"}).Counts[sendoff.MessageHandled], 1)
	equal(a.T, a.counts(filter{Subscriber: "test", Topic: "jobs"}), sendoff.MessageCounts{Capped: []string{}, Counts: map[string]int{
		"quarantined": 1, "retrying": 0, "running": 0, "waiting": 0, "delayed": 1, "discarded": 0, "skipped": 0, "superseded": 0, "handled": 2}})

	equal(a.T, a.abort("bad"), true)
	a.awaitState("bad", sendoff.MessageSkipped)
}

func TestTrackingSaysWhenACountIsCapped(t *testing.T) {
	a := onPgx(t)
	must(a.observer.Exec(`INSERT INTO sendoff.outbox (id, source, topic, body) SELECT n, 'shop', 'jobs', '' FROM generate_series(1, 10001) n`))

	equal(t, slices.Contains(a.counts(sendoff.MessageFilter{}).Capped, sendoff.MessageWaiting), true)
	equal(t, len(a.page(sendoff.MessageFilter{}).Messages), 50)
}

func TestTrackingReadsOddHeadersInAReadOnlyTransaction(t *testing.T) {
	each(t, []string{"stdlib", "mysql", "sqlite"}, func(d *database) {
		a := withSQL(d)
		a.send("m")
		d.column(`UPDATE sendoff.outbox SET headers = '{"n": 1.5, "b": true, "none": null, "s": "x"}'`)

		a.begin = func() (*sql.Tx, error) { return d.observer.BeginTx(a.ctx, &sql.TxOptions{ReadOnly: true}) }
		equal(d.T, a.page(sendoff.MessageFilter{WithBodies: true}).Messages[0].Headers, map[string]string{"n": "1.5", "b": "true", "s": "x"})
		equal(d.T, a.counts(sendoff.MessageFilter{}).Counts[sendoff.MessageWaiting], 1)
		equal(d.T, a.details("m").State, sendoff.MessageWaiting)
	})
}

func TestTrackingFilterVectors(t *testing.T) {
	a := onPgx(t)
	equal(t, len(vectors.ListFilters) > 0, true)

	for _, vector := range vectors.ListFilters {
		// Go's types refuse some filters, and a zero value asks for the default.
		var filter sendoff.MessageFilter
		if json.Unmarshal(must(json.Marshal(vector.Filter)), &filter) != nil {
			equal(t, vector.Valid, false)
			continue
		}

		err := a.transact(func(tx pgx.Tx) error { return errorOf(a.client.ListMessages(a.ctx, tx, filter)) })
		if vector.Valid || filter == (sendoff.MessageFilter{}) {
			is(t, err, nil)
		} else {
			is(t, err, sendoff.ErrInvalid)
		}
	}
}

func TestAResultThatCannotBeStoredDoesNotFailItsHandler(t *testing.T) {
	on(t, mainDrivers, dropsResults, dropsResults)
}

func dropsResults[Tx any](a *app[Tx]) {
	results := map[string]any{"large": make([]int, 8192), "function": func() {}}
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{AttemptsMax: 1}), func(_ context.Context, _ Tx, d *sendoff.Delivery, id string) error {
		return errors.Join(d.SetResult("earlier"), d.SetResult(results[id]))
	})

	a.send("large", "function")
	a.start(worker)
	a.settle()

	for id := range results {
		equal(a.T, string(a.awaitState(id, sendoff.MessageHandled).Result), "null")
	}
	contains(a.T, a.logged(), "so it is not stored")
}

func TestTrackingKeepsResultsAndTimes(t *testing.T) { on(t, allDrivers, keepsResults, keepsResults) }

func keepsResults[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(_ context.Context, _ Tx, d *sendoff.Delivery, id string) error {
		switch {
		case id == "retried" && d.Attempt == 1:
			return errors.Join(d.SetResult("rolled back"), errors.New("declined"))
		case id == "retried":
			return nil
		case id == "broken":
			return d.SetResult(json.RawMessage("\"\xff\""))
		}
		return d.SetResult([]any{"é😀", d.SentAt().UnixMicro()})
	})

	call := sendoff.Subscriber{Name: "call", Topics: []string{"jobs"}}
	sendoff.SubscribeWithoutTx(worker, call, func(ctx context.Context, d *sendoff.Delivery, id string) error {
		err := d.SetResult([]any{"é😀", d.SentAt().UnixMicro()})
		if err != nil || id != "completed" {
			return err
		}
		return worker.Complete(ctx, func(context.Context, Tx) error { return nil })
	})

	batch := a.client.Barrier("b")
	a.send("plain", "completed", "retried", "broken")
	a.do(func(tx Tx) error { return errorOf(batch.FanOut(a.ctx, tx, jobs("member"), sendoff.Plan{})) })
	a.start(worker)
	a.settle()

	for _, id := range []string{"plain", "completed", "member"} {
		details := a.awaitState(id, sendoff.MessageHandled)
		equal(a.T, len(details.Subscribers), 2)

		for _, d := range details.Subscribers {
			equal(a.T, string(d.Result), fmt.Sprintf(`["é😀",%d]`, d.SentAt.UnixMicro()))
			equal(a.T, time.Since(d.SentAt).Abs() < time.Hour, true)
			equal(a.T, slices.IsSortedFunc([]time.Time{d.SentAt, d.StartedAt, d.EndedAt}, time.Time.Compare), true)
			equal(a.T, d.CancelledAt.IsZero(), true)
		}
	}

	for id, want := range map[string]string{"retried": "null", "broken": "\"\uFFFD\""} {
		subscribers := a.awaitState(id, sendoff.MessageHandled).Subscribers
		index := slices.IndexFunc(subscribers, func(d sendoff.DeliveryDetails) bool { return d.Subscriber == "test" })
		equal(a.T, string(subscribers[index].Result), want)
	}

	a.do(func(tx Tx) error {
		contains(a.T, string(must(batch.Results(a.ctx, tx))[0].Result), "é😀")
		return a.client.ResetForTests(a.ctx, tx)
	})
	a.await("SELECT count(*) FROM sendoff.outbox_result", "0")
}

func TestTrackingAbortsMessagesThatAreNotRunning(t *testing.T) {
	on(t, allDrivers, abortsIdle, abortsIdle)
}

func abortsIdle[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{})
	patient := sendoff.Subscriber{Name: "test", Topics: []string{"jobs"}, BackoffFirst: time.Hour, BackoffMax: time.Hour}
	sendoff.Subscribe(worker, patient, func(_ context.Context, tx Tx, _ *sendoff.Delivery, id string) error {
		if id == "retrying" {
			return errors.New("declined")
		}
		return a.write(tx, id)
	})

	a.send("waiting", "kept", "retrying")
	must(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{Topic: "jobs", ID: "behind", Key: "retrying", JSON: "behind"}))
	must(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{Topic: "jobs", ID: "delayed", DueAt: time.Now().Add(time.Hour)}))
	equal(a.T, []bool{a.abort("waiting"), a.abort("delayed"), a.abort("unknown")}, []bool{true, true, false})

	tx := must(a.begin())
	equal(a.T, must(a.client.Abort(a.ctx, tx, "", "kept")), true)
	is(a.T, errorOf(a.client.Abort(a.ctx, tx, "", "")), sendoff.ErrInvalid)
	is(a.T, a.rollback(tx), nil)

	a.start(worker)
	equal(a.T, a.awaitState("retrying", sendoff.MessageRetrying).RetryAt.After(time.Now()), true)
	equal(a.T, a.abort("retrying"), true)

	a.await("SELECT name FROM effects ORDER BY name", "behind", "kept")
	for _, id := range []string{"waiting", "retrying", "delayed"} {
		equal(a.T, a.awaitState(id, sendoff.MessageSkipped).CancelledAt.IsZero(), false)
	}

	a.settle()
	equal(a.T, a.abort("kept"), false)
}

func TestTrackingAbortsRunningHandlers(t *testing.T) {
	on(t, mainDrivers, abortsRunning, abortsRunning)
}

func abortsRunning[Tx any](a *app[Tx]) {
	started := make(chan string, 10)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, d *sendoff.Delivery, id string) error {
		started <- id
		<-ctx.Done()
		if id == "fails" {
			return ctx.Err()
		}
		return d.SetResult(errors.Is(context.Cause(ctx), sendoff.ErrAborted))
	})
	a.send("fails", "succeeds")
	a.start(worker)

	for range 2 {
		equal(a.T, a.abort(receive(a.T, started)), true)
	}
	equal(a.T, a.awaitState("fails", sendoff.MessageSkipped).CancelledAt.IsZero(), false)

	succeeded := a.awaitState("succeeds", sendoff.MessageHandled)
	equal(a.T, string(succeeded.Result), "true")
	equal(a.T, succeeded.CancelledAt.IsZero(), false)
}

// On SQLite, a handler's transaction would keep the abort out.
func TestTrackingAbortsOneMessageOfASharedTransaction(t *testing.T) {
	on(t, []string{"pgx", "mysql"}, abortsOneOfSeveral, abortsOneOfSeveral)
}

func abortsOneOfSeveral[Tx any](a *app[Tx]) {
	isBusy := make(chan bool, 1)
	hasBacklog := make(chan bool, 1)
	ids := []string{"a", "b", "c", "d"}
	var aborted []string
	var firstTx any

	worker := a.worker(sendoff.WorkerConfig{Concurrency: 1})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{BatchMax: 4}), func(ctx context.Context, tx Tx, d *sendoff.Delivery, id string) error {
		if id == "busy" {
			isBusy <- true
			<-hasBacklog
			return nil
		}

		// Keys run in any order. The first handler aborts a message that has not started, and then its own.
		if aborted == nil {
			firstTx = tx
			aborted = []string{ids[(slices.Index(ids, id)+1)%len(ids)], id}
			for _, each := range aborted {
				must(0, a.transact(func(tx Tx) error { return errorOf(a.client.Abort(a.ctx, tx, "", each)) }))
			}
		}

		if slices.Contains(aborted, id) {
			<-ctx.Done()
		}
		return d.SetResult([]bool{errors.Is(context.Cause(ctx), sendoff.ErrAborted), any(tx) == firstTx})
	})

	// Only a backlog shares a transaction.
	a.send("busy")
	a.start(worker)
	receive(a.T, isBusy)
	a.send(ids...)
	a.await("SELECT count(*) FROM sendoff.outbox_delivery", "5")
	hasBacklog <- true

	results := map[string]int{}
	for _, id := range ids {
		details := a.awaitState(id, sendoff.MessageHandled)
		equal(a.T, string(details.Result), fmt.Sprintf("[%t,true]", !details.CancelledAt.IsZero()))
		results[string(details.Result)]++
	}
	equal(a.T, results, map[string]int{"[true,true]": 2, "[false,true]": 2})
}

func TestTrackingDiscardsQuarantinedMessages(t *testing.T) { on(t, mainDrivers, discards, discards) }

func discards[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{})
	reject := func(context.Context, Tx, *sendoff.Delivery, string) error { return sendoff.Reject(nil) }
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), reject).DiscardAfter(time.Second)

	a.send("m")
	a.start(worker)
	a.awaitState("m", sendoff.MessageDiscarded)
}

func TestTrackingRefusesDiscardAfterByName(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.ScheduleWithoutTx(worker, sendoff.Subscriber{Name: "report"}, weekdays, ignoreTick).DiscardAfter(999 * time.Millisecond)
	contains(t, worker.Start(a.ctx), "at least a second")
}

func TestTrackingGivesAContinuationItsHeaders(t *testing.T) {
	on(t, allDrivers, continuesWithHeaders, continuesWithHeaders)
}

func continuesWithHeaders[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{})
	all := sendoff.Subscriber{Name: "test", Topics: []string{"jobs", "done"}}
	sendoff.Subscribe(worker, all, func(_ context.Context, tx Tx, d *sendoff.Delivery, _ []byte) error {
		return a.write(tx, d.Topic+":"+d.Headers["sendoff-barrier"]+":"+d.Headers["tenant"])
	})

	plan := sendoff.Plan{ContinueWith: "done"}.WithHeaders(map[string]string{"tenant": "é", "Sendoff-Barrier": "ignored"})
	a.do(func(tx Tx) error {
		return errors.Join(a.client.Barrier("empty").Create(a.ctx, tx, nil, plan), errorOf(a.client.Barrier("batch").FanOut(a.ctx, tx, jobs("m"), plan)))
	})
	is(a.T, a.drain(worker), nil)
	equal(a.T, a.effects(), []string{"done:batch:é", "done:empty:é", "jobs::"})

	create := func(name, value string) error {
		plan := sendoff.Plan{}.WithHeaders(map[string]string{name: value})
		return a.transact(func(tx Tx) error { return a.client.Barrier(newName()).Create(a.ctx, tx, nil, plan) })
	}
	is(a.T, create("Sendoff-Batch", "b"), sendoff.ErrInvalid)
	is(a.T, create("a b", ""), sendoff.ErrInvalid)
	is(a.T, create("a", strings.Repeat("x", 65_535)), nil)
	is(a.T, create("a", strings.Repeat("x", 65_536)), sendoff.ErrTooLarge)
}
