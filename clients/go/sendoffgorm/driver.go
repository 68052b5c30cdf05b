// Package sendoffgorm connects Sendoff to GORM. Its transactions are *gorm.DB.
//
// Handlers get a *gorm.DB that has their context. PrepareStmt may be on or off. A send outside a transaction fails with
// ErrInvalid.
//
// A handler can pass its tx to helpers that manage their own transactions:
//   - Transaction or Begin starts a savepoint, and ignores any sql.TxOptions. The helper's writes commit with the
//     handler.
//   - Begin without a later Commit or Rollback fails the attempt.
//   - Commit is deferred until the handler returns.
//   - Rollback fails the attempt.
//
// A helper that uses the global db commits on another connection, so a retry repeats its writes. Model hooks run as
// they do inside db.Transaction. If a transaction that is shared through BatchMax fails, its messages run again, and so
// do their hooks.
//
// GORM also works through sendoffsql, with the pool from db.DB(). With PrepareStmt off, send on
// tx.Statement.ConnPool.(*sql.Tx). A handler then gets a *sql.Tx. To use GORM on it, take
// session := db.WithContext(ctx), set session.Statement.ConnPool = tx, and write through session.
package sendoffgorm

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"

	"gorm.io/gorm"

	"sendoff"
	"sendoff/internal/driver"
	"sendoff/sendoffsql"
)

// New returns the driver for sendoff.NewClient, for PostgreSQL, MySQL or SQLite.
func New(db *gorm.DB) (sendoff.Driver[*gorm.DB], error) {
	pool, err := db.DB()
	if err != nil {
		return nil, fmt.Errorf("sendoff: getting GORM's pool: %w", err)
	}
	switch db.Name() {
	case "postgres":
		return gormDriver{sendoffsql.Postgres(pool), db}, nil
	case "mysql":
		return gormDriver{sendoffsql.MySQL(pool), db}, nil
	case "sqlite":
		return gormDriver{sendoffsql.SQLite(pool), db}, nil
	}
	return nil, fmt.Errorf("%w: GORM's dialect %q is not postgres, mysql or sqlite", sendoff.ErrInvalid, db.Name())
}

type gormDriver struct {
	driver.Driver[*sql.Tx]
	db *gorm.DB
}

func (d gormDriver) Pool(ctx context.Context) (driver.Pool, error) {
	pool, err := d.Driver.Pool(ctx)
	if d.Dialect() != driver.SQLite {
		pool.URL = dsn(d.db.Dialector)
	}
	return pool, err
}

// dsn returns nothing if the dialector may connect otherwise than its DSN says.
// It reads the exported fields by name, because each dialector's package brings a database driver.
func dsn(dialector gorm.Dialector) string {
	config := reflect.Indirect(reflect.ValueOf(dialector))
	if !slices.Contains([]string{"gorm.io/driver/postgres", "gorm.io/driver/mysql"}, config.Type().PkgPath()) {
		return ""
	}
	for _, name := range []string{"Conn", "OptionOpenDB"} {
		if field := config.FieldByName(name); field.IsValid() && !field.IsZero() {
			return ""
		}
	}
	if !slices.Contains([]string{"", "pgx", "mysql"}, config.FieldByName("DriverName").String()) {
		return ""
	}
	return config.FieldByName("DSN").String()
}

func (gormDriver) Executor(tx *gorm.DB) driver.Executor {
	if tx.Error != nil {
		return refusal{tx.Error}
	}
	switch conn := tx.Statement.ConnPool.(type) {
	case *gorm.PreparedStmtTX:
		return driver.SQL{On: conn.Tx} // GORM would cache a statement for each number of messages.
	case gorm.TxCommitter:
		return driver.SQL{On: tx.Statement.ConnPool}
	}
	return refusal{fmt.Errorf("%w: the *gorm.DB is not a transaction; pass the one from Transaction or Begin, or use SendInOwnTransaction", sendoff.ErrInvalid)}
}

// refusal fails every statement.
type refusal struct{ err error }

func (r refusal) Exec(context.Context, string, ...any) (int64, error)       { return 0, r.err }
func (r refusal) Query(context.Context, string, ...any) ([][]string, error) { return nil, r.err }

func (gormDriver) ForHandler(ctx context.Context, tx *gorm.DB) *gorm.DB { return tx.WithContext(ctx) }

func (d gormDriver) Acquire(ctx context.Context) (driver.Session[*gorm.DB], error) {
	inner, err := d.Driver.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return &session{Session: inner, db: d.db}, nil
}

type session struct {
	driver.Session[*sql.Tx]
	db           *gorm.DB
	begun, ended atomic.Int64 // Count the handler's nested transactions.
}

func (s *session) Begin(ctx context.Context, isolation sql.IsolationLevel, opening []driver.Statement) (*gorm.DB, string, error) {
	tx, value, err := s.Session.Begin(ctx, isolation, opening)
	if err != nil {
		return nil, "", err
	}
	db := s.db.WithContext(ctx)
	db.Statement.ConnPool = &handlerTx{tx, s}
	return db, value, nil
}

func (s *session) Commit(ctx context.Context, closing []driver.Statement) error {
	// Outside a handler, the writes of an abandoned transaction would not commit either.
	if s.begun.Load() != s.ended.Load() {
		return errors.New("the handler called Begin without a matching Commit or Rollback")
	}
	return s.Session.Commit(ctx, closing)
}
