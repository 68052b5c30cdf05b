package tests

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
)

func TestDrainFailsOnAnotherOutbox(t *testing.T) { on(t, mainDrivers, otherOutbox, otherOutbox) }

func otherOutbox[Tx any](a *app[Tx]) {
	other := newDatabase(a.T, a.driver)
	worker := a.recorder(sendoff.WorkerConfig{Store: other.url})
	contains(a.T, a.drain(worker), "outbox")
	equal(a.T, other.column("SELECT name FROM sendoff.outbox_subscriber"), []string{})
	a.start(worker)
	a.awaitLog("event=outboxes_differ")
	contains(a.T, a.drain(worker), "outbox")
}

func TestTheRelayFollowsThePoolsPassword(t *testing.T) {
	onlyInFull(t)
	t.Parallel()
	d, _ := newServer(t, "pgx")
	a := withPgx(d)
	var password atomic.Value
	password.Store("first +&%@")
	a.column("CREATE ROLE shop LOGIN SUPERUSER PASSWORD 'first +&%@'")
	a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(func(c *pgxpool.Config) {
		c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			c.User, c.Password = "shop", password.Load().(string)
			return nil
		}
	})), a.config())
	is(t, a.client.Migrate(a.ctx, sendoff.MigrateConfig{}), nil)
	worker := a.recorder(sendoff.WorkerConfig{})
	a.start(worker)
	equal(t, eventually(worker.Ready), true)

	a.column("ALTER ROLE shop PASSWORD 'rotated'")
	equal(t, eventually(func() bool {
		// A login that began before the rotation can finish after it, so ending the sessions once is not enough.
		a.column("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'shop'")
		return !worker.Ready()
	}), true)
	password.Store("rotated")
	a.send("m")
	a.await("SELECT name FROM effects", "m")
	equal(t, eventually(worker.Ready), true)
	equal(t, strings.Contains(a.logged(), "rotated"), false)
}

func TestAPlusInTheURLMeansWhatItDoesToPgx(t *testing.T) {
	a, name := onPgx(t), newName()
	a.dsn += "&dbname=" + name + "+b"
	quoted := pgx.Identifier{must(pgx.ParseConfig(a.dsn)).Database}.Sanitize()
	a.column("CREATE DATABASE " + quoted + " TEMPLATE " + template())
	t.Cleanup(func() { a.column("DROP DATABASE " + quoted + " WITH (FORCE)") })
	a = withPgx(a.database)
	is(t, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
}

func TestMigratePrefersItsOptionAndThenThePool(t *testing.T) {
	a, other := onPgx(t), newDatabase(t, "pgx")
	const hasSchema = "SELECT count(*) FROM pg_namespace WHERE nspname = 'events'"
	a.dsn += "&default_query_exec_mode=exec"
	client := sendoff.NewClient(sendoffpgx.New(a.newPool(nil)), sendoff.Config{Schema: "events"})
	withStore := script(t, `: "${SENDOFF_STORE:=`+other.url+`}"; export SENDOFF_STORE; exec "$SENDOFF_TEST_BINARY" "$@"`)
	is(t, client.Migrate(a.ctx, sendoff.MigrateConfig{Binary: withStore}), nil)
	equal(t, append(a.column(hasSchema), other.column(hasSchema)...), []string{"1", "0"})
	is(t, client.Migrate(a.ctx, sendoff.MigrateConfig{Store: other.url}), nil)
	equal(t, other.column(hasSchema), []string{"1"})
	contains(t, client.Migrate(a.ctx, sendoff.MigrateConfig{Binary: "no-sendoff"}), "put the sendoff binary on the PATH")
}
