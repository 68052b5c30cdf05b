// Package sendoffsql connects Sendoff to database/sql. Its transactions are *sql.Tx.
package sendoffsql

import (
	"context"
	"database/sql"

	"sendoff"
	"sendoff/internal/driver"
)

// Postgres returns the driver for sendoff.NewClient, for pgx's stdlib or lib/pq.
func Postgres(db *sql.DB) sendoff.Driver[*sql.Tx] { return sqlDriver{db, driver.Postgres} }

// MySQL returns the driver for sendoff.NewClient, for go-sql-driver/mysql on MySQL or MariaDB.
func MySQL(db *sql.DB) sendoff.Driver[*sql.Tx] { return sqlDriver{db, driver.MySQL} }

// SQLite returns the driver for sendoff.NewClient, for modernc.org/sqlite or mattn/go-sqlite3.
// Open the database with a busy timeout and _txlock=immediate, because the relay writes to it too.
//
// With modernc, _pragma=busy_timeout(5000) in the DSN sets that timeout. Without these options, a transaction that
// reads and then writes can fail with SQLITE_BUSY. A worker warns if they are missing.
func SQLite(db *sql.DB) sendoff.Driver[*sql.Tx] { return sqlDriver{db, driver.SQLite} }

type sqlDriver struct {
	db      *sql.DB
	dialect driver.Dialect
}

func (d sqlDriver) Dialect() driver.Dialect           { return d.dialect }
func (sqlDriver) Executor(tx *sql.Tx) driver.Executor { return driver.SQL{On: tx} }
func (sqlDriver) Server() (string, int)               { return "", 0 }

func (sqlDriver) ForHandler(_ context.Context, tx *sql.Tx) *sql.Tx { return tx }

func (d sqlDriver) IsExhausted() bool {
	stats := d.db.Stats()
	return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

// Pool has a URL only on SQLite, because database/sql hides the DSN.
func (d sqlDriver) Pool(ctx context.Context) (pool driver.Pool, err error) {
	pool.Size = d.db.Stats().MaxOpenConnections
	if d.dialect == driver.SQLite {
		err = inspectSQLite(ctx, d.db, &pool)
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
		row := conn.QueryRowContext(ctx, "SELECT CONNECTION_ID(), @@autocommit + 0, "+mysqlServer)
		if err := row.Scan(&s.mysqlID, &s.suspendsAutocommit, &s.mysqlServer); err != nil {
			_ = conn.Close()
			return nil, err
		}
	}
	return s, nil
}
