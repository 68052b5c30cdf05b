package sendoff

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"sendoff/internal/driver"
)

// MessageStatus is what has become of a message. Its first three fields describe the message as a whole.
type MessageStatus struct {
	State       string           `json:"state"` // One of the Message constants. A later schema may add others.
	Attempts    int              `json:"attempts"`
	Error       string           `json:"error,omitempty"`
	Subscribers []DeliveryStatus `json:"subscribers"`
}

// DeliveryStatus is what has become of a message for one subscriber.
type DeliveryStatus struct {
	Subscriber string `json:"subscriber"`
	State      string `json:"state"`
	Attempts   int    `json:"attempts"`
	Error      string `json:"error,omitempty"`
}

// MessageStatus needs no worker, and its transaction may be read-only. An empty source means the client's.
// The state is MessageUnknown if there is no such message, or if its records have expired.
func (c *Client[Tx]) MessageStatus(ctx context.Context, tx Tx, source, id string) (MessageStatus, error) {
	source = cmp.Or(source, c.config.Source)
	if err := checkName("the source", source); err != nil {
		return MessageStatus{}, err
	}

	// The id may come from a URL, and the database would refuse some.
	status := MessageStatus{State: MessageUnknown, Subscribers: []DeliveryStatus{}}
	if checkText("the id", id, nameBytesMax) != nil {
		return status, nil
	}

	query, args := c.messageStatusQuery(source, id)
	rows, err := c.driver.Executor(tx).Query(ctx, query, args...)
	if err != nil {
		return MessageStatus{}, err
	}

	for i, row := range rows {
		attempts, err := strconv.Atoi(row[2])
		if err != nil {
			return MessageStatus{}, fmt.Errorf("sendoff: reading a message's attempts: %w", err)
		}

		delivery := DeliveryStatus{Subscriber: row[0], State: row[1], Attempts: attempts, Error: row[3]}
		if i == 0 {
			status.State, status.Attempts, status.Error = delivery.State, delivery.Attempts, delivery.Error
		}
		if delivery.Subscriber != "" {
			status.Subscribers = append(status.Subscribers, delivery)
		}
	}
	return status, nil
}

func (s *store) messageStatusQuery(source, id string) (query string, args []any) {
	args = []any{id, source}
	if s.dialect == driver.Postgres {
		return "SELECT subscriber, state, attempts::text, error FROM " + s.prefix + "outbox_message_status($1::text, $2::text)", args
	}

	query = s.queryText("message-status")
	return query, slices.Repeat(args, strings.Count(query, "?")/len(args))
}
