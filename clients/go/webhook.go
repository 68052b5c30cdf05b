package sendoff

import (
	"context"
	"errors"
	"io"
	"net/http"
)

// Webhook returns an endpoint that verifies each request and applies its message once, as Handle does.
//
// The status is 204 for an applied or duplicate message, 401 for a bad signature, 400 for a request that is not a
// delivery, 413 for a body over 16 MiB, 422 if apply rejects the message, and otherwise 500, which the relay retries.
func (c *Client[Tx]) Webhook(consumer string, verifier *Verifier, apply func(context.Context, Tx, *Delivery) error) http.Handler {
	receive := func(request *http.Request) int {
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
		c.logger.ErrorContext(request.Context(), "sendoff: a handler failed", "consumer", consumer, "id", d.ID, "error", err)
		if errors.Is(err, ErrRejected) {
			return http.StatusUnprocessableEntity
		}
		return http.StatusInternalServerError
	}
	return http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) { response.WriteHeader(receive(request)) })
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
