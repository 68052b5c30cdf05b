// Package sendoffpgx connects Sendoff to pgx 5. Its transactions are pgx.Tx.
package sendoffpgx

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"sendoff"
	"sendoff/internal/driver"
)

// New returns the driver for sendoff.NewClient.
func New(pool *pgxpool.Pool) sendoff.Driver[pgx.Tx] { return poolDriver{pool: pool} }

// NewConn is New for a single connection. Handle closes it if its context ends, and it cannot run a worker.
func NewConn(conn *pgx.Conn) sendoff.Driver[pgx.Tx] { return connDriver{conn: conn} }

type common struct{}

func (common) Dialect() driver.Dialect            { return driver.Postgres }
func (common) Executor(tx pgx.Tx) driver.Executor { return executor{tx} }

func (common) ForHandler(_ context.Context, tx pgx.Tx) pgx.Tx { return tx }

func server(config *pgx.ConnConfig) (string, int) { return config.Host, int(config.Port) }

type poolDriver struct {
	common
	pool *pgxpool.Pool
}

func (d poolDriver) Server() (string, int) { return server(d.pool.Config().ConnConfig) }

func (d poolDriver) IsExhausted() bool {
	stat := d.pool.Stat()
	return stat.AcquiredConns() >= stat.MaxConns()
}

func (d poolDriver) Pool(ctx context.Context) (driver.Pool, error) {
	config := d.pool.Config()
	pool := driver.Pool{URL: poolConnString(ctx, config), Size: int(config.MaxConns)}
	if pool.URL == "" {
		pool.TLSMode = tlsMode(&config.ConnConfig.Config)
		return pool, nil
	}

	pool.Warning = lostSettings(config.ConnConfig)
	if config.AfterConnect != nil || config.ConnConfig.AfterConnect != nil || config.ConnConfig.RuntimeParams["role"] != "" {
		pool.URLWithRole = func(role string) string { return withRole(pool.URL, role) }
	}
	return pool, nil
}

func (d poolDriver) Acquire(ctx context.Context) (driver.Session[pgx.Tx], error) {
	pooled, err := d.pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return newSession(pooled.Conn(), pooled), nil
}

type connDriver struct {
	common
	conn *pgx.Conn
}

func (d connDriver) Server() (string, int) { return server(d.conn.Config()) }

func (d connDriver) IsExhausted() bool { return d.conn.PgConn().TxStatus() != idle }

func (d connDriver) Pool(context.Context) (driver.Pool, error) {
	return driver.Pool{URL: connString(d.conn.Config()), IsSingleConn: true}, nil
}

func (d connDriver) Acquire(context.Context) (driver.Session[pgx.Tx], error) {
	if d.conn.PgConn().TxStatus() != idle {
		return nil, errors.New("sendoff: the connection is in another transaction, so this call cannot commit its own")
	}
	return newSession(d.conn, nil), nil
}

type executor struct{ tx pgx.Tx }

func (e executor) Exec(ctx context.Context, sql string, args ...any) (int64, error) {
	tag, err := e.tx.Exec(ctx, sql, args...)
	return tag.RowsAffected(), err
}

func (e executor) Query(ctx context.Context, sql string, args ...any) ([][]string, error) {
	rows, err := e.tx.Query(ctx, sql, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	return driver.Collect(rows, len(rows.FieldDescriptions()))
}
