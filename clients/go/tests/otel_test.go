//go:build full

package tests

import (
	"context"
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"sendoff"
	"sendoff/sendoffpgx"
)

func inject(ctx context.Context, headers map[string]string) {
	otel.GetTextMapPropagator().Inject(ctx, propagation.MapCarrier(headers))
}

func startSpan(ctx context.Context, s sendoff.Span) (context.Context, sendoff.EndSpan) {
	options := []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindProducer)}
	if s.Kind == sendoff.SpanConsumer {
		ctx = otel.GetTextMapPropagator().Extract(ctx, propagation.MapCarrier(s.Headers))
		options = []trace.SpanStartOption{trace.WithSpanKind(trace.SpanKindConsumer), trace.WithLinks(trace.LinkFromContext(ctx))}
	} else if !trace.SpanContextFromContext(ctx).IsValid() {
		return ctx, nil // A send outside a trace gets no span.
	}
	for _, a := range s.Attributes {
		value := attribute.String(a.Key, a.Value.String())
		if a.Value.Kind() == slog.KindInt64 {
			value = attribute.Int64(a.Key, a.Value.Int64())
		}
		options = append(options, trace.WithAttributes(value))
	}
	ctx, span := otel.Tracer("sendoff").Start(ctx, s.Name, options...)
	return ctx, func(errorType string, err error) {
		if err != nil {
			span.SetAttributes(attribute.String("error.type", errorType))
			span.SetStatus(codes.Error, "")
		}
		span.End()
	}
}

func TestAnAttemptContinuesTheSendersTraceAndNotTheStarters(t *testing.T) {
	type own struct{}
	a, recorder := onPgx(t), tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder)))
	otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}))
	a.client = sendoff.NewClient(sendoffpgx.New(a.newPool(nil)), sendoff.Config{Inject: inject, Trace: startSpan})
	worker := a.worker(sendoff.WorkerConfig{})
	sendoff.Subscribe(worker, sendoff.Subscriber{Name: "test", Topics: []string{"*"}}, func(ctx context.Context, tx pgx.Tx, _ *sendoff.Delivery, _ any) error {
		return a.write(tx, ctx.Value(own{}).(string)+baggage.FromContext(ctx).String())
	})
	a.send("untraced")
	ctx, request := otel.Tracer("test").Start(a.ctx, "request")
	a.do(func(tx pgx.Tx) error { return errorOf(a.client.Send(ctx, tx, sendoff.Message{Topic: "traced"})) })
	a.ctx, _ = otel.Tracer("test").Start(baggage.ContextWithBaggage(context.WithValue(a.ctx, own{}, "kept"), must(baggage.Parse("user=1"))), "start")
	is(t, a.drain(worker), nil)

	equal(t, a.effects(), []string{"kept", "kept"})
	parents, sender := map[string]trace.SpanID{}, request.SpanContext().SpanID()
	for _, s := range recorder.Ended() {
		parents[s.SpanKind().String()+": "+s.Name()] = s.Parent().SpanID()
	}
	equal(t, parents, map[string]trace.SpanID{"producer: send traced": sender, "consumer: process traced": sender, "consumer: process jobs": {}})
}
