package sendoff

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	membersMax      = 1_000_000
	stateBytesMax   = 256 << 10
	answerTopicsMax = 100
	deadlineMax     = 601_200 * time.Second
)

// Plan says when a barrier ends, and what happens then. By default it waits for all members and sends nothing.
type Plan struct {
	// ContinueWith is the topic of the continuation.
	ContinueWith string
	// State is a JSON value for the continuation's handler to read with Status.
	State any
	// Deadline counts from the creation, in whole seconds. It only marks the barrier, unless ContinueAtDeadline is set.
	Deadline           time.Duration
	ContinueAtDeadline bool
	// AtLeast completes the barrier after this many members, or with CountSuccessful after this many successes.
	AtLeast          int
	CountSuccessful  bool
	FirstFailureEnds bool
	// Unsealed lets the barrier grow, and keeps it from completing until Seal.
	Unsealed bool
	// Strict refuses a barrier that exists with other members or options, as MySQL and SQLite always do.
	Strict bool
	// Parent is the barrier of which this one becomes a member, named by its id.
	Parent string

	// Pointers keep plans comparable.
	answeredBy *[]string
	headers    *map[string]string
}

// AnsweredBy returns a plan that names the topics whose handlers acknowledge the members.
// The deadline then waits only for earlier messages of those topics.
func (p Plan) AnsweredBy(topics ...string) Plan {
	p.answeredBy = &topics
	return p
}

// WithHeaders returns a plan whose continuation carries these headers. A batch's members do not get them.
// Sendoff's own headers of a continuation are ignored, and other names that begin with sendoff- are reserved.
func (p Plan) WithHeaders(headers map[string]string) Plan {
	headers = maps.Clone(headers)
	p.headers = &headers
	return p
}

// fields is the body of a barrier command.
type fields map[string]any

// fields checks all that it can, because on MySQL and SQLite the caller sees no later refusal.
func (p Plan) fields(id string, members []string) (fields, error) {
	state, err := encodeStored("the state", p.State)
	err = cmp.Or(err, checkSize("the state", len(state), stateBytesMax), checkMembers(members))
	f := fields{"members": append([]string{}, members...), "sealed": !p.Unsealed, "first_failure_ends": p.FirstFailureEnds}
	if state != nil {
		f["state"] = state
	}
	if p.ContinueWith != "" {
		f["continue_with"], err = p.ContinueWith, cmp.Or(err, checkTopic(p.ContinueWith))
	}
	if p.Deadline > 0 {
		f["deadline_s"] = int64((p.Deadline + time.Second - 1) / time.Second)
	}
	if p.ContinueAtDeadline {
		f["on_deadline"] = "continue"
	}
	if p.answeredBy != nil && len(*p.answeredBy) > 0 {
		f["answered_by"], err = *p.answeredBy, cmp.Or(err, checkPatterns(*p.answeredBy))
	}
	if p.headers != nil && len(*p.headers) > 0 {
		f["headers"] = *p.headers
		err = cmp.Or(err, checkContinuationHeaders(*p.headers))
	}
	if p.AtLeast > 0 {
		f["at_least"] = p.AtLeast
	}
	if p.CountSuccessful {
		f["counting"] = "successful"
	}
	switch {
	case p.Deadline < 0 || p.Deadline > deadlineMax || p.Deadline == 0 && p.ContinueAtDeadline:
		return nil, invalid("the deadline must be above 0 and at most %v", deadlineMax)
	case p.AtLeast < 0 || !p.Unsealed && len(members) > 0 && p.AtLeast > len(members):
		return nil, invalid("AtLeast is negative, or exceeds the number of members")
	case p.Parent != "" && (p.Parent == id || checkName("the parent", p.Parent) != nil):
		return nil, invalid("the parent must be the id of another barrier")
	}
	return f, err
}

func checkContinuationHeaders(headers map[string]string) error {
	if err := checkHeaders(headers); err != nil {
		return err
	}

	// These are accepted, so that a continuation's handler can pass its headers on to the next barrier.
	own := []string{"sendoff-barrier", "sendoff-barrier-epoch", "sendoff-barrier-reason"}
	for name := range headers {
		if lower := strings.ToLower(name); strings.HasPrefix(lower, "sendoff-") && !slices.Contains(own, lower) {
			return invalid("the header %q is reserved", name)
		}
	}
	return nil
}

func checkPatterns(topics []string) (err error) {
	if len(topics) > answerTopicsMax {
		return invalid("AnsweredBy has more than %d topics", answerTopicsMax)
	}
	for _, topic := range topics {
		if strings.Contains("."+topic, ".>.") {
			return invalid("> must come last in %q", topic)
		}
		if slices.ContainsFunc(strings.Split(topic, "."), isFalseWildcard) {
			return invalid("%q has a token that is not a wildcard; write * for one token, or > for the rest", topic)
		}
		err = cmp.Or(err, checkTopic(topic))
	}
	return err
}

func isFalseWildcard(token string) bool {
	if token == "*" || token == ">" {
		return false
	}
	return token == "+" || strings.ContainsAny(token, "*>") || strings.HasSuffix(token, "#") || strings.HasSuffix(token, "%")
}

func checkMembers(members []string) error {
	if len(members) > membersMax {
		return fmt.Errorf("%w: the limit is %d members", ErrTooLarge, membersMax)
	}
	seen := make(map[string]bool, len(members))
	for _, member := range members {
		if err := checkID("a member", member); err != nil {
			return err
		}
		if seen[member] {
			return &RefusedError{Code: "duplicate_name", Detail: fmt.Sprintf("the member %q is listed twice", member)}
		}
		seen[member] = true
	}
	return nil
}
