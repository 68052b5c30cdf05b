package tests

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"sendoff"
	"sendoff/sendoffpgx"
)

func (d *database) outbox() []string { return d.column("SELECT id FROM sendoff.outbox ORDER BY seq") }

func TestSendsCommitWithTheirTransaction(t *testing.T) { on(t, allDrivers, sends, sends) }

func sends[Tx any](a *app[Tx]) {
	failure, ids := errors.New("failure"), numbered(4100) // More than one statement takes.
	is(a.T, a.transact(func(tx Tx) error { return errors.Join(errorOf(a.client.SendAll(a.ctx, tx, jobs("lost"))), failure) }), failure)
	a.send()
	a.send(ids...)
	equal(a.T, a.outbox(), ids)
	is(a.T, a.transact(func(tx Tx) error { return errorOf(a.client.Send(a.ctx, tx, jobs(ids[0])[0])) }), sendoff.ErrDuplicate)
	a.do(func(tx Tx) error {
		equal(a.T, must(a.client.SendOnce(a.ctx, tx, jobs(ids[0])[0])), false)
		equal(a.T, must(a.client.SendOnce(a.ctx, tx, jobs("new")[0])), true)
		is(a.T, errorOf(a.client.SendOnce(a.ctx, tx, sendoff.Message{Topic: "t"})), sendoff.ErrInvalid)
		is(a.T, errorOf(a.client.Send(a.ctx, tx, sendoff.Message{Topic: "t", JSON: 1, Body: []byte("1")})), sendoff.ErrInvalid)
		is(a.T, errorOf(a.client.Send(a.ctx, tx, sendoff.Message{Topic: "t", JSON: make(chan int)})), sendoff.ErrInvalid)
		return nil
	})
	equal(a.T, a.outbox(), append(ids, "new"))
	a.do(func(tx Tx) error { return a.client.ResetForTests(a.ctx, tx) })
	a.send("new")
	equal(a.T, a.outbox(), []string{"new"})
}

func TestOnlyADelayedMessageIsCancelled(t *testing.T) { on(t, allDrivers, cancels, cancels) }

func cancels[Tx any](a *app[Tx]) {
	later := jobs("later")
	later[0].DueAt = time.Now().Add(time.Hour)
	a.send("now")
	a.do(func(tx Tx) error { return errorOf(a.client.Barrier("b").FanOut(a.ctx, tx, later, sendoff.Plan{})) })
	a.do(func(tx Tx) error {
		cancel := func(source, id string) bool { return must(a.client.Cancel(a.ctx, tx, source, id)) }
		equal(a.T, []bool{cancel("", "now"), cancel("", "none"), cancel("other", "later"), cancel("", "later"), cancel("shop", "later")},
			[]bool{false, false, false, true, false})
		return nil
	})
	is(a.T, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
	equal(a.T, a.effects(), []string{"now"})
	equal(a.T, a.results("b"), []string{"later failed cancelled null"})
}

func TestAWebhookAppliesTheRelaysMessagesOnce(t *testing.T) { on(t, mainDrivers, webhook, webhook) }

func webhook[Tx any](a *app[Tx]) {
	failures := []error{errors.New("failure"), sendoff.RetryAfter(0), sendoff.Pause(0)}
	endpoint := a.client.Webhook("test", must(sendoff.NewVerifier(vectors.Secret)), func(_ context.Context, tx Tx, d *sendoff.Delivery) error {
		var name string
		if err := d.Decode(&name); err != nil && d.ID == "panics" {
			panic(err)
		} else if err != nil {
			return err
		}
		err := a.write(tx, name)
		if len(failures) > 0 {
			err, failures = failures[0], failures[1:]
		}
		return err
	})
	postponed := make(chan int, 2)
	server := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		recorded := httptest.NewRecorder()
		endpoint.ServeHTTP(recorded, request)
		if seconds := recorded.Header().Get("Retry-After"); seconds != "" {
			response.Header().Set("Retry-After", seconds)
			postponed <- recorded.Code
		}
		response.WriteHeader(recorded.Code)
	}))
	defer server.Close()
	equal(a.T, must(server.Client().Post(server.URL, "", nil)).StatusCode, 401)
	a.send("é.1")
	a.do(func(tx Tx) error {
		return errorOf(a.client.SendAll(a.ctx, tx, []sendoff.Message{{ID: "bad", Topic: "jobs", JSON: 1}, {ID: "panics", Topic: "jobs", JSON: 1}}))
	})
	relay := exec.Command(binary, "relay", "--store", a.url, "--to", server.URL, "--once", "--max-wait", "45s", "--attempts-max", "2")
	relay.Env = append(relay.Environ(), "SENDOFF_WEBHOOK_SECRETS="+vectors.Secret)
	contains(a.T, relay.Run(), "exit status 3") // It has quarantined a message.
	equal(a.T, a.effects(), []string{"é.1"})
	equal(a.T, a.outbox(), []string{"bad", "panics"})
	equal(a.T, len(postponed), 2)
	equal(a.T, []int{<-postponed, <-postponed}, []int{425, 429})
}

func TestASingleConnectionSendsAndHandles(t *testing.T) {
	a := onPgx(t)
	conn := must(pgx.Connect(a.ctx, a.url))
	defer conn.Close(a.ctx)
	client := sendoff.NewClient(sendoffpgx.NewConn(conn), sendoff.Config{})
	handle := func() error {
		return client.Handle(a.ctx, "test", "shop", "m", func(ctx context.Context, tx pgx.Tx) error {
			return errorOf(client.SendAll(ctx, tx, jobs("a")))
		})
	}
	contains(t, pgx.BeginFunc(a.ctx, conn, func(pgx.Tx) error { return handle() }), "in another transaction")
	is(t, errors.Join(handle(), handle()), nil)
	equal(t, a.outbox(), []string{"a"})
	contains(t, sendoff.NewWorker(client, sendoff.WorkerConfig{}).Start(a.ctx), "needs a pool")
}

func TestAHandlersPgxTransactionIsWhole(t *testing.T) {
	a := onPgx(t)
	var leaked, nested pgx.Tx
	is(t, a.client.Handle(a.ctx, "test", "shop", "m", func(ctx context.Context, tx pgx.Tx) error {
		_ = pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return errors.Join(a.write(tx, "undone"), errors.New("failure")) })
		must(tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"name"}, pgx.CopyFromRows([][]any{{"copied"}})))
		objects := tx.LargeObjects()
		must(objects.Create(ctx, 0))
		leaked, nested = tx, must(tx.Begin(ctx))
		return a.write(nested, "nested")
	}), nil)
	equal(t, a.effects(), []string{"copied", "nested"})
	is(t, a.write(leaked, "late"), pgx.ErrTxClosed)
	is(t, a.write(nested, "late"), pgx.ErrTxClosed)
	rows, _ := leaked.Query(a.ctx, "SELECT 1")
	is(t, errorOf(pgx.CollectRows(rows, pgx.RowTo[int])), pgx.ErrTxClosed)

	is(t, a.client.Handle(a.ctx, "test", "shop", "n", func(ctx context.Context, tx pgx.Tx) error {
		must(tx.Exec(ctx, "ROLLBACK"))
		is(t, a.write(tx, "alone"), pgx.ErrTxClosed)
		return nil
	}), sendoff.ErrTxEnded)
}
