// Package sendoff sends messages through Sendoff's transactional outbox, and runs their handlers.
//
// A Client takes a driver from sendoffpgx or sendoffsql, which decides its transaction type.
package sendoff

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"sendoff/internal/driver"
)

// Config has only optional fields.
type Config struct {
	// Source names the sending service. The default is "app".
	Source string
	// Schema is the PostgreSQL schema of Sendoff's tables. The default is "sendoff".
	Schema string
	// Logger gets the errors of handlers and of the relay. The default is slog.Default().
	Logger *slog.Logger
	// Inject adds the trace context to the headers of each message that has no traceparent.
	Inject func(ctx context.Context, headers map[string]string)
}

// Client is safe for concurrent use. Tx is its driver's transaction type.
type Client[Tx any] struct {
	store
	driver driver.Driver[Tx]
}

// store is the part of a client that does not depend on the transaction type.
type store struct {
	config     Config
	dialect    driver.Dialect
	prefix     string   // Of the names of Sendoff's tables and functions.
	relays     sync.Map // The running relays of this client's workers, as keys.
	admissions atomic.Uint64
}

// NewClient does not connect. Create Sendoff's tables with `sendoff migrate`.
func NewClient[Tx any](d driver.Driver[Tx], config Config) *Client[Tx] {
	config.Source = cmp.Or(config.Source, "app")
	config.Schema = cmp.Or(config.Schema, "sendoff")
	config.Logger = cmp.Or(config.Logger, slog.Default())
	prefix := "sendoff_"
	if d.Dialect() == driver.Postgres {
		prefix = `"` + strings.ReplaceAll(config.Schema, `"`, `""`) + `".`
	}
	return &Client[Tx]{store{config: config, dialect: d.Dialect(), prefix: prefix}, d}
}
