package sendoff

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
)

const framesMax = 32

// panicError is a handler's panic, or its call of runtime.Goexit.
type panicError struct{ text, stack string }

func (e *panicError) Error() string { return e.text }

// spawn runs work in a goroutine, and sends one result however that ends.
func spawn(work func() error) <-chan error {
	done := make(chan error, 1)
	go func() {
		hasReturned := false
		defer func() {
			if value := recover(); value != nil {
				done <- &panicError{fmt.Sprint("panic: ", value), stack()}
			} else if !hasReturned {
				done <- &panicError{"the handler called runtime.Goexit", stack()}
			}
		}()
		err := work()
		_ = errors.Is(err, ErrTimeout) // A nil pointer in an error can panic when unwrapped. Let that happen here.
		hasReturned = true
		done <- err
	}()
	return done
}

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
