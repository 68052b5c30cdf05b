//go:build full

package tests

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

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

// slowWrite takes several seconds. It has an end, because SQLite misses an interrupt that comes before its first step.
const slowWrite = `WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < 20000000)
	INSERT INTO effects SELECT count(*) FROM numbers`

func TestASQLiteWriteThatOutlastsItsDeadlineIsRetried(t *testing.T) {
	each(t, sqliteDrivers, func(d *database) {
		isRetried(withSQL(d), context.DeadlineExceeded.Error(), func(ctx context.Context, tx *sql.Tx) error {
			ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			defer cancel()

			return cmp.Or(errorOf(tx.ExecContext(ctx, slowWrite)), context.DeadlineExceeded)
		})
	})
}

func TestASQLiteWriteThatIsCancelledIsRetried(t *testing.T) {
	each(t, sqliteDrivers, func(d *database) {
		isRetried(withSQL(d), context.Canceled.Error(), func(ctx context.Context, tx *sql.Tx) error {
			ctx, cancel := context.WithCancel(ctx)
			time.AfterFunc(200*time.Millisecond, cancel)

			return fmt.Errorf("counting: %w", cmp.Or(errorOf(tx.ExecContext(ctx, slowWrite)), context.Canceled))
		})
	})
}

func TestAWriteToAFullSQLiteDatabaseIsRetried(t *testing.T) {
	each(t, sqliteDrivers, func(d *database) {
		isRetried(withSQL(d), "disk is full", func(_ context.Context, tx *sql.Tx) error {
			// The limit belongs to the connection, and SQLite raises it to the present size of the file.
			must(tx.Exec("PRAGMA max_page_count = 1"))
			defer tx.Exec("PRAGMA max_page_count = 1000000")

			return errorOf(tx.Exec("INSERT INTO effects VALUES (zeroblob(50000000))"))
		})
	})
}

func isRetried(a *app[*sql.Tx], errorText string, failingHandler func(context.Context, *sql.Tx) error) {
	err := a.client.Handle(a.ctx, "test", "shop", "m", failingHandler)
	contains(a.T, err, errorText)
	equal(a.T, errors.Is(err, sendoff.ErrRejected), false)

	is(a.T, a.client.Handle(a.ctx, "test", "shop", "m", func(_ context.Context, tx *sql.Tx) error { return a.write(tx, "retry") }), nil)
	equal(a.T, a.effects(), []string{"retry"})
}

func TestNoSQLiteWriteFailsBesideABacklogOfCalls(t *testing.T) {
	each(t, sqliteDrivers, func(d *database) {
		a := withSQL(d)
		for range 3 {
			worker := a.worker(sendoff.WorkerConfig{})
			sendoff.SubscribeWithoutTx(worker, subscriber(sendoff.Subscriber{}), func(ctx context.Context, _ *sendoff.Delivery, id string) error {
				return worker.Complete(ctx, func(_ context.Context, tx *sql.Tx) error {
					defer time.Sleep(450 * time.Millisecond)
					return a.write(tx, id)
				})
			})
			a.start(worker)
		}
		a.send(numbered(400)...)

		// Five seconds is the default of mattn's driver, and what the manual sets for the other.
		web := must(sql.Open(d.driver, strings.ReplaceAll(d.dsn, "30000", "5000")))
		defer web.Close()
		for range 6 {
			written := len(a.effects())
			equal(d.T, eventually(func() bool { return len(a.effects()) > written }), true)
			time.Sleep(300 * time.Millisecond)
			is(d.T, errorOf(web.Exec("INSERT INTO effects VALUES ('web')")), nil)
		}
	})
}
