package sendoff

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// newFeature names an option that needs protocol 3, if the subscriber uses one.
func (r registration) newFeature() string {
	switch {
	case r.Schedule != nil:
		return "Schedule"
	case r.Latest:
		return "Latest"
	case r.Wait != 0:
		return "Wait"
	case r.ContinueAfterGiveUp:
		return "ContinueAfterGiveUp"
	}
	return ""
}

// protocolFor returns the oldest protocol that has the subscribers' options. An older relay would ignore them.
func protocolFor(subscribers []registration) int {
	if slices.ContainsFunc(subscribers, func(r registration) bool { return r.newFeature() != "" }) {
		return 3
	}
	return 2
}

// relayError replaces a refusal of the protocol with the option that caused it.
func relayError(text string, subscribers []registration) error {
	for _, r := range subscribers {
		if feature := r.newFeature(); feature != "" && strings.Contains(text, "it needs protocol 3,") {
			return fmt.Errorf("subscriber %q uses %s, which needs sendoff 0.1.5 or later", r.Name, feature)
		}
	}
	return errors.New(text)
}
