package tests

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/sendoffpgx"
)

func TestAWorkerRefusesAnotherOutbox(t *testing.T) { on(t, mainDrivers, otherOutbox, otherOutbox) }

func otherOutbox[Tx any](a *app[Tx]) {
	other := newDatabase(a.T, a.driver)
	worker := a.recorder(sendoff.WorkerConfig{Store: other.url})
	contains(a.T, a.drain(worker), "outbox")
	contains(a.T, worker.Start(a.ctx), "the application's pool uses")
	equal(a.T, other.column("SELECT name FROM sendoff.outbox_subscriber"), []string{})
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

func TestMigrateTakesThePoolsRoleIfThatCanOwnTheTables(t *testing.T) {
	onlyInFull(t)
	role := `"` + newName() + ` owner"`
	must(postgres().Exec("CREATE ROLE " + role))
	t.Cleanup(func() { must(postgres().Exec("DROP ROLE " + role)) })

	a := onPgx(t)
	a.dsn += "&plan_cache_mode=force_custom_plan"
	pool := a.newPool(func(c *pgxpool.Config) {
		c.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return errorOf(conn.Exec(ctx, "SET ROLE "+role)) }
	})
	migrateAndSend := func(schema string) error {
		a.client = sendoff.NewClient(sendoffpgx.New(pool), sendoff.Config{Schema: schema})
		is(t, a.client.Migrate(a.ctx, sendoff.MigrateConfig{}), nil)
		return errorOf(a.client.SendInOwnTransaction(a.ctx, jobs("m")[0]))
	}

	contains(t, migrateAndSend("of_login"), "permission denied")
	a.column("GRANT CREATE ON DATABASE " + pool.Config().ConnConfig.Database + " TO " + role)
	contains(t, migrateAndSend("of_login"), "permission denied")
	is(t, migrateAndSend("of_role"), nil)

	a.column("GRANT INSERT ON effects TO " + role)
	is(t, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
	equal(t, a.effects(), []string{"m"})
}

func TestAroundTxChoosesTheTenantOfEachMessagesConnection(t *testing.T) {
	type tenantKey struct{}
	a := onPgx(t)
	a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(func(c *pgxpool.Config) {
		c.BeforeAcquire = func(ctx context.Context, conn *pgx.Conn) bool {
			tenant, _ := ctx.Value(tenantKey{}).(string)
			return errorOf(conn.Exec(ctx, "SELECT set_config('shop.tenant', $1, false)", tenant)) == nil
		}
	})), a.config())
	worker := a.worker(sendoff.WorkerConfig{})
	worker.AroundTx(func(ctx context.Context, d *sendoff.Delivery, next func(context.Context) error) error {
		if d.ID == "unknown" {
			return errors.New("no such tenant")
		}
		return next(context.WithValue(ctx, tenantKey{}, d.ID))
	})
	options := subscriber(sendoff.Subscriber{BatchMax: 10, Concurrency: 1, AttemptsMax: 1})
	sendoff.Subscribe(worker, options, func(ctx context.Context, tx pgx.Tx, _ *sendoff.Delivery, _ string) error {
		return errorOf(tx.Exec(ctx, "INSERT INTO effects VALUES (concat(current_setting('shop.tenant'), $1::text))", ctx.Value(tenantKey{})))
	})

	a.send("a", "b", "c")
	a.start(worker)
	a.settle()
	equal(t, a.effects(), []string{"aa", "bb", "cc"})

	a.send("unknown")
	a.settle()
	equal(t, a.quarantined(), []string{"unknown"})
	contains(t, a.logged(), "BatchMax is ignored")
}

func TestReadOnlyConnectionsAreDiscardedWithoutUsingAttempts(t *testing.T) {
	onlyInFull(t)
	on(t, []string{"pgx", "stdlib", "pq", "mysql"}, readOnly, readOnly)
}

func readOnly[Tx any](a *app[Tx]) {
	var calls atomic.Int64
	worker := a.recorder(sendoff.WorkerConfig{})
	options := sendoff.Subscriber{Name: "calls", Topics: []string{"calls"}, AttemptsMax: 1}
	sendoff.SubscribeWithoutTx(worker, options, func(ctx context.Context, _ *sendoff.Delivery, name string) error {
		switch name {
		case "pool":
			return a.transact(func(tx Tx) error { return a.write(tx, name) })
		case "replica":
			return errors.New("the replica is running with the --read-only option")
		}
		calls.Add(1)
		return worker.Complete(ctx, func(_ context.Context, tx Tx) error { return a.write(tx, name) })
	})

	for _, name := range []string{"handler", "completion", "pool", "replica"} {
		message := sendoff.Message{Topic: "calls", ID: name, JSON: name}
		if name == "handler" {
			message.Topic = "jobs"
		}
		a.setSessions("READ WRITE")
		must(a.client.SendInOwnTransaction(a.ctx, message))
		a.setSessions("READ ONLY")

		a.start(worker)
		a.settle()
		is(a.T, worker.Stop(a.ctx), nil)
	}
	equal(a.T, a.effects(), []string{"completion", "handler", "pool"})
	equal(a.T, a.quarantined(), []string{"replica"})
	equal(a.T, calls.Load(), 1)
}

// setSessions changes every connection that the pool has now.
func (a *app[Tx]) setSessions(mode string) {
	statement := "SET SESSION CHARACTERISTICS AS TRANSACTION "
	if a.kind == "mysql" {
		statement = "SET SESSION TRANSACTION "
	}
	for range poolSize {
		tx := must(a.begin())
		defer a.commit(tx)
		is(a.T, a.exec(a.ctx, tx, statement+mode), nil)
	}
}
