// Package sendoffsql connects Sendoff to database/sql. Its transactions are *sql.Tx.
package sendoffsql

import (
	"context"
	"database/sql"

	"sendoff/internal/driver"
)

// Postgres returns the driver for sendoff.NewClient, for pgx's stdlib or lib/pq.
func Postgres(db *sql.DB) driver.Driver[*sql.Tx] { return sqlDriver{db, driver.Postgres} }

// MySQL returns the driver for sendoff.NewClient, for go-sql-driver/mysql on MySQL or MariaDB.
func MySQL(db *sql.DB) driver.Driver[*sql.Tx] { return sqlDriver{db, driver.MySQL} }

// SQLite returns the driver for sendoff.NewClient, for modernc.org/sqlite or mattn/go-sqlite3.
// Open the database with a busy timeout, because the relay writes to it too.
func SQLite(db *sql.DB) driver.Driver[*sql.Tx] { return sqlDriver{db, driver.SQLite} }

type sqlDriver struct {
	db      *sql.DB
	dialect driver.Dialect
}

func (d sqlDriver) Dialect() driver.Dialect           { return d.dialect }
func (sqlDriver) Executor(tx *sql.Tx) driver.Executor { return executor{tx} }

// Pool has a URL only on SQLite, because database/sql hides the DSN.
func (d sqlDriver) Pool(ctx context.Context) (pool driver.Pool, err error) {
	pool.Size = d.db.Stats().MaxOpenConnections
	if d.dialect == driver.SQLite {
		var file string
		err = d.db.QueryRowContext(ctx, "SELECT file FROM pragma_database_list WHERE name = 'main'").Scan(&file)
		if file != "" {
			pool.URL = "sqlite:" + file
		}
	}
	return pool, err
}

func (d sqlDriver) Acquire(ctx context.Context) (driver.Session[*sql.Tx], error) {
	conn, err := d.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	s := &session{db: d.db, conn: conn}
	if d.dialect == driver.MySQL {
		if err := conn.QueryRowContext(ctx, "SELECT CONNECTION_ID(), "+mysqlServer).Scan(&s.mysqlID, &s.mysqlServer); err != nil {
			_ = conn.Close()
			return nil, err
		}
	}
	return s, nil
}

type executor struct {
	on interface {
		ExecContext(context.Context, string, ...any) (sql.Result, error)
		QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	}
}

func (e executor) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	result, err := e.on.ExecContext(ctx, query, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (e executor) Query(ctx context.Context, query string, args ...any) ([][]string, error) {
	rows, err := e.on.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	return driver.Collect(rows, len(columns))
}
