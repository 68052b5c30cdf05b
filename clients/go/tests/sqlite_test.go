//go:build full

package tests

import (
	"database/sql"
	"errors"
	"strings"
	"testing"

	_ "github.com/mattn/go-sqlite3"
	"gorm.io/driver/sqlite"
	_ "modernc.org/sqlite"

	"sendoff"
)

var sqliteDrivers = []string{"sqlite", "sqlite3"}

func init() { dialectors["sqlite"] = sqlite.Open }

func TestSQLiteTransactionsReadAndThenWriteBesideAWorker(t *testing.T) {
	each(t, sqliteDrivers, func(d *database) {
		d.dsn += "&_txlock=immediate"
		a, ids := withSQL(d), numbered(200)
		a.start(a.recorder(sendoff.WorkerConfig{}))
		for _, id := range ids {
			a.do(func(tx *sql.Tx) error {
				return errors.Join(errorOf(a.value(tx, "SELECT count(*) FROM effects")), errorOf(a.client.SendAll(a.ctx, tx, jobs(id))))
			})
		}
		a.await("SELECT name FROM effects ORDER BY name", ids...)
		equal(d.T, strings.Contains(d.logged(), "_txlock"), false)
	})
}

func TestAWorkerWarnsOfSQLitesDeferredTransactions(t *testing.T) {
	each(t, sqliteDrivers, func(d *database) {
		a := withSQL(d)
		a.start(a.recorder(sendoff.WorkerConfig{}))
		contains(d.T, d.logged(), "add _txlock=immediate")
	})
}
