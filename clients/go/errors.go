package sendoff

import (
	"errors"
	"fmt"
	"time"

	"sendoff/internal/driver"
)

// Test for these with errors.Is.
var (
	// ErrInvalid and ErrTooLarge mean that an argument breaks a rule or a limit. Nothing was written.
	ErrInvalid  = errors.New("sendoff: invalid argument")
	ErrTooLarge = errors.New("sendoff: too large")
	// ErrDuplicate means that a message's source and id were sent before. Roll back, or use SendOnce.
	ErrDuplicate = errors.New("sendoff: duplicate message")
	// ErrRejected is in the errors that Reject returns.
	ErrRejected = errors.New("rejected")
	// ErrTimeout is the cause of a handler's context at its timeout.
	ErrTimeout = errors.New("timed out")
	// ErrAborted is the cause of a handler's context after its message or its batch was aborted.
	ErrAborted = errors.New("the message or its batch was cancelled")
	// ErrTxEnded means that a handler ended its transaction, or ignored an error that did.
	ErrTxEnded = driver.ErrTxEnded
	// ErrClaimLost means that a handler could not commit, because its worker no longer has the delivery.
	ErrClaimLost = errors.New("the delivery was taken over or discarded")
	// ErrSignature means that a request is not signed with any of the secrets, or is too old.
	ErrSignature = errors.New("sendoff: bad signature")
	// ErrCorrupt means that a signed request is not a delivery.
	ErrCorrupt = errors.New("sendoff: corrupt delivery")
)

// Reject returns a handler's error that quarantines the message instead of retrying it.
func Reject(cause error) error {
	if cause == nil {
		return ErrRejected
	}
	return fmt.Errorf("%w: %w", ErrRejected, cause)
}

// decodeError means that a body does not fit a type. The application's next version may be able to decode it.
type decodeError struct{ text string }

func (e *decodeError) Error() string { return e.text }

// RetryAfterError has a worker call the handler again later, at most in a day, without using an attempt.
type RetryAfterError struct {
	Delay time.Duration
	Pause bool // No worker starts another of the subscriber's messages meanwhile.
}

func (e *RetryAfterError) Error() string {
	return fmt.Sprintf("the handler asked for a retry after %v", e.Delay)
}

// RetryAfter returns a RetryAfterError.
func RetryAfter(delay time.Duration) error { return &RetryAfterError{Delay: delay} }

// Pause returns a RetryAfterError that also pauses the subscriber.
func Pause(delay time.Duration) error { return &RetryAfterError{Delay: delay, Pause: true} }

// RefusedError means that a barrier refused a call, which changed nothing.
type RefusedError struct {
	Code   string   `json:"refused"` // Such as "unknown_member" or "not_found".
	Detail string   `json:"detail"`
	Near   []string `json:"near"` // The members that resemble an unknown one.
}

func (e *RefusedError) Error() string { return "sendoff: " + e.Code + ": " + e.Detail }

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, args...))
}

func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}
