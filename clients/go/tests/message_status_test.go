package tests

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"sendoff"
)

func (a *app[Tx]) messageStatus(source, id string) sendoff.MessageStatus {
	tx := must(a.begin())
	defer a.rollback(tx)
	return must(a.client.MessageStatus(a.ctx, tx, source, id))
}

func TestAStatusShowsEachSubscriber(t *testing.T) { on(t, allDrivers, showsStatus, showsStatus) }

func TestAStatusWithGORM(t *testing.T) {
	onlyInFull(t)
	each(t, gormDrivers, func(d *database) { showsStatus(withGORM(d, &gorm.Config{PrepareStmt: true})) })
}

func showsStatus[Tx any](a *app[Tx]) {
	const id = "é?😀"
	asJSON := func(id string) string { return string(must(json.Marshal(a.messageStatus("", id)))) }
	must(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{Topic: "jobs", ID: id, JSON: "m"}))
	must(a.client.SendInOwnTransaction(a.ctx, sendoff.Message{Topic: "jobs", Source: "other", ID: id, DueAt: time.Now().Add(time.Hour)}))

	equal(a.T, a.messageStatus("", id).State, sendoff.MessageWaiting)
	equal(a.T, a.messageStatus("other", id).State, sendoff.MessageDelayed)
	for _, unused := range []string{"", "'", id + " ", strings.Repeat("x", 256), "a\x00", "\xff"} {
		equal(a.T, asJSON(unused), `{"state":"unknown","attempts":0,"subscribers":[]}`)
	}

	worker := a.recorder(sendoff.WorkerConfig{})
	mail := subscriber(sendoff.Subscriber{AttemptsMax: 2})
	mail.Name = "mail"
	sendoff.Subscribe(worker, mail, func(context.Context, Tx, *sendoff.Delivery, string) error { return errors.New("déclined") })
	a.start(worker)

	const want = `{"state":"quarantined","attempts":2,"error":"déclined","subscribers":[` +
		`{"subscriber":"mail","state":"quarantined","attempts":2,"error":"déclined"},{"subscriber":"test","state":"handled","attempts":1}]}`
	eventually(func() bool { return asJSON(id) == want })
	equal(a.T, asJSON(id), want)
}

func TestAStatusInAReadOnlyTransaction(t *testing.T) {
	onlyInFull(t)
	each(t, []string{"stdlib", "mysql", "sqlite"}, func(d *database) {
		a := withSQL(d)
		a.send("m")

		a.begin = func() (*sql.Tx, error) { return d.observer.BeginTx(a.ctx, &sql.TxOptions{ReadOnly: true}) }
		equal(d.T, a.messageStatus("", "m").State, sendoff.MessageWaiting)
	})
}
