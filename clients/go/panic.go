package sendoff

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

const (
	framesMax     = 32
	causeDepthMax = 100
)

// panicError is a handler's panic, or its call of runtime.Goexit.
type panicError struct {
	text, stack string
	cause       error // The panic's value, if that is an error.
}

func newPanicError(value any, stack string) *panicError {
	cause, _ := value.(error)
	return &panicError{fmt.Sprint("panic: ", value), stack, searchable(cause)}
}

func (e *panicError) Error() string { return e.text }
func (e *panicError) Unwrap() error { return e.cause }

// spawn runs work in a goroutine, and sends one result however that ends.
func spawn(work func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		hasReturned := false
		defer func() {
			if value := recover(); value != nil {
				done <- newPanicError(value, stack())
			} else if !hasReturned {
				done <- &panicError{"the handler called runtime.Goexit", stack(), nil}
			}
		}()
		err := searchable(work())
		hasReturned = true
		done <- err
	}()
	return done
}

// within returns work's result, or gives up after the limit even if work ignores its context.
func within[T any](ctx context.Context, limit time.Duration, work func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var value, none T
	select {
	case err := <-spawn(func() (err error) { value, err = work(ctx); return err }):
		return value, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// searchable replaces an error on which errors.Is would panic or never return, such as a nil pointer or a cycle.
func searchable(err error) (safe error) {
	defer func() {
		if recover() != nil {
			safe = fmt.Errorf("an error of type %T panicked when it was unwrapped", err)
		}
	}()
	if isDeeper(err, causeDepthMax) {
		return fmt.Errorf("an error of type %T has more than %d levels of causes", err, causeDepthMax)
	}
	_ = errors.Is(err, ErrTimeout) // Its method Is can panic too.
	return err
}

func isDeeper(err error, depth int) bool {
	return depth < 0 || slices.ContainsFunc(causes(err), func(cause error) bool { return isDeeper(cause, depth-1) })
}

func causes(err error) []error {
	if group, ok := err.(interface{ Unwrap() []error }); ok {
		return group.Unwrap()
	} else if cause := errors.Unwrap(err); cause != nil {
		return []error{cause}
	}
	return nil
}

// ignorePanic is deferred around the application's logger and tracer, which must not end the process.
func ignorePanic() { _ = recover() }

// stack has the innermost frame first and, unlike debug.Stack, no arguments.
func stack() string {
	var text strings.Builder
	callers := make([]uintptr, framesMax)
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers)])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); !strings.HasPrefix(frame.Function, "runtime.") {
			fmt.Fprintf(&text, "%s (%s:%d)\n", frame.Function, frame.File, frame.Line)
		}
	}
	return text.String()
}
