package sendoffpgx

import (
	"context"
	"database/sql"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff/internal/driver"
)

// These are the statuses of a connection without a transaction, and of one whose transaction has not failed.
const (
	idle          = 'I'
	inTransaction = 'T'
)

// session takes one round trip to begin, and one to commit.
type session struct {
	executor
	tx     *handlerTx
	socket net.Conn
	pooled *pgxpool.Conn // Nil for a single connection.
}

func newSession(conn *pgx.Conn, pooled *pgxpool.Conn) *session {
	tx := &handlerTx{conn: conn}
	return &session{executor{tx}, tx, conn.PgConn().Conn(), pooled}
}

func (s *session) Begin(ctx context.Context, isolation sql.IsolationLevel, opening []driver.Statement) (pgx.Tx, string, error) {
	var batch pgx.Batch
	var value string
	begin := "BEGIN"
	if isolation != sql.LevelDefault {
		begin += " ISOLATION LEVEL " + isolation.String()
	}
	last := batch.Queue(begin)
	for _, statement := range opening {
		last = batch.Queue(statement.SQL, statement.Args...)
	}
	if len(opening) > 0 {
		last.QueryRow(func(row pgx.Row) error { return row.Scan(&value) })
	}
	err := s.tx.conn.SendBatch(ctx, &batch).Close()
	return s.tx, value, err
}

func (s *session) SeesOpenTx() bool {
	conn := s.tx.conn.PgConn()
	return !s.tx.isClosed() && !conn.IsClosed() && !conn.IsBusy() && conn.TxStatus() == inTransaction
}

func (s *session) Commit(ctx context.Context, closing []driver.Statement) error {
	if s.tx.isClosed() {
		return driver.ErrTxEnded
	}
	var batch pgx.Batch
	for _, statement := range closing {
		batch.Queue(statement.SQL, statement.Args...)
	}
	batch.Queue("COMMIT")
	return s.tx.conn.SendBatch(ctx, &batch).Close()
}

// Abort closes the socket, because pgx watches a context only during a statement.
func (s *session) Abort() {
	s.tx.ended.Store(true)
	if s.pooled != nil {
		s.pooled.Hijack()
	}
	_ = s.socket.Close()
}

func (s *session) Discard() { s.Abort() }

func (s *session) Release(ctx context.Context) bool {
	conn := s.tx.conn
	s.tx.end(ctx)
	if conn.PgConn().TxStatus() != idle {
		_, _ = conn.Exec(ctx, "ROLLBACK") // If this fails, the pool discards the connection.
	}
	lost := conn.IsClosed()
	if s.pooled != nil {
		s.pooled.Release()
	}
	return lost
}
