package sendoff

import (
	"encoding/base64"
	"encoding/json"
	"time"
)

const recordHeader = "sendoff-record"

// BrokerRecord has a record's position and time, and its key and headers as the producer wrote them.
type BrokerRecord struct {
	Broker    string // kafka, nats, rabbitmq, redis or sqs.
	Topic     string
	Partition int32     // -1 if the broker has none.
	Offset    int64     // -1 if the broker has none.
	ID        string    // Empty if the record has none.
	Time      time.Time // Zero if the record has none.
	Key       []byte    // Nil if the record has none.
	Headers   []RecordHeader
}

// RecordHeader is a header of a BrokerRecord. A null value is nil.
type RecordHeader struct {
	Name  string
	Value []byte
}

// Header returns the value of the last header with this name, or nil.
func (r *BrokerRecord) Header(name string) (value []byte) {
	for _, header := range r.Headers {
		if header.Name == name {
			value = header.Value
		}
	}
	return value
}

// Record returns what the broker delivered, or nil if the message came from no broker.
func (d *Delivery) Record() *BrokerRecord {
	encoded := struct {
		BrokerRecord
		TimeMs  *int64 `json:"time_ms"`
		Headers [][]*string
	}{Partition: -1, Offset: -1}
	if json.Unmarshal([]byte(d.Headers[recordHeader]), &encoded) != nil || encoded.Headers == nil {
		return nil
	}

	record := encoded.BrokerRecord
	if encoded.TimeMs != nil {
		record.Time = time.UnixMilli(*encoded.TimeMs).UTC()
	}
	for _, entry := range encoded.Headers {
		header, ok := d.recordHeader(entry)
		if !ok {
			return nil
		}
		record.Headers = append(record.Headers, header)
	}
	return &record
}

func (d *Delivery) recordHeader(entry []*string) (header RecordHeader, ok bool) {
	if len(entry) == 0 || entry[0] == nil {
		return header, false
	}
	header.Name = *entry[0]

	var err error
	if len(entry) == 1 {
		// A name alone stands for the message's header.
		header.Value = []byte(d.Headers[header.Name])
	} else if entry[1] != nil {
		header.Value, err = base64.StdEncoding.DecodeString(*entry[1])
	}
	return header, err == nil
}

// IsTombstone reports whether the message is a Kafka record with a null value.
func (d *Delivery) IsTombstone() bool {
	return len(d.Body) == 0 && d.Headers["kafka-tombstone"] == "true"
}
