package tests

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"sendoff"
	"sendoff/sendoffpgx"
)

func TestSendInOwnTransaction(t *testing.T) { on(t, allDrivers, sendsAlone, sendsAlone) }

func TestSendInOwnTransactionWithGORM(t *testing.T) {
	each(t, gormDrivers, func(d *database) { sendsAlone(withGORM(d, &gorm.Config{})) })
}

func sendsAlone[Tx any](a *app[Tx]) {
	message := sendoff.Message{Topic: "jobs", ID: "alone"}
	callers := must(a.begin())
	equal(a.T, must(a.client.SendInOwnTransaction(a.ctx, message)), "alone")
	is(a.T, a.write(callers, "undone"), nil)
	is(a.T, a.rollback(callers), nil)
	equal(a.T, a.column("SELECT id FROM sendoff.outbox"), []string{"alone"})
	equal(a.T, a.effects(), []string{})
	is(a.T, errorOf(a.client.SendInOwnTransaction(a.ctx, message)), sendoff.ErrDuplicate)
	is(a.T, errorOf(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{})), sendoff.ErrInvalid)
	equal(a.T, a.inUse(), 0)

	for range poolSize {
		defer a.rollback(must(a.begin()))
	}
	ctx, cancel := context.WithTimeout(a.ctx, 50*time.Millisecond)
	defer cancel()
	contains(a.T, errorOf(a.client.SendInOwnTransaction(ctx, message)), "if the caller holds a transaction")
}

func TestSendInOwnTransactionRefusesASingleConnectionInUse(t *testing.T) {
	a := onPgx(t)
	conn := must(pgx.Connect(a.ctx, a.url))
	defer conn.Close(a.ctx)
	client := sendoff.NewClient(sendoffpgx.NewConn(conn), sendoff.Config{})
	tx := must(conn.Begin(a.ctx))
	is(t, a.write(tx, "kept"), nil)
	contains(t, errorOf(client.SendInOwnTransaction(a.ctx, jobs("refused")[0])), "in another transaction")
	is(t, tx.Commit(a.ctx), nil)
	must(client.SendInOwnTransaction(a.ctx, jobs("sent")[0]))
	equal(t, append(a.effects(), a.column("SELECT id FROM sendoff.outbox")...), []string{"kept", "sent"})
}

func TestSendInOwnTransactionGivesUpOnTheCallersSQLiteLock(t *testing.T) {
	onlyInFull(t)
	each(t, []string{"sqlite", "sqlite3"}, func(d *database) {
		d.dsn = strings.ReplaceAll(d.dsn, "30000", "50")
		a := withSQL(d)
		tx := must(a.begin())
		is(a.T, a.write(tx, "kept"), nil)
		contains(a.T, errorOf(a.client.SendInOwnTransaction(a.ctx, jobs("refused")[0])), "if the caller holds a transaction")
		is(a.T, tx.Commit(), nil)
		equal(a.T, append(a.effects(), a.column("SELECT id FROM sendoff.outbox")...), []string{"kept"})
	})
}
