package sendoff

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"
)

// Delivery is a message as its handler sees it. Source and ID stay the same when it is delivered again.
type Delivery struct {
	ID, Source, Topic, Key string
	Headers                map[string]string
	Body                   []byte

	// Only a worker sets these.
	Subscriber  string
	Attempt     int  // One more than the attempts that have failed.
	LastAttempt bool `json:"last_attempt"` // Whether a failure quarantines the message.

	sentAt          time.Time
	result          []byte
	isResultDropped bool
}

// GiveUp tells why a message was quarantined.
type GiveUp struct {
	Reason   string // Usually one of the GiveUp constants.
	Error    string // The last error, as operators see it.
	Attempts int    // How many failed.
}

// Batch returns the id of the message's batch, if it is in one.
func (d *Delivery) Batch() string { return d.Headers[batchHeader] }

// SentAt returns when the message was sent or taken from a broker, by the database's clock.
// It is zero outside a worker.
func (d *Delivery) SentAt() time.Time { return d.sentAt }

// Decode reads a JSON body into target, or gives a *[]byte the bytes that were sent. Its error rejects the message.
// An empty body also fits an interface and a struct without fields. A tombstone sets a pointer, map or slice to nil.
func (d *Delivery) Decode(target any) error {
	if raw, ok := target.(*[]byte); ok {
		// A handler may have forwarded the header with another body.
		isEncoded := d.Headers[jsonTypeHeader] == "bytes" && !bytes.HasPrefix(d.Body, []byte("["))
		if !isEncoded || json.Unmarshal(d.Body, raw) != nil {
			*raw = d.Body
		}
		return nil
	}
	if d.IsTombstone() && isNullable(target) {
		reflect.ValueOf(target).Elem().SetZero()
		return nil
	}
	err := json.Unmarshal(d.Body, target)
	if err == nil || len(d.Body) == 0 && needsNoBody(target) {
		return nil
	}
	// The decoder's own text can quote the body.
	text := fmt.Sprintf("the body does not decode into %T", target)
	if d.IsTombstone() {
		text += "; a tombstone needs a pointer"
	}
	if mismatch := new(json.UnmarshalTypeError); errors.As(err, &mismatch) && mismatch.Field != "" {
		text += ", at " + mismatch.Field
	}
	return Reject(&decodeError{text})
}

// isNullable excludes a struct, whose zero value a handler would take for data.
func isNullable(target any) bool {
	value := reflect.Indirect(reflect.ValueOf(target))
	nullable := []reflect.Kind{reflect.Pointer, reflect.Map, reflect.Slice, reflect.Interface}
	return value.CanSet() && slices.Contains(nullable, value.Kind())
}

func needsNoBody(target any) bool {
	value := reflect.Indirect(reflect.ValueOf(target))
	return value.Kind() == reflect.Interface || value.Kind() == reflect.Struct && value.NumField() == 0
}

// SetResult gives the message a small JSON result, which commits with a worker's handler. Call it before Worker.Complete.
// Client.MessageDetails has the result for as long as the outcome is kept, and so does a batch's member.
//
// A value that is not JSON, or is larger than about 8 KiB, is logged and dropped. The message then has no result.
// The error is always nil, so a handler that has done its work can return it.
func (d *Delivery) SetResult(value any) error {
	success, err := succeeded(value)
	d.result, d.isResultDropped = success.Result, err != nil
	if d.isResultDropped {
		d.result = nil
	}
	return nil
}
