package tests

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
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
	"gorm.io/gorm"

	"sendoff"
)

// handlerCase is an entry of clients/handler-cases.json.
type handlerCase struct {
	Name, First, Retry        string
	Needs, Steps, Rows, Alone []string
}

// ownCases add to the table what is particular to this client.
var ownCases = []handlerCase{
	{Name: "rolls back, then throws", Steps: []string{"write a", "rollback", "throw"}, First: "failed", Rows: []string{"retry"}},
	{Name: "passes on a deadlock in its own error", Needs: []string{"mysql"}, Steps: []string{"wrap deadlock"}, First: "failed", Rows: []string{"retry"}},
	{Name: "panics with a deadlock", Needs: []string{"mysql", "worker"}, Steps: []string{"panic with deadlock"}, First: "failed", Rows: []string{"retry"}},
	{Name: "is rolled back, then writes, commits and panics", Needs: []string{"worker"},
		Steps: []string{"write a", "real rollback", "write b", "real commit", "panic"}, First: "failed", Rows: []string{"retry"}, Alone: []string{"b"}},
}

// opaqueError leaves out the text of its cause.
type opaqueError struct{ cause error }

func (opaqueError) Error() string   { return "the order could not be saved" }
func (e opaqueError) Unwrap() error { return e.cause }

// forDriver gives the case its other outcome if the handler's transaction accepts statements after the case's rollback.
// With pgx it never does, and with the others it does not after their method Rollback.
func forDriver[Tx any](a *app[Tx], c handlerCase) handlerCase {
	_, isPgx := any(a).(*app[pgx.Tx])
	if c.Alone != nil && !isPgx && !slices.Contains(c.Steps, "rollback") {
		c.First, c.Rows = "rejected", c.Alone
	}
	return c
}

func (c handlerCase) appliesTo(driver string, isWorker, isGORM bool) bool {
	isSQLite := strings.HasPrefix(driver, "sqlite")
	isPostgres := !isSQLite && driver != "mysql"
	needs := map[string]bool{
		"postgres": isPostgres, "not postgres": !isPostgres, "server": !isSQLite, "timeout": true, "reject": true, "batches": isWorker,
		"worker": isWorker, "serializable": isWorker, "deferred commits": isGORM, "mysql": driver == "mysql",
		// Go has no context that a handler can change, no callbacks and no ambient transaction.
		"context": false, "commit callbacks": false, "outer transaction": false,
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

func eachCase(t *testing.T, all []string, isWorker, isGORM bool, test func(*testing.T, []string, handlerCase)) {
	var table struct{ Cases []handlerCase }
	is(t, json.Unmarshal(must(os.ReadFile("../../handler-cases.json")), &table), nil)
	t.Parallel()
	for _, c := range append(table.Cases, ownCases...) {
		if drivers := slices.DeleteFunc(slices.Clone(all), func(d string) bool { return !c.appliesTo(d, isWorker, isGORM) }); len(drivers) > 0 {
			t.Run(c.Name, func(t *testing.T) {
				if slices.Contains(c.Steps, "take 6 s") || slices.Contains(c.Needs, "timeout") {
					onlyInFull(t)
				}
				test(t, drivers, c)
			})
		}
	}
}

func TestHandleCases(t *testing.T) {
	eachCase(t, allDrivers, false, false, func(t *testing.T, drivers []string, c handlerCase) {
		on(t, drivers, func(a *app[pgx.Tx]) { throughHandle(a, c) }, func(a *app[*sql.Tx]) { throughHandle(a, c) })
	})
}

func TestWorkerCases(t *testing.T) {
	eachCase(t, allDrivers, true, false, func(t *testing.T, drivers []string, c handlerCase) {
		on(t, drivers, func(a *app[pgx.Tx]) { throughWorker(a, c) }, func(a *app[*sql.Tx]) { throughWorker(a, c) })
	})
}

func TestGORMCases(t *testing.T) {
	onlyInFull(t)
	eachCase(t, gormDrivers, true, true, func(t *testing.T, drivers []string, c handlerCase) {
		each(t, drivers, func(d *database) { throughWorker(withGORM(d, &gorm.Config{}), c) })
	})
}

func throughHandle[Tx any](a *app[Tx], c handlerCase) {
	c = forDriver(a, c)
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
	if c.First == "failed" && c.Retry == "rejected" {
		is(a.T, deliver(patience, nil, "write retry"), sendoff.ErrRejected)
	} else if c.First == "failed" {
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
	c = forDriver(a, c)
	options, ids := sendoff.Subscriber{Timeout: c.timeout()}, []string{"m"}
	isBatch := slices.Contains(c.Needs, "batches")
	if isBatch {
		options.BatchMax, ids = 10, []string{"before", "m", "after"}
	}
	if slices.Contains(c.Needs, "serializable") {
		options.Isolation = sql.LevelSerializable
	}
	if b := a.client.Barrier("ended"); slices.Contains(c.Steps, "acknowledge late") {
		a.do(func(tx Tx) error {
			return errors.Join(b.Create(a.ctx, tx, []string{"a"}, sendoff.Plan{}), b.Cancel(a.ctx, tx))
		})
	}
	var lastAttempt atomic.Int64
	var firstSpan atomic.Pointer[span]
	var calls atomic.Int32
	var handlers sync.WaitGroup
	var transactions sync.Map
	var shared atomic.Bool
	worker := a.worker(sendoff.WorkerConfig{Concurrency: 1})
	sendoff.Subscribe(worker, subscriber(options), func(ctx context.Context, tx Tx, d *sendoff.Delivery, _ string) error {
		handlers.Add(1)
		defer handlers.Done()
		var identity any = tx
		if db, ok := identity.(*gorm.DB); ok {
			if identity = db.Statement.ConnPool; d.ID != "m" {
				must(0, db.Commit().Error)
			}
		}
		if _, seen := transactions.LoadOrStore(identity, nil); seen {
			shared.Store(true)
		}
		if d.ID != "m" {
			return a.write(tx, d.ID)
		} else if calls.Add(1) == 1 || isBatch && d.Attempt == 1 {
			firstSpan.Store(spanOf(ctx))
			return a.perform(ctx, tx, c.Steps, func() {})
		}
		lastAttempt.Store(int64(d.Attempt))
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
	} else if lastAttempt.Load() == 1 {
		outcome = "postponed"
	}
	if slices.Contains(c.Steps, "lose connection") || slices.Contains(c.Steps, "lose every connection") {
		want = "disconnected"
	}
	equal(a.T, outcome, want)
	equal(a.T, firstSpan.Load().errorType != "", c.First == "failed" || c.First == "rejected")
	// If the message came first in its batch and failed, it came once more, alone. If it was rejected, its handler did not run then.
	cameAgain := calls.Load() >= 3 || want == "rejected" && a.deliveriesOf("m") == 2
	equal(a.T, isBatch && !shared.Load() && !cameAgain, false)
	equal(a.T, len(a.quarantined()) == 1, want == "rejected" || c.Retry == "rejected")
	a.checkAfter(c)
}

// deliveriesOf counts the spans of a message's attempts.
func (d *database) deliveriesOf(id string) (count int) {
	for _, s := range d.spans {
		if s.Name == "process jobs" && slices.ContainsFunc(s.Attributes, slog.String("messaging.message.id", id).Equal) {
			count++
		}
	}
	return count
}

func (a *app[Tx]) checkAfter(c handlerCase) {
	ctx, cancel := context.WithTimeout(a.ctx, patience)
	defer cancel()
	if c.First != "rejected" && c.Retry != "rejected" {
		is(a.T, a.client.Handle(ctx, "test", "shop", "m", func(context.Context, Tx) error { return errors.New("called again") }), nil)
	}
	equal(a.T, a.effects(), c.Rows)
	if a.kind == "mysql" {
		a.do(func(tx Tx) error {
			equal(a.T, must(a.value(tx, "SELECT @@autocommit + 0")), 1)
			return nil
		})
	}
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
	case "panic":
		panic("failure")
	case "wrap deadlock":
		return opaqueError{a.deadlock(tx)}
	case "panic with deadlock":
		panic(a.deadlock(tx))
	case "throw connection error":
		return syscall.ECONNRESET
	case "reject":
		return sendoff.Reject(errors.New("no"))
	case "reject, wrapped":
		return errors.Join(fmt.Errorf("wrapped: %w", sendoff.Reject(nil)))
	case "postpone, wrapped":
		return errors.Join(fmt.Errorf("wrapped: %w", sendoff.RetryAfter(50*time.Millisecond)))
	case "see a later commit":
		must(a.observer.Exec("INSERT INTO effects (name) VALUES ('other')"))
		return errorOf(a.value(tx, "SELECT 1 FROM effects WHERE name = 'other'"))
	case "expect serializable":
		if !a.isSerializable(tx) {
			return errors.New("not serializable")
		}
	case "acknowledge late":
		return a.client.Barrier("ended").Ack(ctx, tx, "a", nil)
	case "commit":
		return a.commit(tx)
	case "rollback":
		return a.rollback(tx)
	case "real begin":
		_ = a.exec(a.ctx, tx, "BEGIN")
	case "real commit":
		_ = a.exec(a.ctx, tx, "COMMIT")
	case "real rollback":
		_ = a.exec(a.ctx, tx, "ROLLBACK")
	case "swallow error":
		_ = a.exec(a.ctx, tx, "INSERT INTO effects (name) VALUES (NULL)")
	case "break deferred constraint":
		return a.exec(a.ctx, tx, "INSERT INTO effects VALUES ('x', 1), ('y', 1)")
	case "lose connection", "lose every connection":
		ids := []string{fmt.Sprint(must(a.value(tx, pick("SELECT pg_backend_pid()", "SELECT CONNECTION_ID()"))))}
		if step == "lose every connection" {
			must(0, a.transact(func(Tx) error { return nil })) // Leaves an idle connection.
			ids = append(ids, a.column(pick(`SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
				AND application_name NOT LIKE 'sendoff%'`, "SELECT id FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()"))...)
		}
		for _, id := range ids {
			_, _ = a.observer.Exec(fmt.Sprintf(pick("SELECT pg_terminate_backend(%s)", "KILL %s"), id)) // It may have ended by itself.
			alive := pick("SELECT 1 FROM pg_stat_activity WHERE pid = ", "SELECT 1 FROM information_schema.processlist WHERE id = ") + id
			await(func() bool { return len(a.column(alive)) == 0 })
		}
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

// deadlock makes the transaction the victim of one on MySQL, which rolls back the transaction that has written less.
func (a *app[Tx]) deadlock(tx Tx) error {
	must(a.observer.Exec("CREATE TABLE stock (id int PRIMARY KEY)"))
	rival := must(a.observer.Begin())
	defer rival.Rollback()
	must(0, a.exec(a.ctx, tx, "INSERT INTO stock VALUES (-1)"))
	must(rival.Exec("INSERT INTO stock VALUES (" + strings.Join(numbered(100), "), (") + ")"))

	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() { must(rival.Exec("INSERT INTO stock VALUES (-1)")) })
	return a.exec(a.ctx, tx, "INSERT INTO stock VALUES (0)")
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
