package tests

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"sendoff"
)

// vectors is clients/vectors.json, but for the descriptions of errors, which the binary cuts for this client.
var vectors struct {
	Secret   string
	Now      int64
	Messages []struct {
		Name, Error string
		Message     struct {
			ID, Source, Topic, Key, Body string
			Headers                      map[string]string
		}
	}
	Outcomes []struct {
		Name, Error string
		Outcome     struct {
			OK     bool
			Error  string
			Result any
		}
		Stored struct {
			Bytes  int
			Ends   string
			Result bool
		}
	}
	Records []struct {
		Name    string
		Headers map[string]string
		Record  map[string]any
	}
	Tombstones []struct {
		Name, Body  string
		Headers     map[string]string
		IsTombstone bool `json:"is_tombstone"`
	}
	Times      []struct{ Time, Microseconds, Error string }
	Secrets    []struct{ Name, Text, Error string }
	Deliveries []struct {
		Name, Error string
		Headers     map[string]string
		BodyHex     string `json:"body_hex"`
		Message     sendoff.Delivery
	}
	Signatures []struct {
		Name, Secrets, ID, Timestamp, Signature string
		BodyHex                                 string `json:"body_hex"`
		Now                                     int64
		Valid                                   bool
	}
	ListFilters []struct {
		Filter map[string]json.RawMessage
		Valid  bool
	} `json:"list_filters"`
	Starts []struct {
		Name, Error       string
		PoolSize          int32 `json:"pool_size"`
		Concurrency       int
		AroundTransaction bool `json:"around_transaction"`
		Start             map[string]int
	}
}

var errorsByCode = map[string]error{"invalid": sendoff.ErrInvalid, "too_large": sendoff.ErrTooLarge, "corrupt": sendoff.ErrCorrupt}

func init() {
	var tree any
	must(0, json.Unmarshal(must(os.ReadFile("../../vectors.json")), &tree))
	must(0, json.Unmarshal(must(json.Marshal(expand(tree))), &vectors))
}

func expand(value any) any {
	switch value := value.(type) {
	case []any:
		for i := range value {
			value[i] = expand(value[i])
		}
	case map[string]any:
		if text, ok := value["repeat"].(string); ok {
			return strings.Repeat(text, int(value["times"].(float64)))
		}
		for name := range value {
			value[name] = expand(value[name])
		}
	}
	return value
}

func TestMessageVectors(t *testing.T) { on(t, allDrivers, messageVectors, messageVectors) }

func messageVectors[Tx any](a *app[Tx]) {
	for _, vector := range vectors.Messages {
		v := vector.Message
		if a.kind == "mysql" && len(v.Body) == 16<<20 {
			v.Body = v.Body[:4<<20] // The row must fit in max_allowed_packet.
		}
		message := sendoff.Message{ID: v.ID, Source: v.Source, Topic: v.Topic, Key: v.Key, Headers: v.Headers, Body: []byte(v.Body)}
		tx := must(a.begin())
		id, err := a.client.Send(a.ctx, tx, message)
		sent := must(a.client.Sent(a.ctx, tx))
		is(a.T, a.rollback(tx), nil)
		// In Go, an empty id or source asks for the default.
		if v.ID == "" || v.Source == "" {
			message.ID, message.Source, vector.Error = id, "shop", ""
		}
		if message.Headers == nil {
			message.Headers = map[string]string{}
		}
		if !errors.Is(err, errorsByCode[vector.Error]) {
			a.Fatalf("%s: %v", vector.Name, err)
		} else if err == nil {
			equal(a.T, sent, []sendoff.Message{message})
		}
	}
}

func TestTimeVectors(t *testing.T) { on(t, allDrivers, timeVectors, timeVectors) }

func timeVectors[Tx any](a *app[Tx]) {
	for _, v := range vectors.Times {
		dueAt, err := time.Parse(time.RFC3339, v.Time)
		if err != nil { // A time.Time always has a zone.
			equal(a.T, v.Error, "invalid")
			continue
		}
		a.do(func(tx Tx) error {
			_, err := a.client.Send(a.ctx, tx, sendoff.Message{Topic: "later", DueAt: dueAt})
			if is(a.T, err, errorsByCode[v.Error]); err == nil {
				equal(a.T, string(must(json.Marshal(must(a.client.Sent(a.ctx, tx))[0].DueAt.UnixMicro()))), v.Microseconds)
			}
			return a.client.ResetForTests(a.ctx, tx)
		})
	}
}

func TestOutcomeVectors(t *testing.T) { on(t, mainDrivers, outcomeVectors, outcomeVectors) }

func outcomeVectors[Tx any](a *app[Tx]) {
	barrier, members := a.client.Barrier("b"), numbered(len(vectors.Outcomes))
	a.do(func(tx Tx) error {
		is(a.T, barrier.Create(a.ctx, tx, members, sendoff.Plan{}), nil)
		for i, v := range vectors.Outcomes {
			if o := v.Outcome; !o.OK {
				is(a.T, barrier.Fail(a.ctx, tx, members[i], o.Error, o.Result), nil)
			} else if o.Error == "" { // A success has no error in Go.
				is(a.T, barrier.Ack(a.ctx, tx, members[i], o.Result), errorsByCode[v.Error])
			}
		}
		return nil
	})
	is(a.T, a.drain(a.recorder(sendoff.WorkerConfig{})), nil)
	a.do(func(tx Tx) error {
		for i, result := range must(barrier.Results(a.ctx, tx)) {
			v := vectors.Outcomes[i]
			equal(a.T, []any{v.Name, result.Status == "pending", len(result.Error), strings.HasSuffix(result.Error, v.Stored.Ends), string(result.Result) != "null"},
				[]any{v.Name, v.Error != "", v.Stored.Bytes, true, v.Stored.Result})
		}
		return nil
	})
}

func TestSecretVectors(t *testing.T) {
	for _, v := range vectors.Secrets {
		t.Run(v.Name, func(t *testing.T) { is(t, errorOf(sendoff.NewVerifier(v.Text)), errorsByCode[v.Error]) })
	}
}

func verifyAt(t *testing.T, now int64, secrets string, headers map[string]string, bodyHex string) (d *sendoff.Delivery, err error) {
	header := http.Header{}
	for name, value := range headers {
		header.Set(name, value)
	}
	synctest.Test(t, func(*testing.T) {
		time.Sleep(time.Until(time.Unix(now, 0)))
		d, err = must(sendoff.NewVerifier(secrets)).Verify(header, must(hex.DecodeString(bodyHex)))
	})
	return d, err
}

func TestDeliveryVectors(t *testing.T) {
	for _, v := range vectors.Deliveries {
		t.Run(v.Name, func(t *testing.T) {
			d, err := verifyAt(t, vectors.Now, vectors.Secret, v.Headers, v.BodyHex)
			if is(t, err, errorsByCode[v.Error]); err == nil {
				v.Message.Body = must(hex.DecodeString(v.BodyHex))
				equal(t, *d, v.Message)
			}
		})
	}
}

func TestSignatureVectors(t *testing.T) {
	for _, v := range vectors.Signatures {
		t.Run(v.Name, func(t *testing.T) {
			_, err := verifyAt(t, v.Now, v.Secrets, map[string]string{"webhook-id": v.ID, "webhook-timestamp": v.Timestamp,
				"webhook-signature": v.Signature, "sendoff-id": "1", "sendoff-source": "shop", "sendoff-topic": "t"}, v.BodyHex)
			is(t, err, map[bool]error{false: sendoff.ErrSignature}[v.Valid])
		})
	}
}

func TestRecordVectors(t *testing.T) {
	orNull := func(value any, isMissing bool) any {
		if isMissing {
			return nil
		}
		return value
	}
	asHex := func(value []byte) any { return orNull(hex.EncodeToString(value), value == nil) }

	for _, vector := range vectors.Records {
		record := (&sendoff.Delivery{Headers: vector.Headers}).Record()
		if record == nil {
			equal(t, vector.Record, nil)
			continue
		}

		headers := []any{}
		last := map[string][]byte{}
		for _, header := range record.Headers {
			headers = append(headers, []any{header.Name, asHex(header.Value)})
			last[header.Name] = header.Value
		}
		equal(t, map[string]any{
			"broker": record.Broker, "topic": record.Topic, "key_hex": asHex(record.Key), "headers": headers,
			"partition": orNull(float64(record.Partition), record.Partition == -1),
			"offset":    orNull(float64(record.Offset), record.Offset == -1),
			"id":        orNull(record.ID, record.ID == ""),
			"time_ms":   orNull(float64(record.Time.UnixMilli()), record.Time.IsZero()),
		}, vector.Record)
		for name, value := range last {
			equal(t, record.Header(name), value)
		}
	}
}

func TestARecordIsNotSentOn(t *testing.T) { on(t, allDrivers, recordIsNotSentOn, recordIsNotSentOn) }

func recordIsNotSentOn[Tx any](a *app[Tx]) {
	tx := must(a.begin())
	must(a.client.Send(a.ctx, tx, sendoff.Message{Topic: "orders", Headers: map[string]string{"sendoff-record": "{}", "a": "1"}}))
	sent := must(a.client.Sent(a.ctx, tx))
	is(a.T, a.rollback(tx), nil)
	equal(a.T, sent[0].Headers, map[string]string{"a": "1"})
}

func TestTombstoneVectors(t *testing.T) {
	type order struct{ Item string }
	for _, vector := range vectors.Tombstones {
		delivery := sendoff.Delivery{Headers: vector.Headers, Body: []byte(vector.Body)}
		equal(t, delivery.IsTombstone(), vector.IsTombstone)

		pointer := &order{}
		err := delivery.Decode(&pointer)
		equal(t, err == nil && pointer == nil, vector.IsTombstone)
		equal(t, delivery.Decode(&order{}) == nil, false)
	}
}
