package dump

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"bsmtpd/mail"
)

// readAlone reads a stream and keeps nothing.
func readAlone(stream []byte) error {
	in, err := Open(bytes.NewReader(stream))
	if err != nil {
		return err
	}
	return in.Each(func(_, _ []byte) error { return nil })
}

// A stream whose checksum is right may still be made by somebody else.
func TestAStreamOfRowsOutOfOrderIsRefused(t *testing.T) {
	row := func(k, v string) []byte {
		b := binary.AppendUvarint([]byte{kindRow}, uint64(len(k)))
		b = binary.AppendUvarint(b, uint64(len(v)))
		return append(append(b, k...), v...)
	}
	for _, c := range []struct {
		want string
		rows []byte
	}{
		{"out of order or unexpected", append(row("b", "1"), row("a", "2")...)},
		{"out of order or unexpected", append(row("a", "1"), row("a", "2")...)},
		{"out of order or unexpected", row("own/home", "12345678")},
		{"invalid record type", []byte{7}},
		{"a length after record 0 exceeds", []byte{kindRow, 0xff, 0xff, 0xff, 0xff, 0x7f}},
		{"a length after record 0 exceeds", append([]byte{kindRow}, bytes.Repeat([]byte{0xff}, 20)...)},
		{"it ends after record 0", []byte{kindRow, 3, 0xff, 0xff, 0x3f}},
	} {
		b := Head{Format: Format, Data: DataFormat, Bytes: int64(len(c.rows))}.Encode()
		if err := readAlone(append(b, c.rows...)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v; want %s", c.rows, err, c.want)
		}
	}
	for _, head := range []Head{{Format: 3, Data: DataFormat}, {Format: 2, Data: DataFormat + 1}} {
		if err := readAlone(head.Encode()); mail.KindOf(err) != mail.Denied || !strings.Contains(err.Error(), "use the build") {
			t.Errorf("%+v: %v", head, err)
		}
	}
}
