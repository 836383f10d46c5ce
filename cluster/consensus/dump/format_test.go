package dump

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"bsmtpd/mail"
)

// readAndDiscard parses a stream without storing its records.
func readAndDiscard(stream []byte) error {
	in, err := Open(bytes.NewReader(stream))
	if err != nil {
		return err
	}
	return in.Each(func(_, _ []byte) error { return nil })
}

// A valid checksum does not prove that bsmtpd wrote the stream, so the structure is validated too.
func TestAStreamOfRowsOutOfOrderIsRefused(t *testing.T) {
	record := func(k, v string) []byte {
		b := binary.AppendUvarint([]byte{kindRecord}, uint64(len(k)))
		b = binary.AppendUvarint(b, uint64(len(v)))
		return append(append(b, k...), v...)
	}
	for _, c := range []struct {
		want    string
		records []byte
	}{
		{"out of order or unexpected", append(record("b", "1"), record("a", "2")...)},
		{"out of order or unexpected", append(record("a", "1"), record("a", "2")...)},
		{"out of order or unexpected", record("own/home", "12345678")},
		{"invalid record type", []byte{7}},
		{"a length after record 0 exceeds", []byte{kindRecord, 0xff, 0xff, 0xff, 0xff, 0x7f}},
		{"a length after record 0 exceeds", append([]byte{kindRecord}, bytes.Repeat([]byte{0xff}, 20)...)},
		{"it ends after record 0", []byte{kindRecord, 3, 0xff, 0xff, 0x3f}},
	} {
		b := Header{Format: Format, DataFormat: DataFormat, Bytes: int64(len(c.records))}.Encode()
		if err := readAndDiscard(append(b, c.records...)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v; want %s", c.records, err, c.want)
		}
	}
	for _, header := range []Header{{Format: FormatRefs + 1, DataFormat: DataFormat}, {Format: 2, DataFormat: DataFormat + 1}} {
		if err := readAndDiscard(header.Encode()); mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), "use the build") {
			t.Errorf("%+v: %v", header, err)
		}
	}
}
