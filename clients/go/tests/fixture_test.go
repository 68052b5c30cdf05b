// Package tests runs the client on real servers. It is a module of its own, so that users get none of its drivers.
package tests

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"

	"sendoff"
	"sendoff/sendoffpgx"
	"sendoff/sendoffsql"
)

const (
	poolSize = 4
	patience = 50 * time.Second // Less than the minute of a slow statement.
)

var (
	allDrivers = []string{"pgx", "pgx-exec", "pgx-simple_protocol", "stdlib", "pq", "mysql", "sqlite", "sqlite3"}
	// One for each database.
	mainDrivers  = []string{"pgx", "mysql", "sqlite"}
	binary       = setting("BINARY")
	isFull       = os.Getenv("SENDOFF_TEST_FULL") != ""
	postgres     = sync.OnceValue(func() *sql.DB { return must(sql.Open("pgx", setting("POSTGRES_URL"))) })
	mysql        = sync.OnceValue(func() *sql.DB { return must(sql.Open("mysql", mysqlDSN(""))) })
	dropTemplate = func() {}
	template     = sync.OnceValue(func() string {
		name := newName()
		must(postgres().Exec("CREATE DATABASE " + name))
		dropTemplate = func() { must(postgres().Exec("DROP DATABASE " + name)) }
		cli("migrate", "--store", serverURL("POSTGRES", name))
		return name
	})
)

func TestMain(m *testing.M) {
	must(0, errors.Join(os.Setenv("SENDOFF_BINARY", binary), os.Setenv("SENDOFF_LOG_LEVEL", "warn"), os.Unsetenv("SENDOFF_STORE")))
	m.Run()
	dropTemplate()
}

func setting(name string) string {
	value := os.Getenv("SENDOFF_TEST_" + name)
	if value == "" {
		panic("SENDOFF_TEST_" + name + " is not set; run clients/go/test")
	}
	return value
}

func onlyInFull(t *testing.T) {
	if !isFull {
		t.Skip("it runs in ./test full")
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %.300s, want %.300s", fmt.Sprintf("%+v", got), fmt.Sprintf("%+v", want))
	}
}

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

func contains(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Fatalf("%q is not in: %v", want, got)
	}
}

func eventually(holds func() bool) bool {
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func receive[T any](t *testing.T, channel <-chan T) T {
	t.Helper()
	select {
	case value := <-channel:
		return value
	case <-time.After(patience):
		t.Fatal("nothing arrived")
		panic("unreachable")
	}
}

func newName() string { return "go_" + strings.ToLower(rand.Text()) }

func cli(arguments ...string) string {
	output, err := exec.Command(binary, arguments...).CombinedOutput()
	if err != nil {
		panic(fmt.Sprint(err, ": ", string(output)))
	}
	return string(output)
}

func serverURL(server, database string) string {
	parsed := must(url.Parse(setting(server + "_URL")))
	if parsed.Path, parsed.RawQuery = "/"+database, "sslmode=disable"; server == "MYSQL" {
		parsed.RawQuery = ""
	}
	return parsed.String()
}

func mysqlDSN(database string) string {
	parsed := must(url.Parse(setting("MYSQL_URL")))
	password, _ := parsed.User.Password()
	return fmt.Sprintf("%s:%s@tcp(%s)/%s", parsed.User.Username(), password, parsed.Host, database)
}

// database is a new one with Sendoff's tables and the table effects. It also collects the client's log and spans.
type database struct {
	*testing.T
	kind, driver string
	url, dsn     string // For the CLI, and for the application.
	store        string // The worker's option, where it needs one.
	observer     *sql.DB
	mutex        sync.Mutex
	log          strings.Builder
	spans        []*span // Those that have ended.
}

func newDatabase(t *testing.T, driver string) *database {
	d, name := &database{T: t, driver: driver}, newName()
	switch driver {
	case "mysql":
		must(mysql().Exec("CREATE DATABASE " + name))
		t.Cleanup(func() { must(mysql().Exec("DROP DATABASE " + name)) })
		d.kind, d.url, d.dsn, d.store = "mysql", serverURL("MYSQL", name), mysqlDSN(name), mysqlDSN(name)
	case "sqlite", "sqlite3":
		path := filepath.Join(t.TempDir(), "test.db")
		d.kind, d.url, d.dsn = "sqlite", "sqlite:"+path, "file:"+path+"?_pragma=busy_timeout(30000)&_busy_timeout=30000"
	default:
		must(postgres().Exec("CREATE DATABASE " + name + " TEMPLATE " + template()))
		t.Cleanup(func() { must(postgres().Exec("DROP DATABASE " + name + " WITH (FORCE)")) })
		d.kind, d.url = "postgres", serverURL("POSTGRES", name)
		if d.dsn = d.url; driver != "pgx" && driver != "pgx-exec" {
			d.store = d.url
		}
		if mode, ok := strings.CutPrefix(driver, "pgx-"); ok {
			d.dsn = serverURL("PGBOUNCER", name) + "&default_query_exec_mode=" + mode
		}
	}
	columns := "name varchar(200) NOT NULL"
	if d.kind == "postgres" {
		d.observer, columns = must(sql.Open("pgx", d.url)), columns+", n int UNIQUE DEFERRABLE INITIALLY DEFERRED"
	} else {
		cli("migrate", "--store", d.url)
		d.observer = must(sql.Open(driver, d.dsn))
	}
	t.Cleanup(func() { d.observer.Close() })
	must(d.observer.Exec("CREATE TABLE effects (" + columns + ")"))
	d.observer.SetMaxOpenConns(1) // So that it can end every other session.
	return d
}

func (d *database) Write(text []byte) (int, error) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.log.Write(text)
}

func (d *database) logged() string {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	return d.log.String()
}

// column reads one as text. The query names Sendoff's tables as on PostgreSQL.
func (d *database) column(query string) []string {
	if d.kind != "postgres" {
		query = strings.ReplaceAll(query, "sendoff.", "sendoff_")
	}
	rows, values := must(d.observer.Query(query)), []string{}
	for rows.Next() {
		var value sql.NullString
		must(0, rows.Scan(&value))
		values = append(values, value.String)
	}
	return must(values, rows.Err())
}

func (d *database) effects() []string { return d.column("SELECT name FROM effects ORDER BY name") }

func (d *database) await(query string, want ...string) {
	d.Helper()
	if !eventually(func() bool { return strings.Join(d.column(query), ",") == strings.Join(want, ",") }) {
		d.Fatalf("%s gives %v, want %v\n%s", query, d.column(query), want, d.logged())
	}
}

// settle waits until every message is handled or quarantined.
func (d *database) settle() {
	d.Helper()
	d.await(`SELECT (SELECT count(*) FROM sendoff.outbox WHERE quarantined_at IS NULL)
		+ (SELECT count(*) FROM sendoff.outbox_delivery WHERE quarantined_at IS NULL)`, "0")
}

func (d *database) quarantined() []string {
	return d.column("SELECT id FROM sendoff.outbox_delivery WHERE quarantined_at IS NOT NULL ORDER BY id")
}

// app is an application on one driver. Its statements ignore the handler's context, as a careless handler would.
type app[Tx any] struct {
	*database
	ctx      context.Context
	client   *sendoff.Client[Tx]
	begin    func() (Tx, error)
	exec     func(ctx context.Context, tx Tx, sql string) error
	value    func(tx Tx, sql string) (int64, error)
	commit   func(Tx) error
	rollback func(Tx) error
	inUse    func() int
}

func (d *database) config() sendoff.Config {
	return sendoff.Config{Source: "shop", Logger: slog.New(slog.NewTextHandler(d, nil)), Trace: d.trace}
}

func withPgx(d *database) *app[pgx.Tx] {
	ctx := d.Context()
	pool := must(pgxpool.New(ctx, fmt.Sprint(d.dsn, "&pool_max_conns=", poolSize)))
	d.Cleanup(pool.Close)
	return &app[pgx.Tx]{
		database: d, ctx: ctx, client: sendoff.NewClient(sendoffpgx.New(pool), d.config()),
		begin:    func() (pgx.Tx, error) { return pool.Begin(ctx) },
		exec:     func(ctx context.Context, tx pgx.Tx, sql string) error { return errorOf(tx.Exec(ctx, sql)) },
		value:    func(tx pgx.Tx, sql string) (n int64, err error) { err = tx.QueryRow(ctx, sql).Scan(&n); return },
		commit:   func(tx pgx.Tx) error { return tx.Commit(ctx) },
		rollback: func(tx pgx.Tx) error { return tx.Rollback(ctx) },
		inUse:    func() int { return int(pool.Stat().AcquiredConns()) },
	}
}

func withSQL(d *database) *app[*sql.Tx] {
	db := must(sql.Open(strings.NewReplacer("stdlib", "pgx", "pq", "postgres").Replace(d.driver), d.dsn))
	db.SetMaxOpenConns(poolSize)
	d.Cleanup(func() { db.Close() })
	var driver sendoff.Driver[*sql.Tx] = sendoffsql.Postgres(db)
	if d.kind == "mysql" {
		driver = sendoffsql.MySQL(db)
	} else if d.kind == "sqlite" {
		driver = sendoffsql.SQLite(db)
	}
	return &app[*sql.Tx]{
		database: d, ctx: d.Context(), client: sendoff.NewClient(driver, d.config()),
		begin:  db.Begin,
		exec:   func(ctx context.Context, tx *sql.Tx, sql string) error { return errorOf(tx.ExecContext(ctx, sql)) },
		value:  func(tx *sql.Tx, sql string) (n int64, err error) { err = tx.QueryRow(sql).Scan(&n); return },
		commit: (*sql.Tx).Commit, rollback: (*sql.Tx).Rollback,
		inUse: func() int { return db.Stats().InUse },
	}
}

// on runs a generic test on each driver. Go makes the caller name both of its instances.
func on(t *testing.T, drivers []string, usePgx func(*app[pgx.Tx]), useSQL func(*app[*sql.Tx])) {
	each(t, drivers, func(d *database) {
		if strings.HasPrefix(d.driver, "pgx") {
			usePgx(withPgx(d))
		} else {
			useSQL(withSQL(d))
		}
	})
}

// each runs a test on a new database for each driver. The default run takes only the first driver.
func each(t *testing.T, drivers []string, test func(*database)) {
	t.Parallel()
	if !isFull {
		drivers = drivers[:1]
	}
	for _, driver := range drivers {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			test(newDatabase(t, driver))
		})
	}
}

// onPgx is for what does not depend on the driver.
func onPgx(t *testing.T) *app[pgx.Tx] {
	t.Parallel()
	return withPgx(newDatabase(t, "pgx"))
}

func (a *app[Tx]) transact(work func(Tx) error) error {
	tx, err := a.begin()
	if err != nil {
		return err
	}
	defer a.rollback(tx)
	if err := work(tx); err != nil {
		return err
	}
	return a.commit(tx)
}

func (a *app[Tx]) do(work func(Tx) error) {
	a.Helper()
	is(a.T, a.transact(work), nil)
}

func (a *app[Tx]) write(tx Tx, name string) error {
	return a.exec(a.ctx, tx, "INSERT INTO effects (name) VALUES ('"+name+"')")
}

func jobs(ids ...string) (messages []sendoff.Message) {
	for _, id := range ids {
		messages = append(messages, sendoff.Message{Topic: "jobs", ID: id, Key: id, JSON: id})
	}
	return messages
}

func numbered(count int) (ids []string) {
	for n := range count {
		ids = append(ids, fmt.Sprintf("%04d", n))
	}
	return ids
}

func (a *app[Tx]) send(ids ...string) {
	a.Helper()
	a.do(func(tx Tx) error { return errorOf(a.client.SendAll(a.ctx, tx, jobs(ids...))) })
}

func (a *app[Tx]) worker(config sendoff.WorkerConfig) *sendoff.Worker[Tx] {
	if config.Store == "" {
		config.Store = a.store
	}
	worker := sendoff.NewWorker(a.client, config)
	a.Cleanup(func() { _ = worker.Stop(context.Background()) })
	return worker
}

// subscriber takes the topic jobs, and retries quickly.
func subscriber(s sendoff.Subscriber) sendoff.Subscriber {
	s.Name, s.Topics, s.BackoffFirst, s.BackoffMax = "test", []string{"jobs"}, 20*time.Millisecond, 100*time.Millisecond
	return s
}

// recorder writes each message's body.
func (a *app[Tx]) recorder(config sendoff.WorkerConfig) *sendoff.Worker[Tx] {
	worker := a.worker(config)
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(_ context.Context, tx Tx, _ *sendoff.Delivery, name string) error {
		return a.write(tx, name)
	})
	return worker
}

func (a *app[Tx]) start(worker *sendoff.Worker[Tx]) {
	a.Helper()
	is(a.T, worker.Start(a.ctx), nil)
}

func (a *app[Tx]) drain(worker *sendoff.Worker[Tx]) error {
	ctx, cancel := context.WithTimeout(a.ctx, 10*time.Minute) // A large drain takes thousands of round trips.
	defer cancel()
	return worker.Drain(ctx)
}
