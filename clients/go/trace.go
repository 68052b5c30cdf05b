package sendoff

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// SpanKind tells a send from an attempt.
type SpanKind int

const (
	// SpanProducer covers the statements of a send.
	SpanProducer SpanKind = iota + 1
	// SpanConsumer covers an attempt, from before its transaction to its commit, failure or timeout.
	SpanConsumer
)

// Span describes an operation for Config.Trace, by OpenTelemetry's conventions for messaging.
//
// Only sendoffpgx gives spans the attributes server.address and server.port.
type Span struct {
	// Name is "process TOPIC", "give_up TOPIC" or "send TOPIC". It is "send" if the topics differ.
	Name string
	Kind SpanKind
	// Attributes are strings and integers.
	Attributes []slog.Attr
	// Headers are those of an attempt's message, with names in lower case. They have the sender's trace context.
	Headers map[string]string
}

// EndSpan gets a nil error after a success or a RetryAfter. The errorType is for the attribute error.type.
// Unlike the error's text, it never quotes the message.
type EndSpan func(errorType string, err error)

func serverAttributes(host string, port int) []slog.Attr {
	if host == "" {
		return nil
	}
	return []slog.Attr{slog.String("server.address", host), slog.Int("server.port", port)}
}

// newSpan takes an empty topic for messages whose topics differ.
func (s *store) newSpan(kind SpanKind, operation, topic string, attributes ...slog.Attr) Span {
	name, operationType := operation, "process"
	if kind == SpanProducer {
		operationType = "send"
	}
	if topic != "" {
		name, attributes = name+" "+topic, append(attributes, slog.String("messaging.destination.name", topic))
	}
	attributes = append(attributes, slog.String("messaging.system", "sendoff"),
		slog.String("messaging.operation.name", operation), slog.String("messaging.operation.type", operationType))
	return Span{Name: name, Kind: kind, Attributes: append(attributes, s.server...)}
}

// startSpan goes on without a span if the hook panics or returns nil.
func (s *store) startSpan(ctx context.Context, span Span) (traced context.Context, end func(error)) {
	traced, end = ctx, func(error) {}
	defer ignorePanic()
	started, endSpan := s.config.Trace(ctx, span)
	if started == nil || endSpan == nil {
		return traced, end
	}
	return started, func(err error) {
		defer ignorePanic()
		endSpan(errorType(err), err)
	}
}

func (s *store) traceSend(ctx context.Context, messages []Message) (context.Context, func(error)) {
	if s.config.Trace == nil || len(messages) == 0 {
		return ctx, func(error) {}
	}
	topic, subject := messages[0].Topic, slog.String("messaging.message.id", messages[0].ID)
	if len(messages) > 1 {
		subject = slog.Int("messaging.batch.message_count", len(messages))
	}
	if slices.ContainsFunc(messages, func(m Message) bool { return m.Topic != topic }) {
		topic = ""
	}
	return s.startSpan(ctx, s.newSpan(SpanProducer, "send", topic, subject))
}

// traceAttempt gives each message its context. The messages of a batch share a commit, so their spans end together.
func (s *store) traceAttempt(ctx context.Context, messages []*claimed) func(error) {
	var ends []func(error)
	for _, m := range messages {
		m.ctx = ctx
		if s.config.Trace != nil {
			traced, end := s.startSpan(ctx, s.attemptSpan(m))
			m.ctx, ends = traced, append(ends, end)
		}
	}
	return func(err error) {
		for _, end := range ends {
			end(err)
		}
	}
}

func (s *store) attemptSpan(m *claimed) Span {
	operation, attributes := "process", []slog.Attr{
		slog.String("messaging.destination.subscription.name", m.Subscriber), slog.String("messaging.message.id", m.ID),
		slog.Int("messaging.sendoff.attempt", m.Attempt)}
	if m.GiveUp != nil {
		operation, attributes = "give_up", append(attributes, slog.String("messaging.sendoff.give_up.reason", m.GiveUp.Reason))
	}
	span := s.newSpan(SpanConsumer, operation, m.Topic, attributes...)
	span.Headers = make(map[string]string, len(m.Headers))
	for name, value := range m.Headers {
		span.Headers[strings.ToLower(name)] = value
	}
	return span
}

// errorType names Sendoff's error, or else the first type that is more than a wrapper.
func errorType(err error) string {
	if err == nil {
		return ""
	}
	names := []string{"ErrRejected", "ErrTimeout", "ErrClaimLost", "ErrTxEnded", "ErrDuplicate"}
	for i, known := range []error{ErrRejected, ErrTimeout, ErrClaimLost, ErrTxEnded, ErrDuplicate} {
		if errors.Is(err, known) {
			return "sendoff." + names[i]
		}
	}
	name := fmt.Sprintf("%T", err)
	if inner := causes(err); len(inner) > 0 && (strings.HasPrefix(name, "*fmt.") || strings.HasPrefix(name, "*errors.")) {
		return errorType(inner[0])
	}
	return name
}

// inject adds the automatic headers. A message that reschedules itself gets no trace context, or its trace would never end.
func (s *store) inject(ctx context.Context, m Message, headers map[string]string) {
	if s.config.Inject == nil || hasHeader(m.Headers, "traceparent") {
		return
	}
	if topic, inHandler := ctx.Value(handledTopic{}).(string); !inHandler || m.Topic != topic && m.DueAt.IsZero() {
		s.config.Inject(ctx, headers)
		return
	}
	// The hook may add other headers too, such as a tenant's.
	s.config.Inject(withoutTrace{ctx}, headers)
	maps.DeleteFunc(headers, func(name, _ string) bool {
		return slices.Contains([]string{"traceparent", "tracestate", "baggage"}, strings.ToLower(name))
	})
}

// withoutTrace hides OpenTelemetry's span and baggage, and keeps the application's own values.
// It recognises their keys by package, so that the client does not depend on OpenTelemetry.
type withoutTrace struct{ context.Context }

func (c withoutTrace) Value(key any) any {
	if key != nil && strings.HasPrefix(reflect.TypeOf(key).PkgPath(), "go.opentelemetry.io/otel/") {
		return nil
	}
	return c.Context.Value(key)
}
