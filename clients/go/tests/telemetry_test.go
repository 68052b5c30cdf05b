package tests

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"sendoff"
	"sendoff/sendoffpgx"
)

type span struct {
	sendoff.Span
	errorType string
}

type spanKey struct{}

func spanOf(ctx context.Context) *span { return ctx.Value(spanKey{}).(*span) }

func (d *database) trace(ctx context.Context, started sendoff.Span) (context.Context, sendoff.EndSpan) {
	s := &span{Span: started}
	return context.WithValue(ctx, spanKey{}, s), func(errorType string, _ error) {
		d.mutex.Lock()
		defer d.mutex.Unlock()
		s.errorType, d.spans = errorType, append(d.spans, s)
	}
}

func TestSpansSeeTheCommitTheTimeoutAndTheGiveUp(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{AttemptsMax: 1}), func(ctx context.Context, tx pgx.Tx, _ *sendoff.Delivery, _ any) error {
		return a.step(ctx, tx, "break deferred constraint", nil)
	}).OnGiveUp(func(_ context.Context, tx pgx.Tx, _ *sendoff.Delivery, why sendoff.GiveUp) error {
		return a.write(tx, why.Reason)
	})
	sendoff.SubscribeWithoutTx(worker, sendoff.Subscriber{Name: "slow", Topics: []string{"slow"}, AttemptsMax: 1, Timeout: time.Millisecond},
		func(ctx context.Context, _ *sendoff.Delivery, _ any) error { <-ctx.Done(); return nil })
	a.do(func(tx pgx.Tx) error {
		return errorOf(a.client.SendAll(a.ctx, tx, append(jobs("m"), sendoff.Message{Topic: "slow"})))
	})
	a.start(worker)
	a.await("SELECT name FROM effects", sendoff.GiveUpAttempts)
	a.settle()
	is(t, worker.Stop(a.ctx), nil)

	slices.SortFunc(a.spans, func(x, y *span) int { return strings.Compare(x.Name, y.Name) })
	equal(t, len(a.spans), 4)
	for i, want := range []struct{ name, errorType, attribute string }{
		{"give_up jobs", "", "messaging.sendoff.give_up.reason=attempts"},
		{"process jobs", "*pgconn.PgError", "messaging.message.id=m"},
		{"process slow", "sendoff.ErrTimeout", "messaging.sendoff.attempt=1"},
		{"send", "", "messaging.batch.message_count=2"},
	} {
		equal(t, []string{a.spans[i].Name, a.spans[i].errorType}, []string{want.name, want.errorType})
		contains(t, a.spans[i].Attributes, want.attribute)
		contains(t, a.spans[i].Attributes, fmt.Sprint("server.port=", must(pgx.ParseConfig(a.dsn)).Port))
	}
}

func TestARescheduledMessageStartsANewTrace(t *testing.T) {
	a := onPgx(t)
	a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(nil)), sendoff.Config{Logger: a.config().Logger, Inject: func(_ context.Context, headers map[string]string) {
		headers["traceparent"], headers["tenant"] = "t", "x"
	}})
	worker, sent := a.worker(sendoff.WorkerConfig{}), make(chan []sendoff.Message, 1)
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, tx pgx.Tx, _ *sendoff.Delivery, _ any) error {
		must(a.client.SendAll(ctx, tx, []sendoff.Message{{Topic: "jobs"}, {Topic: "next", DueAt: time.Now().Add(time.Hour)}, {Topic: "next"}}))
		sent <- slices.DeleteFunc(must(a.client.Sent(ctx, tx)), func(m sendoff.Message) bool { return m.ID == "m" })
		return sendoff.Reject(nil)
	})
	a.send("m")
	a.start(worker)
	m := receive(t, sent)
	equal(t, fmt.Sprint(m[0].Headers, m[1].Headers, m[2].Headers), "map[tenant:x] map[tenant:x] map[tenant:x traceparent:t]")
}

func TestTheLoggerGetsTheRelaysLogAndEachFailureOnce(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(_ context.Context, _ pgx.Tx, d *sendoff.Delivery, _ string) error {
		return map[int]error{1: errors.New("out of paper")}[d.Attempt]
	})
	a.do(func(tx pgx.Tx) error {
		return errorOf(a.client.SendAll(a.ctx, tx, append(jobs("m"), sendoff.Message{Topic: "misspelt"})))
	})
	a.start(worker)
	a.settle()
	is(t, worker.Stop(a.ctx), nil)
	contains(t, a.logged(), "event=quarantined")
	equal(t, strings.Count(a.logged(), "out of paper"), 1)
}

func TestAPanicOfTheLoggerOrTheTracerHarmsNothing(t *testing.T) {
	a := onPgx(t)
	a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(nil)), sendoff.Config{
		Logger: slog.New(slog.NewTextHandler(nil, nil)),
		Trace: func(ctx context.Context, s sendoff.Span) (context.Context, sendoff.EndSpan) {
			if s.Kind == sendoff.SpanProducer {
				panic("at the start")
			}
			return ctx, func(string, error) { panic("at the end") }
		}})
	a.do(func(tx pgx.Tx) error {
		return errorOf(a.client.SendAll(a.ctx, tx, append(jobs("m"), sendoff.Message{Topic: "jobs", ID: "bad"})))
	})
	a.start(a.recorder(sendoff.WorkerConfig{}))
	a.settle()
	equal(t, append(a.effects(), a.quarantined()...), []string{"m", "bad"})
}

func TestDrainWarnsOfAMisspeltTopic(t *testing.T) {
	onlyInFull(t)
	on(t, mainDrivers, misspells, misspells)
}

func misspells[Tx any](a *app[Tx]) {
	must(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{Topic: "jbos"}))

	is(a.T, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
	contains(a.T, a.logged(), "no subscriber")
	contains(a.T, a.logged(), "jbos")
}
