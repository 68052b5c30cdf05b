package sendoffgorm

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"

	"gorm.io/gorm"
)

// handlerTx is the connection of a handler's *gorm.DB. It lets the handler call helpers that begin and commit.
type handlerTx struct {
	*sql.Tx
	session *session
}

// Commit is deferred until the handler returns.
func (*handlerTx) Commit() error { return nil }

// GetDBConn serves GORM's method DB.
func (t *handlerTx) GetDBConn() (*sql.DB, error) { return t.session.db.DB() }

// BeginTx ignores its options, because a savepoint cannot have any.
func (t *handlerTx) BeginTx(ctx context.Context, _ *sql.TxOptions) (gorm.ConnPool, error) {
	if isImplicitBegin() {
		return t, gorm.ErrInvalidTransaction // GORM's own transactions answer so, and the write then joins them.
	}

	nested := &nestedTx{handlerTx: t, savepoint: fmt.Sprint("SAVEPOINT sendoff_nested_", t.session.begun.Add(1))}
	_, err := t.ExecContext(ctx, nested.savepoint)
	if err != nil {
		nested.end()
	}
	return nested, err
}

// nestedTx is a savepoint. Like a transaction, it refuses writes once it has ended.
type nestedTx struct {
	*handlerTx
	savepoint string
	hasEnded  atomic.Bool
}

func (t *nestedTx) end() (wasOpen bool) {
	if wasOpen = !t.hasEnded.Swap(true); wasOpen {
		t.session.ended.Add(1)
	}
	return wasOpen
}

func (t *nestedTx) Commit() error {
	if !t.end() {
		return sql.ErrTxDone
	}
	_, err := t.Exec("RELEASE " + t.savepoint)
	if err != nil {
		_ = t.undo()
	}
	return err
}

func (t *nestedTx) Rollback() error {
	if !t.end() {
		return sql.ErrTxDone
	}
	return t.undo()
}

// undo falls back on ending the handler's transaction, so that the writes never commit.
func (t *nestedTx) undo() error {
	_, err := t.Exec("ROLLBACK TO " + t.savepoint)
	if err == nil {
		_, err = t.Exec("RELEASE " + t.savepoint)
	}
	if err != nil {
		_ = t.Tx.Rollback()
	}
	return err
}

func (t *nestedTx) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if t.hasEnded.Load() {
		return nil, sql.ErrTxDone
	}
	return t.Tx.ExecContext(ctx, query, args...)
}

func (t *nestedTx) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if t.hasEnded.Load() {
		return nil, sql.ErrTxDone
	}
	return t.Tx.QueryContext(ctx, query, args...)
}
