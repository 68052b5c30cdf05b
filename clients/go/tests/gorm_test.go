package tests

import (
	"context"
	"errors"
	"fmt"
	"testing"

	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"sendoff"
	"sendoff/sendoffgorm"
)

var (
	gormDrivers = []string{"stdlib", "mysql", "sqlite3"}
	dialectors  = map[string]func(string) gorm.Dialector{"postgres": gormpostgres.Open, "mysql": gormmysql.Open}
)

type Effect struct{ Name string }

func withGORM(d *database, config *gorm.Config) *app[*gorm.DB] {
	config.Logger, d.store = logger.Discard, ""
	db := must(gorm.Open(dialectors[d.kind](d.dsn), config))
	pool := must(db.DB())
	pool.SetMaxOpenConns(poolSize)
	d.Cleanup(func() { pool.Close() })
	return &app[*gorm.DB]{
		database: d, ctx: d.Context(), client: sendoff.NewClient(must(sendoffgorm.New(db)), d.config()),
		begin:    func() (*gorm.DB, error) { tx := db.Begin(); return tx, tx.Error },
		exec:     func(ctx context.Context, tx *gorm.DB, sql string) error { return tx.WithContext(ctx).Exec(sql).Error },
		value:    func(tx *gorm.DB, sql string) (n int64, err error) { err = tx.Raw(sql).Row().Scan(&n); return },
		commit:   func(tx *gorm.DB) error { return tx.Commit().Error },
		rollback: func(tx *gorm.DB) error { return tx.Rollback().Error },
		inUse:    func() int { return pool.Stats().InUse },
	}
}

func TestGORMHelpersBeginAndCommitInsideAHandler(t *testing.T) {
	t.Parallel()
	for _, prepares := range []bool{false, true} {
		t.Run(fmt.Sprint("PrepareStmt ", prepares), func(t *testing.T) {
			each(t, gormDrivers, func(d *database) { gormHelpers(withGORM(d, &gorm.Config{PrepareStmt: prepares})) })
		})
	}
}

func gormHelpers(a *app[*gorm.DB]) {
	helper := func(db *gorm.DB, name string, failure error) error {
		tx := db.Begin()
		defer tx.Rollback()
		later := sendoff.Message{Topic: "unread", ID: name}
		if err := errors.Join(tx.Create(&Effect{name}).Error, errorOf(a.client.Send(a.ctx, tx, later)), failure); err != nil {
			return err
		}
		return tx.Commit().Error
	}
	worker, failure := a.worker(sendoff.WorkerConfig{}), errors.New("failure")
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{AttemptsMax: 3}), func(ctx context.Context, tx *gorm.DB, d *sendoff.Delivery, _ string) error {
		if tx.Statement.Context != ctx {
			return errors.New("the transaction lacks the handler's context")
		}
		must(0, helper(tx, fmt.Sprint("attempt ", d.Attempt), nil))
		_ = helper(tx, "undone", failure)
		_ = tx.Transaction(func(tx *gorm.DB) error { return errors.Join(helper(tx, "undone too", nil), failure) })
		_ = tx.Begin().Rollback().Create(&Effect{"late"})
		switch d.Attempt {
		case 1:
			return failure
		case 2:
			return tx.Begin().Create(&Effect{"abandoned"}).Error
		}
		return tx.Session(&gorm.Session{PrepareStmt: true}).Create(&Effect{"prepared"}).Error
	})
	a.send("m")
	a.start(worker)
	a.settle()
	equal(a.T, a.effects(), []string{"attempt 3", "prepared"})
	equal(a.T, a.outbox(), []string{"attempt 3"})
	contains(a.T, a.logged(), "without a matching Commit")
}

func TestGORMRefusesASendOutsideATransactionAndAnUnusedDSN(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "stdlib")
	db := must(gorm.Open(gormpostgres.New(gormpostgres.Config{DSN: d.dsn, Conn: d.observer}), &gorm.Config{PrepareStmt: true}))
	client := sendoff.NewClient(must(sendoffgorm.New(db)), d.config())
	is(t, errorOf(client.SendAll(t.Context(), db, jobs("m"))), sendoff.ErrInvalid)
	contains(t, client.Migrate(t.Context(), sendoff.MigrateConfig{}), "option Store")
}
