package sendoff

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"sendoff/internal/driver"
)

const (
	pageSizeDefault = 50
	pageSizeMax     = 1000
)

var (
	listedStates = []string{MessageQuarantined, MessageRetrying, MessageRunning, MessageWaiting, MessageDelayed,
		MessageDiscarded, MessageSkipped, MessageSuperseded, MessageHandled}
	cursorPattern = regexp.MustCompile(`^(0|[1-9][0-9]{0,17})(-(0|[1-9][0-9]{0,17})){2}$`)
)

// MessageFilter selects the messages to list or count. Its zero value selects all, from every source.
type MessageFilter struct {
	// Subscriber also selects the messages of its topics that are still in the outbox.
	Subscriber string
	// Topic is an exact name, not a pattern.
	Topic string
	Key   string

	// The other fields apply only to a list.

	// State is one of the Message constants, other than MessageUnknown.
	State string
	// After is the Next of the previous page.
	After string
	// Limit is the size of a page, at most 1,000. The default is 50.
	Limit int
	// WithBodies also reads headers and bodies. On PostgreSQL, that needs the privilege to select them.
	WithBodies bool
}

// MessagePage has an entry for each subscriber of a message.
type MessagePage struct {
	Messages []DeliveryDetails `json:"messages"`
	// Next is empty on the last page. An earlier page can be short, or even empty.
	Next string `json:"next,omitempty"`
}

// MessageCounts counts a message once for each subscriber.
type MessageCounts struct {
	// Counts has every state but MessageUnknown.
	Counts map[string]int `json:"counts"`
	// Capped has the states whose count is only a lower bound.
	Capped []string `json:"capped"`
}

// ListMessages returns one page, at a bounded cost. It needs no worker, and its transaction may be read-only.
func (c *Client[Tx]) ListMessages(ctx context.Context, tx Tx, filter MessageFilter) (MessagePage, error) {
	if err := filter.check(); err != nil {
		return MessagePage{}, err
	}

	query, args := c.listQuery(filter.parameters())
	rows, err := c.driver.Executor(tx).Query(ctx, query, args...)
	if err != nil {
		return MessagePage{}, err
	}

	page := MessagePage{Messages: []DeliveryDetails{}}
	for _, row := range rows {
		// A row without an id only carries the cursor.
		if row[0] != "" {
			page.Messages = append(page.Messages, toDetails(row))
		}
		page.Next = row[len(row)-1]
	}
	return page, nil
}

// CountMessages counts the messages of the filter's Subscriber, Topic and Key in each state, at a bounded cost.
func (c *Client[Tx]) CountMessages(ctx context.Context, tx Tx, filter MessageFilter) (MessageCounts, error) {
	if err := filter.check(); err != nil {
		return MessageCounts{}, err
	}

	query, args := c.countQuery(filter.parameters())
	rows, err := c.driver.Executor(tx).Query(ctx, query, args...)
	if err != nil {
		return MessageCounts{}, err
	}

	all := MessageCounts{Counts: map[string]int{}, Capped: []string{}}
	for _, row := range rows {
		state := row[0]
		if all.Counts[state], err = strconv.Atoi(row[1]); err != nil {
			return MessageCounts{}, fmt.Errorf("sendoff: reading a count of messages: %w", err)
		}
		if row[2] == "1" {
			all.Capped = append(all.Capped, state)
		}
	}
	return all, nil
}

func (f MessageFilter) check() error {
	for _, name := range []string{f.Subscriber, f.Topic, f.Key} {
		if checkText("a filter", name, keyBytesMax) != nil {
			return invalid("Subscriber, Topic and Key must each be UTF-8 of at most %d bytes, without a NUL", keyBytesMax)
		}
	}

	switch {
	case f.State != "" && !slices.Contains(listedStates, f.State):
		return invalid("State must be one of %v", listedStates)
	case f.Limit < 0 || f.Limit > pageSizeMax:
		return invalid("Limit must be between 1 and %d", pageSizeMax)
	case f.After != "" && !cursorPattern.MatchString(f.After):
		return invalid("After must be the Next of an earlier page")
	}
	return nil
}

func (f MessageFilter) parameters() parameters {
	return parameters{
		"subscriber": nullIfEmpty(f.Subscriber), "state": nullIfEmpty(f.State), "topic": nullIfEmpty(f.Topic), "key": nullIfEmpty(f.Key),
		"after": nullIfEmpty(f.After), "max_rows": strconv.Itoa(cmp.Or(f.Limit, pageSizeDefault)), "with_bodies": asDigit(f.WithBodies),
	}
}

func (s *store) listQuery(values parameters) (query string, args []any) {
	if s.dialect != driver.Postgres {
		return s.sharedQuery("list-messages", values)
	}

	query = "SELECT " + detailsColumns + ", next FROM " + s.prefix +
		"outbox_list_messages($1::text, $2::text, $3::text, $4::text, $5::text, $6::text::integer, $7::text::boolean)"
	return query, []any{values["subscriber"], values["state"], values["topic"], values["key"],
		values["after"], values["max_rows"], values["with_bodies"]}
}

func (s *store) countQuery(values parameters) (query string, args []any) {
	if s.dialect != driver.Postgres {
		return s.sharedQuery("count-messages", values)
	}

	query = "SELECT state, messages::text, is_capped::text FROM " + s.prefix + "outbox_count_messages($1::text, $2::text, $3::text)"
	return query, []any{values["subscriber"], values["topic"], values["key"]}
}
