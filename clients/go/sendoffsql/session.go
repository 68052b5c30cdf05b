package sendoffsql

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"time"

	"sendoff/internal/driver"
)

const (
	mysqlServer = "CONCAT(@@hostname, ':', @@port)"
	killTimeout = 10 * time.Second
)

type session struct {
	db          *sql.DB
	conn        *sql.Conn
	tx          *sql.Tx
	committed   bool
	mysqlID     int64
	mysqlServer string
	// In autocommit mode, MySQL would commit each statement by itself after a deadlock that the handler has caught.
	suspendsAutocommit bool
}

// endedByHandler reports a call of the transaction's Commit or Rollback. The session then goes on with
// the connection, so that the guard can tell the two apart.
func endedByHandler(ctx context.Context, err error) bool {
	return errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil
}

func (s *session) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	count, err := driver.SQL{On: s.tx}.Exec(ctx, query, args...)
	if endedByHandler(ctx, err) {
		return driver.SQL{On: s.conn}.Exec(ctx, query, args...)
	}
	return count, err
}

func (s *session) Query(ctx context.Context, query string, args ...any) ([][]string, error) {
	rows, err := driver.SQL{On: s.tx}.Query(ctx, query, args...)
	if endedByHandler(ctx, err) {
		return driver.SQL{On: s.conn}.Query(ctx, query, args...)
	}
	return rows, err
}

func (s *session) Begin(ctx context.Context, isolation sql.IsolationLevel, opening []driver.Statement) (_ *sql.Tx, value string, err error) {
	if s.suspendsAutocommit {
		if _, err := s.conn.ExecContext(ctx, "SET autocommit = 0"); err != nil {
			return nil, "", err
		}
	}

	if s.tx, err = s.conn.BeginTx(ctx, &sql.TxOptions{Isolation: isolation}); err != nil {
		return nil, "", err
	}
	for _, statement := range opening {
		rows, err := s.Query(ctx, statement.SQL, statement.Args...)
		if err != nil {
			return nil, "", err
		}
		if len(rows) > 0 {
			value = rows[0][0]
		}
	}
	return s.tx, value, nil
}

// SeesOpenTx is false, because database/sql hides the connection's status.
func (s *session) SeesOpenTx() bool { return false }

func (s *session) Commit(ctx context.Context, closing []driver.Statement) error {
	for _, statement := range closing {
		if _, err := s.Exec(ctx, statement.SQL, statement.Args...); err != nil {
			return err
		}
	}
	err := s.tx.Commit()
	if endedByHandler(ctx, err) {
		_, err = s.conn.ExecContext(ctx, "COMMIT")
	}
	s.committed = err == nil
	return err
}

// Abort relies on database/sql to roll back, which waits for a running statement.
// PostgreSQL ends that by its own timeout, but MySQL must be told.
func (s *session) Abort() {
	if s.mysqlID != 0 {
		_ = s.killStatement() // Without it, the locks last until the statement ends.
	}
	if s.suspendsAutocommit {
		s.drop()
	}
	_ = s.conn.Close()
}

func (s *session) killStatement() error {
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	other, err := s.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer other.Close()
	// After a failover, the number may be another session's.
	var server string
	if err := other.QueryRowContext(ctx, "SELECT "+mysqlServer).Scan(&server); err != nil || server != s.mysqlServer {
		return err
	}
	_, err = other.ExecContext(ctx, fmt.Sprint("KILL QUERY ", s.mysqlID))
	return err
}

func (s *session) Discard() {
	if s.tx != nil {
		_ = s.tx.Rollback()
	}
	s.drop()
}

// drop has the pool close the connection.
func (s *session) drop() {
	_ = s.conn.Raw(func(any) error { return sqldriver.ErrBadConn })
}

func (s *session) Release(ctx context.Context) bool {
	defer s.conn.Close()
	if s.suspendsAutocommit {
		return !s.resumeAutocommit(ctx) && !s.committed
	}
	if s.committed {
		return false
	}
	if s.tx != nil {
		switch err := s.tx.Rollback(); {
		case errors.Is(err, sql.ErrTxDone):
			_, _ = s.conn.ExecContext(ctx, "ROLLBACK") // The guard may have begun another, and SQLite's survives a failed commit.
		case err != nil && strings.Contains(err.Error(), "unexpected transaction status"):
			return false // lib/pq drops a sound connection after a handler's COMMIT or ROLLBACK statement.
		}
	}
	_, err := s.conn.ExecContext(ctx, "SELECT 1")
	return err != nil
}

// resumeAutocommit drops the connection if it fails, because the next user's writes would not commit.
func (s *session) resumeAutocommit(ctx context.Context) (succeeded bool) {
	var err error
	if !s.committed && s.tx != nil {
		// The change of mode would commit what is open.
		if err = s.tx.Rollback(); errors.Is(err, sql.ErrTxDone) {
			_, err = s.conn.ExecContext(ctx, "ROLLBACK")
		}
	}
	if err == nil {
		_, err = s.conn.ExecContext(ctx, "SET autocommit = 1")
	}

	if err != nil {
		s.drop()
	}
	return err == nil
}
