package sendoff

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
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
func (c *Client[Tx]) Migrate(ctx context.Context, config MigrateConfig) error {
	if config.Store == "" {
		pool, err := c.pool(ctx)
		if err != nil {
			return fmt.Errorf("sendoff: migrating: %w", err)
		}
		config.Store = pool.URL
	}
	command := c.program(config.Binary, map[string]string{"STORE": config.Store, "CONFIG": config.ConfigFile}).command(ctx, "migrate")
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
