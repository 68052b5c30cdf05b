package sendoff

import (
	"errors"
	"fmt"
	"strings"
)

// firstVersions has the release that added each protocol.
var firstVersions = map[int]string{3: "0.1.5", 4: "0.1.6", 5: "0.1.7"}

const usualProtocol = 2

// newestOption names the subscriber's option that needs the newest protocol, if it needs more than the usual one.
func (r registration) newestOption() (name string, protocol int) {
	switch {
	case r.DiscardAfter != nil:
		return "DiscardAfter", 5
	case r.Limit != nil:
		return "Limit", 5
	case r.GroupBy != nil:
		return "GroupBy", 5
	case r.GroupLimit != nil:
		return "GroupLimit", 5
	case r.Broker != "":
		return "Broker", 4
	case r.PeriodMax != nil:
		return "PeriodMax", 4
	case r.Schedule != nil:
		return "Schedule", 3
	case r.Latest:
		return "Latest", 3
	case r.Wait != 0:
		return "Wait", 3
	case r.ContinueAfterGiveUp:
		return "ContinueAfterGiveUp", 3
	}
	return "", usualProtocol
}

// protocolFor returns the oldest protocol that has the subscribers' options. An older relay would ignore them.
func protocolFor(subscribers []registration) int {
	needed := usualProtocol
	for _, r := range subscribers {
		_, protocol := r.newestOption()
		needed = max(needed, protocol)
	}
	return needed
}

// relayError replaces a refusal of the protocol with the option that caused it.
func relayError(text string, subscribers []registration) error {
	for _, r := range subscribers {
		option, protocol := r.newestOption()
		if option != "" && strings.Contains(text, fmt.Sprintf("it needs protocol %d,", protocol)) {
			return fmt.Errorf("subscriber %q uses %s, which needs sendoff %s or later", r.Name, option, firstVersions[protocol])
		}
	}
	return errors.New(text)
}
