package tests

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"sendoff"
)

var (
	weekdays = sendoff.Timing{Cron: "0 3 * * MON-FRI", Zone: "Europe/Oslo"}
	monday   = time.Date(2027, 1, 4, 2, 0, 0, 0, time.UTC)
	friday   = monday.AddDate(0, 0, -3)
)

func ignoreTick(context.Context, *sendoff.Delivery, sendoff.Tick) error { return nil }

func TestRunTickRunsOneTickAndWhatItSent(t *testing.T) { on(t, mainDrivers, runsTick, runsTick) }

func TestRunTickWithGORM(t *testing.T) {
	onlyInFull(t)
	each(t, gormDrivers, func(d *database) { runsTick(withGORM(d, &gorm.Config{})) })
}

func runsTick[Tx any](a *app[Tx]) {
	worker, ticks := a.recorder(sendoff.WorkerConfig{}), make(chan sendoff.Tick, 10)
	sendoff.Schedule(worker, sendoff.Subscriber{Name: "report"}, weekdays, func(ctx context.Context, tx Tx, d *sendoff.Delivery, tick sendoff.Tick) error {
		ticks <- tick
		return errorOf(a.client.Send(ctx, tx, sendoff.Message{Topic: "jobs", JSON: d.Key}))
	})
	is(a.T, worker.RunTick(a.ctx, "report", sendoff.Tick{At: monday.In(time.FixedZone("", 3600))}), nil)
	equal(a.T, receive(a.T, ticks), sendoff.Tick{At: monday, Since: friday})
	again := sendoff.Tick{At: monday, Since: monday.Add(-time.Hour)}
	is(a.T, worker.RunTick(a.ctx, "report", again), nil)
	equal(a.T, a.effects(), []string{"report", "report"})
	equal(a.T, receive(a.T, ticks), again)

	is(a.T, worker.RunTick(a.ctx, "test", again), sendoff.ErrInvalid)
	is(a.T, worker.RunTick(a.ctx, "report", sendoff.Tick{}), sendoff.ErrInvalid)
	is(a.T, worker.RunTick(a.ctx, "report", sendoff.Tick{At: monday.AddDate(9000, 0, 0)}), sendoff.ErrInvalid)
}

func TestAScheduleGoesOnAfterATickIsGivenUp(t *testing.T) { on(t, mainDrivers, ticksOn, ticksOn) }

func ticksOn[Tx any](a *app[Tx]) {
	worker, ticks, givenUp := a.worker(sendoff.WorkerConfig{}), make(chan sendoff.Tick, 200), make(chan sendoff.Tick, 200)
	sendoff.ScheduleWithoutTx(worker, sendoff.Subscriber{Name: "poll"}, sendoff.Timing{Every: time.Second},
		func(_ context.Context, _ *sendoff.Delivery, tick sendoff.Tick) error {
			ticks <- tick
			return sendoff.Reject(nil)
		}).OnGiveUp(func(_ context.Context, _ Tx, d *sendoff.Delivery, _ sendoff.GiveUp) error {
		var tick sendoff.Tick
		err := d.Decode(&tick)
		givenUp <- tick
		return err
	})
	a.start(worker)
	first := receive(a.T, ticks)
	equal(a.T, receive(a.T, givenUp), first)
	equal(a.T, receive(a.T, ticks).Since, first.At)
}

func TestLatestAndContinueAfterGiveUp(t *testing.T) {
	a := onPgx(t)
	worker, topics := a.worker(sendoff.WorkerConfig{}), []string{"jobs"}
	handler := func(_ context.Context, tx pgx.Tx, d *sendoff.Delivery, n int) error {
		if d.Subscriber == "mail" && n == 0 {
			return sendoff.Reject(errors.New("no address"))
		}
		return a.write(tx, fmt.Sprint(d.Subscriber, n))
	}
	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "search", Topics: topics, Latest: true}, handler)
	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "held", Topics: topics, Latest: true, Wait: 10 * time.Minute}, handler)
	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "mail", Topics: topics, ContinueAfterGiveUp: true}, handler)
	for n := range 3 {
		must(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{Topic: "jobs", Key: "k", JSON: n}))
	}
	a.start(worker)
	a.await("SELECT name FROM effects ORDER BY name", "mail1", "mail2", "search2")
}

func TestABadScheduleIsRefusedByName(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.ScheduleWithoutTx(worker, sendoff.Subscriber{Name: "report"}, sendoff.Timing{Cron: "0 3 * * *", Zone: "Europe/Olso"}, ignoreTick)
	err := worker.Start(a.ctx)
	contains(t, err, "report")
	contains(t, err, "Europe/Olso")
}

func TestPeriodMaxWorksOffAnOutageInSteps(t *testing.T) {
	const step = 2 * time.Hour
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Schedule(worker, sendoff.Subscriber{Name: "report", PeriodMax: step}, sendoff.Timing{Every: time.Hour},
		func(_ context.Context, tx pgx.Tx, _ *sendoff.Delivery, tick sendoff.Tick) error {
			return a.write(tx, tick.At.Sub(tick.Since).String())
		})
	a.start(worker)
	is(t, worker.Stop(a.ctx), nil)

	const goBack = "UPDATE sendoff.outbox_schedule SET next_at = next_at - $1, last_at = last_at - $1, since = since - $1"
	must(a.observer.Exec(goBack, 3*step.Microseconds()))
	a.start(worker)
	a.await("SELECT name FROM effects ORDER BY name DESC LIMIT 3", "2h0m0s", "2h0m0s", "2h0m0s")
}

func TestPeriodMaxIsRefusedByName(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.ScheduleWithoutTx(worker, sendoff.Subscriber{Name: "capped", PeriodMax: time.Nanosecond}, weekdays, ignoreTick)
	contains(t, worker.Start(a.ctx), "period")
}

func TestTheRelayGetsASubscribersBroker(t *testing.T) {
	a := onPgx(t)
	worker := a.worker(sendoff.WorkerConfig{})
	billing := sendoff.Subscriber{Name: "billing", Topics: []string{"jobs"}, Broker: "stdout:"}
	sendoff.SubscribeWithoutTx(worker, billing, func(context.Context, *sendoff.Delivery, string) error { return nil })
	contains(t, worker.Start(a.ctx), "the broker of subscriber")
}

func TestAHungTickIsRolledBackAndHoldsOnlyItsSchedule(t *testing.T) {
	onlyInFull(t)
	on(t, mainDrivers, hangsInTick, hangsInTick)
}

func hangsInTick[Tx any](a *app[Tx]) {
	worker := a.recorder(sendoff.WorkerConfig{Concurrency: 1})
	ticks := make(chan sendoff.Tick, 200)
	hanging, release := context.WithCancel(a.ctx)
	defer release()
	sendoff.Schedule(worker, sendoff.Subscriber{Name: "export", Timeout: 2 * time.Second}, sendoff.Timing{Every: time.Second},
		func(_ context.Context, tx Tx, _ *sendoff.Delivery, tick sendoff.Tick) error {
			err := a.write(tx, fmt.Sprint("hung: ", hanging.Err() == nil))
			ticks <- tick
			<-hanging.Done()
			return err
		})
	a.start(worker)

	first := receive(a.T, ticks)
	a.send("other")
	a.await("SELECT name FROM effects", "other")
	equal(a.T, eventually(func() bool { return strings.Contains(a.logged(), "is still running") }), true)
	time.Sleep(2 * time.Second) // Further ticks become due.
	equal(a.T, len(ticks), 0)

	release()
	equal(a.T, receive(a.T, ticks).Since, first.Since)
	a.await("SELECT DISTINCT name FROM effects ORDER BY name", "hung: false", "other")
}
