package sendoff

import (
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"strconv"
)

// Webhook returns an endpoint that verifies each request and applies its message once, as Handle does.
//
// The status is 204 for an applied or duplicate message, 401 for a bad signature, 400 for a request that is not a
// delivery, 413 for a body over 16 MiB, 422 if apply rejects the message, and otherwise 500, which the relay retries.
// RetryAfter gives 425, and Pause gives 429.
func (c *Client[Tx]) Webhook(consumer string, verifier *Verifier, apply func(context.Context, Tx, *Delivery) error) http.Handler {
	receive := func(request *http.Request, header http.Header) int {
		body, err := io.ReadAll(io.LimitReader(request.Body, bodyBytesMax+1))
		if err != nil {
			return http.StatusRequestTimeout
		} else if len(body) > bodyBytesMax {
			return http.StatusRequestEntityTooLarge
		}
		d, err := verifier.Verify(request.Header, body)
		if errors.Is(err, ErrSignature) {
			return http.StatusUnauthorized
		} else if err != nil {
			return http.StatusBadRequest
		}
		err = c.handle(request.Context(), consumer, d.Source, d.ID, d.Topic, func(ctx context.Context, tx Tx) (err error) {
			defer recoverRejection(&err)
			return apply(ctx, tx, d)
		})
		if err == nil {
			return http.StatusNoContent
		}
		if later := new(RetryAfterError); errors.As(err, &later) && !errors.Is(err, ErrRejected) {
			return later.respond(header)
		}
		c.logger.ErrorContext(request.Context(), "sendoff: a handler failed", "consumer", consumer, "id", d.ID, "error", err)
		if errors.Is(err, ErrRejected) {
			return http.StatusUnprocessableEntity
		}
		return http.StatusInternalServerError
	}
	return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		response.WriteHeader(receive(request, response.Header()))
	})
}

// respond returns the status. The relay delays only this message's key at a 425, and every message at a 429.
func (e *RetryAfterError) respond(header http.Header) int {
	seconds := math.Ceil(max(e.Delay, 0).Seconds())
	header.Set("Retry-After", strconv.FormatInt(int64(seconds), 10))

	if e.Pause {
		return http.StatusTooManyRequests
	}
	return http.StatusTooEarly
}

// recoverRejection leaves every other panic to the application's server.
func recoverRejection(err *error) {
	value := recover()
	if cause, _ := value.(error); errors.Is(searchable(cause), ErrRejected) {
		*err = cause
	} else if value != nil {
		panic(value)
	}
}
