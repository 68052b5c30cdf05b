package tests

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"sendoff"
)

var serverDrivers = []string{"pgx", "stdlib", "pq", "mysql"}

func (a *app[Tx]) isSerializable(tx Tx) bool {
	if a.kind == "postgres" {
		return must(a.value(tx, "SELECT (current_setting('transaction_isolation') = 'serializable')::int")) == 1
	}
	// MySQL shows only the session's level. At SERIALIZABLE, a plain read takes a lock.
	must(a.value(tx, "SELECT count(keep_for) FROM sendoff_inbox_retention"))
	return errorOf(a.observer.Exec("SELECT * FROM sendoff_inbox_retention FOR UPDATE NOWAIT")) != nil
}

func TestIsolationCoversCompleteAndGiveUpButNotThePool(t *testing.T) {
	on(t, serverDrivers, isolates, isolates)
}

func isolates[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{})
	levels := make(chan bool, 10)
	sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{Isolation: sql.LevelSerializable}), func(ctx context.Context, _ *sendoff.Delivery, _ string) error {
		return worker.Complete(ctx, func(_ context.Context, tx Tx) error { levels <- a.isSerializable(tx); return sendoff.Reject(nil) })
	}).OnGiveUp(func(_ context.Context, tx Tx, _ *sendoff.Delivery, _ sendoff.GiveUp) error {
		levels <- a.isSerializable(tx)
		return nil
	})
	a.send("m")
	a.start(worker)
	equal(a.T, []bool{receive(a.T, levels), receive(a.T, levels)}, []bool{true, true})
	is(a.T, worker.Stop(a.ctx), nil)
	for range poolSize {
		tx := must(a.begin())
		defer a.rollback(tx)
		equal(a.T, a.isSerializable(tx), false)
	}
	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "odd", Isolation: sql.LevelLinearizable}, func(context.Context, Tx, *sendoff.Delivery, string) error { return nil })
	contains(a.T, worker.Start(a.ctx), `"odd" asks for the isolation level`)
}

func TestIndependentHandlersDoNotConflictAtAnyLevel(t *testing.T) {
	on(t, mainDrivers, independent, independent)
}

func independent[Tx any](a *app[Tx]) {
	worker := a.worker(sendoff.WorkerConfig{Concurrency: 3})
	for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
		sendoff.Subscribe(worker, sendoff.Subscriber{Name: newName(), Topics: []string{"jobs"}, Isolation: level},
			func(_ context.Context, tx Tx, _ *sendoff.Delivery, name string) error { return a.write(tx, name) })
	}
	a.send(numbered(100)...)
	is(a.T, a.drain(worker), nil)
	equal(a.T, len(a.effects()), 200)
}

func TestSerializableHandlersLoseNoUpdate(t *testing.T) { on(t, mainDrivers, counts, counts) }

func counts[Tx any](a *app[Tx]) {
	worker, ids := a.worker(sendoff.WorkerConfig{Concurrency: 3}), numbered(20)
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{Isolation: sql.LevelSerializable}), func(_ context.Context, tx Tx, _ *sendoff.Delivery, _ string) error {
		count, err := a.value(tx, "SELECT count(*) FROM effects")
		if err != nil {
			return err
		}
		return a.write(tx, fmt.Sprintf("%04d", count))
	})
	a.send(ids...)
	a.start(worker)
	a.settle()
	equal(a.T, a.effects(), ids)
}

func TestSendsLeaveMySQLsSnapshotToTheHandler(t *testing.T) {
	t.Parallel()
	a := withSQL(newDatabase(t, "mysql"))
	is(t, a.client.Handle(a.ctx, "test", "shop", "m", func(ctx context.Context, tx *sql.Tx) error {
		b := a.client.Barrier("b")
		return errors.Join(errorOf(a.client.SendOnce(ctx, tx, jobs("a")[0])), errorOf(b.FanOut(ctx, tx, jobs("b"), sendoff.Plan{})),
			b.Ack(ctx, tx, "b", nil), a.step(ctx, tx, "see a later commit", nil))
	}), nil)
}

func TestAWriteAfterARefusedCommitThatIsPassedOnIsNotRepeated(t *testing.T) {
	each(t, []string{"stdlib", "pq"}, func(d *database) {
		a := withSQL(d)
		err := a.client.Handle(a.ctx, "test", "shop", "m", func(ctx context.Context, tx *sql.Tx) error {
			defer a.write(tx, "a")
			return a.exec(ctx, tx, "COMMIT")
		})

		is(d.T, err, sendoff.ErrRejected)
		contains(d.T, err, "must not commit")
	})
}

func TestAnApplicationsErrorWithSQLitesWordsDoesNotCountAsARollback(t *testing.T) {
	each(t, []string{"stdlib", "pq", "mysql", "sqlite", "sqlite3"}, func(d *database) {
		a := withSQL(d)
		err := a.client.Handle(a.ctx, "test", "shop", "m", func(ctx context.Context, tx *sql.Tx) error {
			is(d.T, errors.Join(a.exec(ctx, tx, "ROLLBACK"), a.write(tx, "a")), nil)
			return errors.New("the upload was interrupted by a disk I/O error, or the disk is full")
		})

		is(d.T, err, sendoff.ErrRejected)
	})
}

func TestHandleSweepsAfterItsCommit(t *testing.T) { on(t, serverDrivers, sweeps, sweeps) }

func sweeps[Tx any](a *app[Tx]) {
	inbox, longAgo := "sendoff_inbox", "1"
	if a.kind == "postgres" {
		inbox, longAgo = "sendoff.inbox", "'epoch'"
	}
	a.column("INSERT INTO " + inbox + " (consumer, source, id, handled_at) VALUES ('test', 'shop', 'old', " + longAgo + ")")
	is(a.T, a.client.Handle(a.ctx, "test", "shop", "new", func(_ context.Context, tx Tx) error {
		return errorOf(a.value(tx, "SELECT 1 FROM "+inbox+" WHERE id = 'old'"))
	}), nil)
	equal(a.T, a.column("SELECT id FROM sendoff.inbox"), []string{"new"})

	a.column("ALTER TABLE sendoff.inbox_retention RENAME TO gone")
	for _, id := range numbered(10) {
		is(a.T, a.client.Handle(a.ctx, "test", "shop", id, func(context.Context, Tx) error { return nil }), nil)
	}
	contains(a.T, a.logged(), "could not be deleted")
}

func TestHandleSkipsAPoolsDeadConnections(t *testing.T) {
	a := onPgx(t)
	tx := must(a.begin())
	is(t, a.step(a.ctx, tx, "lose every connection", nil), nil)
	_ = a.rollback(tx)
	is(t, a.client.Handle(a.ctx, "test", "shop", "m", func(_ context.Context, tx pgx.Tx) error { return a.write(tx, "a") }), nil)
	equal(t, a.effects(), []string{"a"})
}
