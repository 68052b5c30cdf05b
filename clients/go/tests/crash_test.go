package tests

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"gorm.io/gorm"

	"sendoff"
)

const shortLease = "SENDOFF_RELAY_LEASE=4s SENDOFF_RELAY_PUBLISH_TIMEOUT=3s"

func run(t *testing.T, command ...string) {
	t.Helper()
	if output, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", command, err, output)
	}
}

// interrupted has a worker handle 200 messages, and calls interrupt twice while a handler has an uncommitted write.
func interrupted[Tx any](a *app[Tx], config sendoff.WorkerConfig, interrupt func()) {
	ids, reached, resume := numbered(200), make(chan struct{}), make(chan struct{})
	var calls atomic.Int32
	worker := a.worker(config)
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(_ context.Context, tx Tx, _ *sendoff.Delivery, name string) error {
		err := a.write(tx, name)
		if n := calls.Add(1); n == 20 || n == 150 {
			reached <- struct{}{}
			<-resume
		}
		return err
	})
	a.send(ids...)
	a.start(worker)
	for range 2 {
		receive(a.T, reached)
		interrupt()
		resume <- struct{}{}
	}
	a.settle()
	equal(a.T, a.effects(), ids)
}

func TestAKilledRelayIsRestarted(t *testing.T) {
	onlyInFull(t)
	on(t, mainDrivers, killsRelay, killsRelay)
}

func killsRelay[Tx any](a *app[Tx]) {
	wrapper, pid := trackedRelay(a.T)
	interrupted(a, sendoff.WorkerConfig{Binary: wrapper}, func() {
		before := strings.Count(a.logged(), "starting the relay again")
		is(a.T, syscall.Kill(pid(), syscall.SIGKILL), nil)
		equal(a.T, eventually(func() bool { return strings.Count(a.logged(), "starting the relay again") > before }), true)
	})
}

func TestAWorkerOutlivesItsDatabasesRestart(t *testing.T) {
	onlyInFull(t)
	t.Parallel()
	for _, name := range []string{"pgx", "stdlib", "pq", "mysql", "gorm"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, restart := newServer(t, strings.Replace(name, "gorm", "stdlib", 1))
			cli("migrate", "--store", d.url)
			switch name {
			case "pgx":
				interrupted(withPgx(d), sendoff.WorkerConfig{}, restart)
			case "gorm":
				interrupted(withGORM(d, &gorm.Config{}), sendoff.WorkerConfig{}, restart)
			default:
				interrupted(withSQL(d), sendoff.WorkerConfig{Store: d.dsn}, restart)
			}
			contains(t, d.logged(), "outcome=disconnected")
		})
	}
}

func TestTheExampleAppliesEachMessageOnceThroughARestartAndKills(t *testing.T) {
	onlyInFull(t)
	t.Parallel()
	d, restart := newServer(t, "pgx")
	program, ids := filepath.Join(t.TempDir(), "example"), numbered(150)
	run(t, "go", "build", "-mod=mod", "-buildvcs=false", "-o", program, "sendoff/example")
	must(d.observer.Exec(read("../example/tables.sql")))
	start := func(arguments ...string) *exec.Cmd {
		command := exec.CommandContext(t.Context(), program, arguments...)
		command.Env = slices.Concat(command.Environ(), strings.Fields(shortLease), []string{"DATABASE_URL=" + d.url})
		command.Stderr = os.Stderr
		is(t, command.Start(), nil)
		return command
	}
	worker := start("work")
	d.await("SELECT count(*) FROM pg_tables WHERE tablename = 'outbox_subscriber'", "1")
	d.await("SELECT name FROM sendoff.outbox_subscriber WHERE name IN ('billing', 'email') ORDER BY 1", "billing", "email")
	// A lock stops a handler between its admission and its commit.
	interrupt := func(table string, orders []string, fault func()) {
		lock := must(d.observer.Begin())
		defer lock.Rollback()
		must(lock.Exec("LOCK " + table))
		is(t, start(append([]string{"order"}, orders...)...).Wait(), nil)
		d.await("SELECT count(*) > 0 FROM pg_locks WHERE relation = '"+table+"'::regclass AND NOT granted", "true")
		fault()
	}
	kill := func() {
		is(t, worker.Process.Kill(), nil)
		contains(t, worker.Wait(), "killed")
		worker = start("work")
	}
	interrupt("invoices", ids[:50], kill)
	interrupt("receipts", ids[50:100], kill)
	d.settle()
	interrupt("invoices", ids[100:], restart)
	d.settle()
	is(t, worker.Process.Signal(syscall.SIGTERM), nil)
	is(t, worker.Wait(), nil)
	equal(t, d.column("SELECT order_id FROM invoices ORDER BY 1"), ids)
	equal(t, d.column("SELECT order_id FROM receipts ORDER BY 1"), ids)
}
