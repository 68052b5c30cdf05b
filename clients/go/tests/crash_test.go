package tests

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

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

func TestAKilledRelayIsRestarted(t *testing.T) { on(t, mainDrivers, killsRelay, killsRelay) }

func killsRelay[Tx any](a *app[Tx]) {
	wrapper := script(a.T, `echo $$ >"$0.pid"; `+shortLease+` exec "$SENDOFF_TEST_BINARY" "$@"`)
	interrupted(a, sendoff.WorkerConfig{Binary: wrapper}, func() {
		before := strings.Count(a.logged(), "starting the relay again")
		is(a.T, syscall.Kill(must(strconv.Atoi(strings.TrimSpace(read(wrapper+".pid")))), syscall.SIGKILL), nil)
		equal(a.T, eventually(func() bool { return strings.Count(a.logged(), "starting the relay again") > before }), true)
	})
}

func TestAWorkerOutlivesItsDatabasesRestart(t *testing.T) {
	t.Parallel()
	programs := os.Getenv("SENDOFF_TEST_POSTGRES_BIN")
	if programs == "" {
		programs = slices.Max(must(filepath.Glob("/usr/lib/postgresql/*/bin")))
	}
	folder, port := must(os.MkdirTemp("", "sendoff-go-")), freePort()
	t.Cleanup(func() { os.RemoveAll(folder) })
	var asOwner []string
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root.
		asOwner = []string{"runuser", "-u", "postgres", "--"}
		run(t, "chown", "postgres", folder)
	}
	control := func(arguments ...string) {
		run(t, slices.Concat(asOwner, []string{programs + "/pg_ctl", "-D", folder + "/data", "-l", folder + "/log"}, arguments)...)
	}
	control("initdb", "-o", "-U postgres -A trust -E UTF8 --no-locale --no-sync")
	control("start", "-o", fmt.Sprintf("-h 127.0.0.1 -p %d -k %s", port, folder))
	t.Cleanup(func() { control("stop", "-m", "immediate") })
	url := fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable", port)
	cli("migrate", "--store", url)
	d := &database{T: t, kind: "postgres", url: url, dsn: url, observer: must(sql.Open("pgx", url))}
	d.observer.SetMaxIdleConns(0)
	must(d.observer.Exec("CREATE TABLE effects (name text)"))
	interrupted[pgx.Tx](withPgx(d), sendoff.WorkerConfig{}, func() { control("restart", "-m", "fast") })
	contains(t, d.logged(), "outcome=disconnected")
}

func TestTheExampleAppliesEachMessageOnceThroughKills(t *testing.T) {
	t.Parallel()
	d, program, ids := newDatabase(t, "pgx"), filepath.Join(t.TempDir(), "example"), numbered(50)
	run(t, "go", "build", "-mod=mod", "-buildvcs=false", "-o", program, "sendoff/example")
	must(d.observer.Exec(read("../example/tables.sql")))
	start := func(arguments ...string) *exec.Cmd {
		command := exec.CommandContext(t.Context(), program, arguments...)
		command.Env = slices.Concat(command.Environ(), strings.Fields(shortLease), []string{"DATABASE_URL=" + d.url})
		command.Stderr = os.Stderr
		is(t, command.Start(), nil)
		return command
	}
	is(t, start(append([]string{"order"}, ids...)...).Wait(), nil)
	// A lock stops a handler between its admission and its commit.
	for _, table := range []string{"invoices", "receipts"} {
		lock := must(d.observer.Begin())
		must(lock.Exec("LOCK " + table))
		is(t, start("order", table).Wait(), nil)
		ids = append(ids, table)
		worker := start("work")
		d.await("SELECT count(*) > 0 FROM pg_locks WHERE relation = '"+table+"'::regclass AND NOT granted"+
			" AND database = (SELECT oid FROM pg_database WHERE datname = current_database())", "true")
		is(t, worker.Process.Kill(), nil)
		contains(t, worker.Wait(), "killed")
		is(t, lock.Rollback(), nil)
	}
	worker := start("work")
	d.settle()
	is(t, worker.Process.Signal(syscall.SIGTERM), nil)
	is(t, worker.Wait(), nil)
	equal(t, d.column("SELECT order_id FROM invoices ORDER BY 1"), ids)
	equal(t, d.column("SELECT order_id FROM receipts ORDER BY 1"), ids)
}
