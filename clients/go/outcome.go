package sendoff

import (
	"bytes"
	"cmp"
	"encoding/json"
	"sort"
	"strings"
)

const (
	outcomeBytesMax = 8192
	jsonDepthMax    = 64
)

// outcome is how a barrier's member ended.
type outcome struct {
	OK     bool            `json:"ok"`
	Error  string          `json:"error,omitempty"`
	Result json.RawMessage `json:"result,omitempty"`
}

func (o outcome) size() int {
	text, _ := encode("the outcome", o)
	return len(text)
}

func succeeded(result any) (outcome, error) {
	text, err := encodeStored("the result", result)
	success := outcome{OK: true, Result: text}
	return success, cmp.Or(err, checkSize("the outcome", success.size(), outcomeBytesMax))
}

// failed makes the outcome fit, because a failure has to resolve its member.
func failed(reason string, result any) outcome {
	const ellipsis = "..."
	reason = strings.ReplaceAll(strings.ToValidUTF8(reason, "\uFFFD"), "\x00", "\uFFFD")
	text, err := encodeStored("the result", result)
	if err != nil || (outcome{Error: ellipsis, Result: text}).size() > outcomeBytesMax {
		reason, text = strings.TrimPrefix(reason+" (result omitted)", " "), nil
	}
	if whole := (outcome{Error: reason, Result: text}); whole.size() <= outcomeBytesMax {
		return whole
	}
	cut := func(length int) outcome {
		return outcome{Error: strings.ToValidUTF8(reason[:length], "") + ellipsis, Result: text}
	}
	return cut(sort.Search(min(len(reason), outcomeBytesMax), func(n int) bool { return cut(n).size() > outcomeBytesMax }) - 1)
}

// encodeStored encodes a barrier's state or a result, unless it is nil. It refuses what a database or the relay would.
func encodeStored(what string, value any) (json.RawMessage, error) {
	if value == nil {
		return nil, nil
	}
	text, err := encode(what, value)
	decoder, depth := json.NewDecoder(bytes.NewReader(text)), 0
	for token, end := decoder.Token(); end == nil; token, end = decoder.Token() {
		switch token {
		case json.Delim('['), json.Delim('{'):
			depth++
		case json.Delim(']'), json.Delim('}'):
			depth--
		}
		if s, _ := token.(string); depth > jsonDepthMax || strings.Contains(s, "\x00") {
			return nil, invalid("%s has a NUL, or is nested more than %d levels deep", what, jsonDepthMax)
		}
	}
	return text, err
}
