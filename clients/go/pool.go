package sendoff

import (
	"context"
	"time"

	"sendoff/internal/driver"
)

// poolTime limits the wait for a connection, or for the hook that fetches a password.
const poolTime = 30 * time.Second

// pool reads the pool's current settings.
func (c *Client[Tx]) pool(ctx context.Context) (driver.Pool, error) {
	return within(ctx, poolTime, c.driver.Pool)
}

func (s *store) describePool() poolDescription {
	return [...]poolDescription{
		driver.Postgres: {Dialect: "postgres", Schema: s.config.Schema},
		driver.MySQL:    {Dialect: "mysql"},
		driver.SQLite:   {Dialect: "sqlite"},
	}[s.dialect]
}

func (c *Client[Tx]) queryApart(ctx context.Context, sql string, args ...any) ([][]string, error) {
	return within(ctx, poolTime, func(ctx context.Context) (rows [][]string, err error) {
		err = c.apart(ctx, func(db driver.Executor) (err error) { rows, err = db.Query(ctx, sql, args...); return err })
		return rows, err
	})
}

// answerProbe gives no value if the query fails. The relay then asks again.
func (c *Client[Tx]) answerProbe(from *relay, line incoming) {
	rows, err := c.queryApart(from.ctx, line.SQL)
	answer := outgoing{Type: "probe"}
	if err != nil {
		c.logger.DebugContext(from.ctx, "sendoff: the pool's outbox could not be checked", "error", err)
	} else if len(rows) > 0 {
		answer.Value = &rows[0][0]
	}
	from.send(answer)
}

func (c *Client[Tx]) answerCredentials(from *relay, _ incoming) {
	pool, _ := c.pool(from.ctx) // Without a URL, the relay keeps its login.
	from.send(outgoing{Type: "credentials", URL: pool.URL})
}
