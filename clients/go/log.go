package sendoff

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"strconv"
)

// guardedHandler keeps a panic of the application's logger from ending the process.
type guardedHandler struct{ slog.Handler }

func guardLogger(logger *slog.Logger) *slog.Logger {
	return slog.New(guardedHandler{cmp.Or(logger, slog.Default()).Handler()})
}

func (h guardedHandler) Enabled(ctx context.Context, level slog.Level) bool {
	defer ignorePanic()
	return h.Handler.Enabled(ctx, level)
}

func (h guardedHandler) Handle(ctx context.Context, record slog.Record) error {
	defer ignorePanic()
	return h.Handler.Handle(ctx, record)
}

// forwardLog passes a line of the relay's log to the application's logger.
func (s *store) forwardLog(ctx context.Context, line incoming) {
	var level slog.Level
	_ = level.UnmarshalText([]byte(line.Level)) // An unknown level counts as Info.
	var attributes []slog.Attr
	for _, name := range slices.Sorted(maps.Keys(line.Fields)) {
		attributes = append(attributes, slog.Any(name, fieldValue(line.Fields[name])))
	}
	s.logger.LogAttrs(ctx, level, "sendoff: "+line.Message, attributes...)
}

// fieldValue keeps integers exact, which a float64 would not.
func fieldValue(text json.RawMessage) (value any) {
	if integer, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		return integer
	}
	_ = json.Unmarshal(text, &value) // The whole line was valid JSON.
	return value
}
