package sendoff

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

const (
	secretsMax = 8
	tolerance  = 5 * time.Minute
)

var escapedInWebhookID = regexp.MustCompile(`[^\w~/:-]+`)

// Verifier checks the Standard Webhooks signatures of the relay's requests.
type Verifier struct{ keys [][]byte }

// NewVerifier takes secrets separated by white space or commas. Empty means those in SENDOFF_WEBHOOK_SECRETS.
func NewVerifier(secrets string) (*Verifier, error) {
	texts := strings.Fields(strings.ReplaceAll(cmp.Or(secrets, os.Getenv("SENDOFF_WEBHOOK_SECRETS")), ",", " "))
	if len(texts) == 0 || len(texts) > secretsMax {
		return nil, invalid("give 1 to %d webhook secrets, or set SENDOFF_WEBHOOK_SECRETS", secretsMax)
	}
	var v Verifier
	for i, text := range texts {
		encoded, hasPrefix := strings.CutPrefix(text, "whsec_")
		key, err := base64.StdEncoding.Strict().DecodeString(encoded)
		if !hasPrefix || err != nil || len(key) < 24 || len(key) > 64 {
			return nil, invalid("secret %d is not whsec_ followed by 24 to 64 bytes in padded Base64", i+1)
		}
		v.keys = append(v.keys, key)
	}
	return &v, nil
}

// Verify checks a request's signature and age, and returns its message. The body must be as it was received.
func (v *Verifier) Verify(header http.Header, body []byte) (*Delivery, error) {
	timestamp := header.Get("webhook-timestamp")
	signs := func(key []byte) bool {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(header.Get("webhook-id") + "." + timestamp + "."))
		mac.Write(body)
		expected := []byte("v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil)))
		return slices.ContainsFunc(strings.Fields(header.Get("webhook-signature")), func(s string) bool { return hmac.Equal([]byte(s), expected) })
	}
	if !slices.ContainsFunc(v.keys, signs) {
		return nil, fmt.Errorf("%w: the request is not signed with any of the secrets", ErrSignature)
	}
	if seconds, err := strconv.ParseInt(timestamp, 10, 64); err != nil || time.Since(time.Unix(seconds, 0)).Abs() > tolerance {
		return nil, fmt.Errorf("%w: the request's timestamp is more than %v from this clock", ErrSignature, tolerance)
	}
	d, err := decodeRequest(header, body)
	if err != nil {
		return nil, fmt.Errorf("%w: %v", ErrCorrupt, err)
	}
	return d, nil
}

func decodeRequest(header http.Header, body []byte) (_ *Delivery, err error) {
	encoded := strings.Fields(header.Get("sendoff-encoded"))
	field := func(name string) string {
		value, bad := header.Get(name), error(nil)
		if slices.Contains(encoded, strings.ToLower(name)) {
			value, bad = url.PathUnescape(value)
		}
		if bad != nil || header.Values(name) == nil || !utf8.ValidString(value) {
			err = fmt.Errorf("the header %s is missing or malformed", name)
		}
		return value
	}
	d := &Delivery{ID: field("sendoff-id"), Source: field("sendoff-source"), Topic: field("sendoff-topic"), Headers: map[string]string{}, Body: body}
	if header.Values("sendoff-key") != nil {
		d.Key = field("sendoff-key")
	}
	for name := range strings.FieldsSeq(header.Get("sendoff-headers")) {
		d.Headers[name] = field(name)
	}
	for name := range header {
		if digits, ok := strings.CutPrefix(strings.ToLower(name), "sendoff-header-"); ok {
			decoded, bad := hex.DecodeString(digits)
			if bad != nil || len(decoded) == 0 || !utf8.Valid(decoded) {
				return nil, fmt.Errorf("the name of the header %s is malformed", name)
			}
			d.Headers[string(decoded)] = field(name)
		}
	}
	// This extends the signature to the two names by which the inbox deduplicates.
	if err == nil && header.Get("webhook-id") != webhookID(d.Source, d.ID) {
		err = fmt.Errorf("webhook-id does not match the source and id")
	}
	return d, cmp.Or(err, checkName("the id", d.ID), checkName("the source", d.Source), checkName("the topic", d.Topic))
}

func webhookID(source, id string) string {
	source = strings.NewReplacer("%", "%25", "/", "%2F").Replace(source)
	return escapedInWebhookID.ReplaceAllStringFunc(source+"/"+id, func(text string) string {
		return "%" + strings.ReplaceAll(fmt.Sprintf("% X", text), " ", "%")
	})
}
