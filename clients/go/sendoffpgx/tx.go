package sendoffpgx

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// handlerTx is the pgx.Tx of a handler. pgx's own cannot share the round trip of its COMMIT with prepared checks,
// and would let writes autocommit after a ROLLBACK statement.
type handlerTx struct {
	pgx.Tx // pgx's own, once adopted.
	conn   *pgx.Conn
	ended  atomic.Bool
}

func (t *handlerTx) isClosed() bool { return t.ended.Load() || t.conn.PgConn().TxStatus() == idle }

// adopt gets pgx's own transaction for the open one, for what only pgx can construct.
func (t *handlerTx) adopt(ctx context.Context) (err error) {
	if t.isClosed() {
		return pgx.ErrTxClosed
	}
	if t.Tx == nil {
		t.Tx, err = t.conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: ";"})
	}
	return err
}

// end keeps a goroutine that outlives its handler from reaching the connection's next user.
func (t *handlerTx) end(ctx context.Context) {
	t.ended.Store(true)
	if t.Tx != nil {
		_ = t.Tx.Rollback(ctx)
	}
}

func (t *handlerTx) Conn() *pgx.Conn { return t.conn }

func (t *handlerTx) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := t.adopt(ctx); err != nil {
		return nil, err
	}
	return t.Tx.Begin(ctx)
}

// LargeObjects has no way to return an error.
func (t *handlerTx) LargeObjects() pgx.LargeObjects {
	if err := t.adopt(context.Background()); err != nil {
		panic(err)
	}
	return t.Tx.LargeObjects()
}

func (t *handlerTx) Commit(context.Context) error {
	t.ended.Store(true)
	return errors.New("sendoff: a handler must not commit; return nil instead")
}

// Rollback leaves the statement to the session.
func (t *handlerTx) Rollback(context.Context) error {
	t.ended.Store(true)
	return nil
}

func (t *handlerTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if t.isClosed() {
		return closedBatch{}.Exec()
	}
	return t.conn.Exec(ctx, sql, args...)
}

func (t *handlerTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if t.isClosed() {
		return closedBatch{}.Query()
	}
	return t.conn.Query(ctx, sql, args...)
}

func (t *handlerTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if t.isClosed() {
		return closedRows{}
	}
	return t.conn.QueryRow(ctx, sql, args...)
}

func (t *handlerTx) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	if t.isClosed() {
		return closedBatch{}
	}
	return t.conn.SendBatch(ctx, batch)
}

func (t *handlerTx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	if t.isClosed() {
		return 0, pgx.ErrTxClosed
	}
	return t.conn.CopyFrom(ctx, table, columns, rows)
}

func (t *handlerTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if t.isClosed() {
		return nil, pgx.ErrTxClosed
	}
	return t.conn.Prepare(ctx, name, sql)
}

// These embed their interfaces, to which pgx adds methods.
type closedBatch struct{ pgx.BatchResults }

func (closedBatch) Exec() (pgconn.CommandTag, error) { return pgconn.CommandTag{}, pgx.ErrTxClosed }
func (closedBatch) Query() (pgx.Rows, error)         { return closedRows{}, pgx.ErrTxClosed }
func (closedBatch) QueryRow() pgx.Row                { return closedRows{} }
func (closedBatch) Close() error                     { return pgx.ErrTxClosed }

type closedRows struct{ pgx.Rows }

func (closedRows) Next() bool                                   { return false }
func (closedRows) Scan(...any) error                            { return pgx.ErrTxClosed }
func (closedRows) Err() error                                   { return pgx.ErrTxClosed }
func (closedRows) Close()                                       {}
func (closedRows) CommandTag() pgconn.CommandTag                { return pgconn.CommandTag{} }
func (closedRows) FieldDescriptions() []pgconn.FieldDescription { return nil }
