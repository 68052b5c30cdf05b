package tests

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"sendoff"
)

// handlerCase is an entry of clients/handler-cases.json.
type handlerCase struct {
	Name, First        string
	Needs, Steps, Rows []string
}

func (c handlerCase) appliesTo(driver string, isWorker bool) bool {
	isSQLite := strings.HasPrefix(driver, "sqlite")
	isPostgres := !isSQLite && driver != "mysql"
	needs := map[string]bool{
		"postgres": isPostgres, "not postgres": !isPostgres, "server": !isSQLite, "timeout": true, "reject": true, "batches": isWorker,
		// Go's drivers have no commits to defer, no callbacks and no ambient transaction.
		"deferred commits": false, "commit callbacks": false, "outer transaction": false,
	}
	return !slices.ContainsFunc(c.Needs, func(need string) bool {
		holds, isKnown := needs[need]
		if !isKnown {
			panic("unknown need: " + need)
		}
		return !holds
	})
}

func (c handlerCase) timeout() time.Duration {
	if slices.Contains(c.Needs, "timeout") {
		return 2 * time.Second
	}
	return 10 * time.Minute
}

func eachCase(t *testing.T, isWorker bool, usePgx func(*app[pgx.Tx], handlerCase), useSQL func(*app[*sql.Tx], handlerCase)) {
	var table struct{ Cases []handlerCase }
	is(t, json.Unmarshal(must(os.ReadFile("../../handler-cases.json")), &table), nil)
	t.Parallel()
	for _, c := range table.Cases {
		if drivers := slices.DeleteFunc(slices.Clone(allDrivers), func(d string) bool { return !c.appliesTo(d, isWorker) }); len(drivers) > 0 {
			t.Run(c.Name, func(t *testing.T) {
				on(t, drivers, func(a *app[pgx.Tx]) { usePgx(a, c) }, func(a *app[*sql.Tx]) { useSQL(a, c) })
			})
		}
	}
}

func TestHandleCases(t *testing.T) { eachCase(t, false, throughHandle, throughHandle) }
func TestWorkerCases(t *testing.T) { eachCase(t, true, throughWorker, throughWorker) }

func throughHandle[Tx any](a *app[Tx], c handlerCase) {
	deliver := func(timeout time.Duration, outlasting func(), steps ...string) error {
		ctx, cancel := context.WithTimeout(a.ctx, timeout)
		defer cancel()
		return a.client.Handle(ctx, "test", "shop", "m", func(ctx context.Context, tx Tx) error { return a.perform(ctx, tx, steps, outlasting) })
	}
	first, mayRetry := make(chan error, 1), make(chan struct{}, 2)
	go func() {
		first <- deliver(c.timeout(), func() { mayRetry <- struct{}{} }, c.Steps...)
		mayRetry <- struct{}{}
	}()
	receive(a.T, mayRetry)
	if c.First == "failed" {
		is(a.T, deliver(patience, nil, "write retry"), nil)
	}
	err, outcome := receive(a.T, first), "failed"
	if err == nil {
		outcome = "applied"
	} else if errors.Is(err, sendoff.ErrRejected) {
		outcome = "rejected"
	}
	equal(a.T, outcome, c.First)
	a.checkAfter(c)
}

func throughWorker[Tx any](a *app[Tx], c handlerCase) {
	options, ids := sendoff.Subscriber{Timeout: c.timeout()}, []string{"m"}
	isBatch := slices.Contains(c.Needs, "batches")
	if isBatch {
		options.BatchMax, ids = 10, []string{"before", "m", "after"}
	}
	var calls atomic.Int32
	var handlers sync.WaitGroup
	var transactions sync.Map
	var shared atomic.Bool
	worker := a.worker(sendoff.WorkerConfig{Concurrency: 1})
	sendoff.Subscribe(worker, subscriber(options), func(ctx context.Context, tx Tx, d *sendoff.Delivery, _ string) error {
		handlers.Add(1)
		defer handlers.Done()
		if _, seen := transactions.LoadOrStore(tx, nil); seen {
			shared.Store(true)
		}
		if d.ID != "m" {
			return a.write(tx, d.ID)
		} else if calls.Add(1) == 1 || isBatch && d.Attempt == 1 {
			return a.perform(ctx, tx, c.Steps, func() {})
		}
		return a.write(tx, "retry")
	})
	a.send(ids...)
	a.start(worker)
	a.settle()
	is(a.T, worker.Stop(a.ctx), nil)
	handlers.Wait()
	outcome, want := "applied", c.First
	if found := regexp.MustCompile(`outcome=(failed|rejected|disconnected)`).FindStringSubmatch(a.logged()); found != nil {
		outcome = found[1]
	}
	if slices.Contains(c.Steps, "lose connection") {
		want = "disconnected"
	}
	equal(a.T, outcome, want)
	// If the message came first in its batch and failed, it ran once more, alone.
	equal(a.T, isBatch && !shared.Load() && calls.Load() < 3, false)
	equal(a.T, len(a.quarantined()) == 1, want == "rejected")
	a.checkAfter(c)
}

func (a *app[Tx]) checkAfter(c handlerCase) {
	ctx, cancel := context.WithTimeout(a.ctx, patience)
	defer cancel()
	if c.First != "rejected" {
		is(a.T, a.client.Handle(ctx, "test", "shop", "m", func(context.Context, Tx) error { return errors.New("called again") }), nil)
	}
	equal(a.T, a.effects(), c.Rows)
	is(a.T, errorOf(a.observer.ExecContext(ctx, "DROP TABLE effects")), nil) // Waits for any transaction that is left.
	equal(a.T, eventually(func() bool { return a.inUse() == 0 }), true)
}

func (a *app[Tx]) perform(ctx context.Context, tx Tx, steps []string, outlasting func()) error {
	for _, step := range steps {
		if err := a.step(ctx, tx, step, outlasting); err != nil {
			return err
		}
	}
	return nil
}

func (a *app[Tx]) step(ctx context.Context, tx Tx, step string, outlasting func()) error {
	pick := func(postgres, mysql string) string {
		return map[string]string{"postgres": postgres, "mysql": mysql}[a.kind]
	}
	await := func(holds func() bool) {
		if !eventually(holds) {
			a.Errorf("the step %q did not end", step)
		}
	}
	if name, ok := strings.CutPrefix(step, "write "); ok {
		return a.write(tx, name)
	}
	switch step {
	case "throw":
		return errors.New("failure")
	case "throw connection error":
		return syscall.ECONNRESET
	case "reject":
		return sendoff.Reject(errors.New("no"))
	case "rollback":
		return a.rollback(tx)
	case "real commit":
		_ = a.exec(a.ctx, tx, "COMMIT")
	case "real rollback":
		_ = a.exec(a.ctx, tx, "ROLLBACK")
	case "swallow error":
		_ = a.exec(a.ctx, tx, "INSERT INTO effects (name) VALUES (NULL)")
	case "break deferred constraint":
		return a.exec(a.ctx, tx, "INSERT INTO effects VALUES ('x', 1), ('y', 1)")
	case "lose connection":
		id := must(a.value(tx, pick("SELECT pg_backend_pid()", "SELECT CONNECTION_ID()")))
		must(a.observer.Exec(fmt.Sprintf(pick("SELECT pg_terminate_backend(%d)", "KILL %d"), id)))
		alive := fmt.Sprint(pick("SELECT 1 FROM pg_stat_activity WHERE pid = ", "SELECT 1 FROM information_schema.processlist WHERE id = "), id)
		await(func() bool { return len(a.column(alive)) == 0 })
	case "take 6 s":
		time.Sleep(6 * time.Second)
	case "outlast timeout":
		<-ctx.Done()
		outlasting()
		await(func() bool { return slices.Contains(a.effects(), "retry") })
	case "outlast timeout in a statement":
		return a.exec(a.ctx, tx, pick("SELECT pg_sleep(60)", "SELECT SLEEP(60)"))
	case "fill pool":
		for range poolSize - 1 {
			go a.transact(func(tx Tx) error {
				return a.exec(a.ctx, tx, pick("LOCK effects", "SELECT count(*) FROM effects FOR UPDATE"))
			})
		}
		await(func() bool { return a.inUse() == poolSize || ctx.Err() != nil })
	default:
		panic("unknown step: " + step)
	}
	return nil
}

func TestTheDriversCommitInsideAHandler(t *testing.T) {
	on(t, allDrivers, driversCommit, driversCommit)
}

func driversCommit[Tx any](a *app[Tx]) {
	err := a.client.Handle(a.ctx, "test", "shop", "m", func(_ context.Context, tx Tx) error {
		return errors.Join(a.write(tx, "a"), a.commit(tx))
	})
	want := handlerCase{Rows: []string{"a"}}
	if equal(a.T, err != nil, a.kind == "postgres"); err != nil {
		want = handlerCase{First: "rejected", Rows: []string{}}
	}
	a.checkAfter(want)
}

func TestAPanicInHandleRollsBack(t *testing.T) { on(t, mainDrivers, panicInHandle, panicInHandle) }

func panicInHandle[Tx any](a *app[Tx]) {
	defer func() {
		equal(a.T, recover(), any("boom"))
		a.checkAfter(handlerCase{First: "rejected", Rows: []string{}})
	}()
	_ = a.client.Handle(a.ctx, "test", "shop", "m", func(_ context.Context, tx Tx) error {
		must(0, a.write(tx, "a"))
		panic("boom")
	})
}
