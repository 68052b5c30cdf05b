package sendoff

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"sendoff/internal/driver"
)

// Executor.Query needs text or bytea from PostgreSQL.
const detailsColumns = `id, source, topic, key, subscriber, state, attempts::text, error, sent_at::text, due_at::text,
	retry_at::text, started_at::text, ended_at::text, cancelled_at::text, result, headers, body`

// DeliveryDetails is a message's state for one subscriber, with its times and result.
// Times are in UTC, and zero where they do not apply.
type DeliveryDetails struct {
	ID         string `json:"id"`
	Source     string `json:"source"`
	Topic      string `json:"topic"`
	Key        string `json:"key,omitempty"`
	Subscriber string `json:"subscriber,omitempty"` // Empty while the message is in the outbox.
	State      string `json:"state"`                // One of the Message constants. A later schema may add others.
	Attempts   int    `json:"attempts"`
	Error      string `json:"error,omitempty"`

	SentAt      time.Time `json:"sent_at"`
	DueAt       time.Time `json:"due_at,omitzero"`       // Of a message that was delayed.
	RetryAt     time.Time `json:"retry_at,omitzero"`     // The earliest time of the next attempt.
	StartedAt   time.Time `json:"started_at,omitzero"`   // Of the latest attempt.
	EndedAt     time.Time `json:"ended_at,omitzero"`     // When it ended or was quarantined.
	CancelledAt time.Time `json:"cancelled_at,omitzero"` // When it was aborted. State says whether that came in time.

	// Result is what a successful handler gave to SetResult, or else null.
	Result json.RawMessage `json:"result"`

	// These are nil unless bodies were asked for and the message has not ended.
	Headers map[string]string `json:"-"`
	Body    []byte            `json:"-"`
}

// String leaves out the content and the result, which must not be logged.
func (d DeliveryDetails) String() string {
	return fmt.Sprintf("message %s/%s to %s is %s", d.Source, d.ID, cmp.Or(d.Subscriber, d.Topic), d.State)
}

// GoString is String for the verb %#v.
func (d DeliveryDetails) GoString() string { return d.String() }

// MessageDetails is what is known of one message. The embedded fields describe the message as a whole.
type MessageDetails struct {
	DeliveryDetails
	// Subscribers is empty until a relay has made the deliveries.
	Subscribers []DeliveryDetails `json:"subscribers"`
}

// MessageDetails is MessageStatus with the message's times and results. It returns nil if the message is unknown.
func (c *Client[Tx]) MessageDetails(ctx context.Context, tx Tx, source, id string) (*MessageDetails, error) {
	return c.messageDetails(ctx, tx, source, id, false)
}

// MessageDetailsWithBodies also reads the headers and body of a message that has not ended.
// On PostgreSQL, that needs the privilege to select them.
func (c *Client[Tx]) MessageDetailsWithBodies(ctx context.Context, tx Tx, source, id string) (*MessageDetails, error) {
	return c.messageDetails(ctx, tx, source, id, true)
}

func (c *Client[Tx]) messageDetails(ctx context.Context, tx Tx, source, id string, withBodies bool) (*MessageDetails, error) {
	source = cmp.Or(source, c.config.Source)
	if err := checkName("the source", source); err != nil {
		return nil, err
	}

	// The id may come from a URL, and the database would refuse some.
	if checkText("the id", id, nameBytesMax) != nil {
		return nil, nil
	}

	query, args := c.detailsQuery(source, id, withBodies)
	rows, err := c.driver.Executor(tx).Query(ctx, query, args...)
	if err != nil || len(rows) == 0 {
		return nil, err
	}

	details := &MessageDetails{DeliveryDetails: toDetails(rows[0]), Subscribers: []DeliveryDetails{}}
	for _, row := range rows {
		if delivery := toDetails(row); delivery.Subscriber != "" {
			details.Subscribers = append(details.Subscribers, delivery)
		}
	}
	return details, nil
}

func (s *store) detailsQuery(source, id string, withBodies bool) (query string, args []any) {
	if s.dialect != driver.Postgres {
		return s.sharedQuery("message-details", parameters{"id": id, "source": source, "with_bodies": asDigit(withBodies)})
	}

	query = "SELECT " + detailsColumns + " FROM " + s.prefix + "outbox_message_details($1::text, $2::text, $3::boolean)"
	return query, []any{id, source, withBodies}
}

// toDetails never fails, so that one damaged row cannot hide the rest of a page.
func toDetails(row []string) DeliveryDetails {
	details := DeliveryDetails{
		ID: row[0], Source: row[1], Topic: row[2], Key: row[3], Subscriber: row[4], State: row[5], Error: row[7],
		SentAt: toTime(row[8]), DueAt: toTime(row[9]), RetryAt: toTime(row[10]),
		StartedAt: toTime(row[11]), EndedAt: toTime(row[12]), CancelledAt: toTime(row[13]),
		Result: json.RawMessage("null"),
	}
	details.Attempts, _ = strconv.Atoi(row[6])

	if result := []byte(row[14]); json.Valid(result) {
		details.Result = result
	}
	if row[15] != "" || row[16] != "" {
		details.Headers = toHeaders(row[15])
		details.Body = []byte(row[16])
	}
	return details
}

func toTime(text string) time.Time {
	microseconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMicro(microseconds).UTC()
}

// toHeaders also reads those of a row that was inserted in SQL, which can have numbers, booleans and nulls.
func toHeaders(text string) map[string]string {
	var stored map[string]json.RawMessage
	_ = json.Unmarshal([]byte(text), &stored) // Unreadable headers are left out.

	headers := make(map[string]string, len(stored))
	for name, raw := range stored {
		var value *string
		if json.Unmarshal(raw, &value) != nil {
			headers[name] = string(raw)
		} else if value != nil {
			headers[name] = *value
		}
	}
	return headers
}
