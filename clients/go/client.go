// Package sendoff sends messages through Sendoff's transactional outbox, and runs their handlers.
//
// A Client takes a driver from sendoffpgx, sendoffsql or sendoffgorm, which decides its transaction type.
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

// Driver connects a Client to a database library. Only Sendoff's own packages can implement it or rely on its methods.
type Driver[Tx any] = driver.Driver[Tx]

// Config has only optional fields.
type Config struct {
	// Source names the sending service. The default is "app".
	Source string
	// Schema is the PostgreSQL schema of Sendoff's tables. The default is "sendoff".
	Schema string
	// Logger gets the errors of handlers and of the relay, and the rest of the relay's log.
	// By default, the client logs to slog.Default() and the relay to standard error.
	Logger *slog.Logger
	// Inject adds the trace context to the headers of each message that has no traceparent.
	Inject func(ctx context.Context, headers map[string]string)
	// Trace starts the span of a send or of a worker's attempt. The context that it returns must derive from ctx.
	// It returns a nil EndSpan to leave the operation without a span.
	Trace func(ctx context.Context, span Span) (context.Context, EndSpan)
}

// Client is safe for concurrent use. Tx is its driver's transaction type.
type Client[Tx any] struct {
	store
	driver      Driver[Tx]
	undecodable seqSet // The deliveries that this client's workers could not decode.
}

// store is the part of a client that does not depend on the transaction type.
type store struct {
	config     Config
	logger     *slog.Logger
	server     []slog.Attr // The database's address, for spans.
	dialect    driver.Dialect
	prefix     string   // Of the names of Sendoff's tables and functions.
	relays     sync.Map // The running relays of this client's workers, as keys.
	admissions atomic.Uint64
}

// NewClient does not connect. Create Sendoff's tables with Migrate or `sendoff migrate`.
func NewClient[Tx any](d Driver[Tx], config Config) *Client[Tx] {
	config.Source = cmp.Or(config.Source, "app")
	config.Schema = cmp.Or(config.Schema, "sendoff")
	prefix := "sendoff_"
	if d.Dialect() == driver.Postgres {
		prefix = `"` + strings.ReplaceAll(config.Schema, `"`, `""`) + `".`
	}
	c := &Client[Tx]{config: config, logger: guardLogger(config.Logger), dialect: d.Dialect(), prefix: prefix, driver: d}
	if config.Trace != nil {
		c.server = serverAttributes(d.Server())
	}
	return c
}
