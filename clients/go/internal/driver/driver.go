// Package driver is the seam between the client and a database library.
package driver

import (
	"context"
	"database/sql"
	"errors"
)

var ErrTxEnded = errors.New("the transaction ended inside the handler; return database errors, and do not commit or roll back")

type Dialect int

const (
	Postgres Dialect = iota
	MySQL
	SQLite
)

// Driver is the only place that names a library's transaction type.
type Driver[Tx any] interface {
	Dialect() Dialect
	Pool(ctx context.Context) (Pool, error)
	// Server returns zero values if the library does not tell the database's address.
	Server() (host string, port int)
	// IsExhausted reports whether Acquire would have to wait for another user's connection.
	IsExhausted() bool
	Executor(tx Tx) Executor
	// ForHandler gives the handler's context to a transaction type that carries one.
	ForHandler(ctx context.Context, tx Tx) Tx
	Acquire(ctx context.Context) (Session[Tx], error)
}

// Pool has zero values for what the library does not tell.
type Pool struct {
	URL          string
	TLSMode      string // Without a URL: how much the pool checks the server's certificate, as an sslmode.
	Size         int
	IsSingleConn bool
	Warning      string // About settings that do not suit a worker.
	// URLWithRole is set if the pool may take a PostgreSQL role that its URL does not show.
	URLWithRole func(role string) string
}

type Executor interface {
	// Exec returns the number of affected rows.
	Exec(ctx context.Context, sql string, args ...any) (int64, error)
	// Query returns NULL as an empty string. On PostgreSQL, columns must be text or bytea.
	Query(ctx context.Context, sql string, args ...any) ([][]string, error)
}

type Statement struct {
	SQL  string
	Args []any
}

// Session is a connection that runs one handler's transaction. It ends with Abort, Discard or Release.
type Session[Tx any] interface {
	Executor
	// Begin also runs the statements, and returns the value that the last one selects.
	Begin(ctx context.Context, isolation sql.IsolationLevel, opening []Statement) (Tx, string, error)
	// SeesOpenTx reports whether the library knows, without a round trip, that a transaction is open and has not failed.
	SeesOpenTx() bool
	// Commit runs the statements first.
	Commit(ctx context.Context, closing []Statement) error
	// Abort frees the transaction's locks after its context has ended, while the handler may still be running.
	Abort()
	// Discard closes the connection, so that the pool opens another.
	Discard()
	// Release rolls back what is not committed, and reports whether the connection was lost.
	Release(ctx context.Context) (lost bool)
}

// Rows is what pgx and database/sql have in common.
type Rows interface {
	Next() bool
	Scan(...any) error
	Err() error
}

// Collect reads all rows for Executor.Query.
func Collect(rows Rows, columns int) ([][]string, error) {
	var all [][]string
	targets := make([]any, columns)
	for i := range targets {
		targets[i] = new([]byte)
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		row := make([]string, columns)
		for i, target := range targets {
			row[i] = string(*target.(*[]byte))
		}
		all = append(all, row)
	}
	return all, rows.Err()
}
