package sendoff

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"sendoff/internal/driver"
)

// MigrateConfig has only optional fields.
type MigrateConfig struct {
	// Store is the database's URL or DSN. The default is the pool's own, which only pgx, GORM and SQLite tell,
	// and then SENDOFF_STORE or the configuration file.
	Store string
	// ConfigFile and Binary are as in WorkerConfig.
	ConfigFile, Binary string
}

// Migrate creates or upgrades Sendoff's tables by running `sendoff migrate`. Every replica can call it at its start.
//
// Migrate and a worker both run the sendoff binary, which makes its own connections:
//   - With pgx, it connects as the pool does. The user, password and database may be set in code or by BeforeConnect.
//     If the relay's login is refused, the worker calls that hook again.
//   - With GORM that was opened with a DSN, it uses that DSN.
//   - With SQLite, it uses the pool's file.
//   - With any other pool, or pgx with a host, dialer or TLS set in code, set the option Store to your URL or DSN, or
//     set SENDOFF_STORE.
//
// A worker warns of restrictions that are set only in code, such as TLS CipherSuites.
//
// If a pgx pool runs SET ROLE in AfterConnect, Migrate uses that role. The role must own Sendoff's tables or be able to
// create them, and the login must inherit its rights. Otherwise the login migrates, as it does with the option Store.
// To have both Migrate and the relay use a role in any case, add options=-crole%3DNAME to the URL.
func (c *Client[Tx]) Migrate(ctx context.Context, config MigrateConfig) error {
	if config.Store != "" && c.dialect == driver.SQLite {
		return c.migrate(ctx, config, driver.Pool{}) // It has no TLS, and the pool may be unable to create the file.
	}
	pool, err := c.pool(ctx)
	if err != nil {
		return fmt.Errorf("sendoff: migrating: %w", err)
	}
	if config.Store != "" {
		return c.migrate(ctx, config, pool)
	}

	if role := c.owningRole(ctx, pool); role != "" {
		config.Store = pool.URLWithRole(role)
		err := c.migrate(ctx, config, pool)
		if err == nil || !strings.Contains(err.Error(), "unsupported startup parameter") {
			return err
		}
		c.logger.WarnContext(ctx, "sendoff: the pooler refuses the pool's role, so the login migrates", "role", role)
	}

	config.Store = pool.URL
	return c.migrate(ctx, config, pool)
}

// owningRole returns the pool's role if that owns the tables or can create them. The relay's login must inherit its rights.
func (c *Client[Tx]) owningRole(ctx context.Context, pool driver.Pool) string {
	if pool.URLWithRole == nil {
		return ""
	}

	rows, err := c.queryApart(ctx, `SELECT current_user::text
		WHERE current_user <> session_user AND pg_has_role(session_user, current_user, 'USAGE') AND coalesce(
			(SELECT tableowner = current_user FROM pg_tables WHERE schemaname = $1::text AND tablename = 'outbox'),
			(SELECT pg_has_role(nspowner, 'USAGE') FROM pg_namespace WHERE nspname = $1::text),
			has_database_privilege(current_database(), 'CREATE'))`, c.config.Schema)
	if err != nil {
		// The pool's hook may need the tables that are about to be created.
		c.logger.WarnContext(ctx, "sendoff: the pool's role could not be read, so the login migrates", "error", err)
	}
	if len(rows) == 0 {
		return ""
	}
	return rows[0][0]
}

// migrate describes the pool to the binary, which then checks the server's certificate at least as strictly.
func (c *Client[Tx]) migrate(ctx context.Context, config MigrateConfig, pool driver.Pool) error {
	p := c.program(config.Binary, map[string]string{"STORE": config.Store, "CONFIG": config.ConfigFile, "POOL_TLS": pool.TLSMode})
	p.poolURL = pool.URL

	command := p.command(ctx, "migrate")
	command.WaitDelay = cleanupTime
	_, err := command.Output()
	if err == nil {
		return nil
	}
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(exit.Stderr))
		if config.Store == "" {
			err = fmt.Errorf("%w\nthe pool does not show how to connect; the option Store can name its database", err)
		}
	}
	return fmt.Errorf("sendoff: migrating: %w", cmp.Or(ctx.Err(), explainMissing(err)))
}
