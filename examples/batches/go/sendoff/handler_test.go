package sendoff_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"batches/sendoff"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"
)

// handlerCase is an entry of clients/handler-cases.json.
type handlerCase struct {
	Name, First        string
	Needs, Steps, Rows []string
}

var needs = map[string]bool{
	"postgres": true, "server": true, "timeout": true,
	"not postgres": false, "deferred commits": false, "commit callbacks": false, "reject": false, "batches": false,
	"outer transaction": false, // Go has no ambient transaction that a handler could join by mistake.
}

// transaction ignores the handler's context, as a careless handler would.
type transaction struct {
	exec             func(sql string) error
	commit, rollback func() error
}

// application has a pool of two connections.
type application struct {
	handle func(ctx context.Context, id string, apply func(transaction) error) error
	exec   func(sql string) error
}

func errorOf[T any](_ T, err error) error { return err }

func withPgx(t *testing.T, url string) application {
	config, err := pgxpool.ParseConfig(url)
	expect(t, err, nil)
	config.MaxConns = 2
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	expect(t, err, nil)
	t.Cleanup(pool.Close)
	return application{
		exec: func(sql string) error { return errorOf(pool.Exec(t.Context(), sql)) },
		handle: func(ctx context.Context, id string, apply func(transaction) error) error {
			return sendoff.Handle(ctx, pool, "test", "shop", id, func(tx pgx.Tx) error {
				return apply(transaction{
					exec:     func(sql string) error { return errorOf(tx.Exec(t.Context(), sql)) },
					commit:   func() error { return tx.Commit(t.Context()) },
					rollback: func() error { return tx.Rollback(t.Context()) },
				})
			})
		},
	}
}

func withGORM(t *testing.T, url string) application {
	db, err := gorm.Open(postgres.Open(url), &gorm.Config{Logger: logger.Discard})
	expect(t, err, nil)
	pool, err := db.DB()
	expect(t, err, nil)
	pool.SetMaxOpenConns(2)
	t.Cleanup(func() { _ = pool.Close() })
	return application{
		exec: func(sql string) error { return db.Exec(sql).Error },
		handle: func(ctx context.Context, id string, apply func(transaction) error) error {
			return sendoff.HandleGORM(db.WithContext(ctx), "test", "shop", id, func(tx *gorm.DB) error {
				return apply(transaction{
					exec:     func(sql string) error { return tx.WithContext(t.Context()).Exec(sql).Error },
					commit:   func() error { return tx.Commit().Error },
					rollback: func() error { return tx.Rollback().Error },
				})
			})
		},
	}
}

func TestHandlerCases(t *testing.T) {
	observer, _ := connect(t)
	text, err := os.ReadFile(os.Getenv("SENDOFF_TEST_HANDLER_CASES"))
	expect(t, err, nil)
	var table struct{ Cases []handlerCase }
	expect(t, json.Unmarshal(text, &table), nil)
	for _, each := range table.Cases {
		applies := true
		for _, need := range each.Needs {
			holds, isKnown := needs[need]
			if !isKnown {
				t.Fatalf("unknown need: %s", need)
			}
			applies = applies && holds
		}
		if !applies {
			continue
		}
		for driver, open := range map[string]func(*testing.T, string) application{"pgx": withPgx, "GORM": withGORM} {
			t.Run(driver+" "+each.Name, func(t *testing.T) {
				t.Parallel()
				app := open(t, observer.Config().ConnString())
				run{t, app, observer, "case_" + rand.Text(), make(chan struct{}, 2), make(chan struct{})}.check(each)
			})
		}
	}
}

// run is one case on one driver. Its table's name is also the message's id.
type run struct {
	t                 *testing.T
	app               application
	observer          *pgxpool.Pool
	table             string
	mayRetry, retried chan struct{}
}

func (r run) check(want handlerCase) {
	t := r.t
	ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second) // Less than a slow statement's minute.
	defer cancel()
	expect(t, r.app.exec("CREATE TABLE "+r.table+" (name text NOT NULL, n int UNIQUE DEFERRABLE INITIALLY DEFERRED)"), nil)
	firstCtx := t.Context()
	if slices.Contains(want.Needs, "timeout") {
		firstCtx, cancel = context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
	}
	first := make(chan error, 1)
	go func() {
		first <- r.deliver(firstCtx, want.Steps...)
		r.mayRetry <- struct{}{}
	}()
	<-r.mayRetry
	var err error
	if want.First == "failed" {
		err = r.deliver(ctx, "write retry")
	}
	close(r.retried)
	if outcome := <-first; (outcome == nil) != (want.First == "applied") {
		t.Fatalf("the first delivery returned %v", outcome)
	}
	expect(t, err, nil)
	expect(t, r.deliver(ctx, "throw"), nil)
	rows, _ := r.observer.Query(ctx, "SELECT name FROM "+r.table+" ORDER BY name")
	if names, err := pgx.CollectRows(rows, pgx.RowTo[string]); !slices.Equal(names, want.Rows) {
		t.Fatalf("got %v, want %v: %v", names, want.Rows, err)
	}
	expect(t, errorOf(r.observer.Exec(ctx, "DROP TABLE "+r.table)), nil) // Waits for any transaction that is left.
}

func (r run) deliver(ctx context.Context, steps ...string) error {
	return r.app.handle(ctx, r.table, func(tx transaction) error {
		for _, step := range steps {
			if err := r.perform(tx, step); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r run) perform(tx transaction, step string) error {
	insert := "INSERT INTO " + r.table + " VALUES "
	if name, ok := strings.CutPrefix(step, "write "); ok {
		return tx.exec(insert + "('" + name + "')")
	}
	switch step {
	case "throw":
		return errors.New("failure")
	case "throw connection error":
		return syscall.ECONNRESET
	case "rollback":
		return tx.rollback()
	case "real commit":
		_ = tx.commit()
	case "real rollback":
		_ = tx.exec("ROLLBACK")
	case "swallow error":
		_ = tx.exec(insert + "(NULL)")
	case "break deferred constraint":
		return tx.exec(insert + "('x', 1), ('y', 1)")
	case "lose connection":
		r.await("count(pg_terminate_backend(pid)) = 0")
	case "take 6 s":
		time.Sleep(6 * time.Second)
	case "outlast timeout":
		r.mayRetry <- struct{}{}
		<-r.retried
	case "outlast timeout in a statement":
		return tx.exec("SELECT pg_sleep(60)")
	case "fill pool":
		go func() { _ = r.app.exec("ALTER TABLE " + r.table + " ADD waited int") }()
		r.await("count(*) <> 1") // Both connections, or none if the timeout has passed.
	default:
		panic("unknown step: " + step)
	}
	return nil
}

// await waits for a condition on the table's locks.
func (r run) await(condition string) {
	sql := "SELECT " + condition + " FROM pg_locks JOIN pg_database d ON d.oid = database" +
		" WHERE datname = current_database() AND relation = '" + r.table + "'::regclass"
	for range 600 {
		var holds bool
		if r.observer.QueryRow(r.t.Context(), sql).Scan(&holds) == nil && holds {
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
	r.t.Errorf("never %s", condition)
}

func TestGORMHandlersNest(t *testing.T) {
	pool, db := connect(t)
	id, failure := rand.Text(), errors.New("failure")
	expect(t, sendoff.HandleGORM(db, "outer", "shop", id, func(tx *gorm.DB) error {
		for _, result := range []error{failure, nil, nil} {
			expect(t, sendoff.HandleGORM(tx, "inner", "shop", id, func(tx *gorm.DB) error {
				return errors.Join(sendoff.SendGORM(tx, sendoff.Message{Topic: "nested"}), result)
			}), result)
		}
		return nil
	}), nil)
	expectSent(t, pool, "topic = 'nested'")
}
