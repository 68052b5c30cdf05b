package sendoff

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	nameBytesMax = 255
	keyBytesMax  = 1024
)

func checkSize(what string, size, limit int) error {
	if size > limit {
		return fmt.Errorf("%w: %s has %d bytes, the limit is %d", ErrTooLarge, what, size, limit)
	}
	return nil
}

func checkText(what, text string, limit int) error {
	if !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return invalid("%s is not UTF-8, or has a NUL", what)
	}
	return checkSize(what, len(text), limit)
}

func checkID(what, id string) error {
	if id == "" {
		return invalid("%s is empty", what)
	}
	return checkText(what, id, keyBytesMax)
}

func checkName(what, name string) error {
	if name == "" || strings.ContainsFunc(name, unicode.IsControl) {
		return invalid("%s is empty, or has a control character", what)
	}
	return checkText(what, name, nameBytesMax)
}

func checkTopic(topic string) error {
	if strings.HasPrefix(topic, "$sendoff.") {
		return invalid("topics that begin with $sendoff. are reserved")
	}
	return checkName("the topic", topic)
}

// encode does not escape HTML, which would count against the limits.
func encode(what string, value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(value) != nil {
		return nil, invalid("%s, of type %T, cannot be encoded as JSON", what, value) // The cause may quote the value.
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}
