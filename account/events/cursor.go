package events

import (
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"bsmtpd/mail"
)

// Place is that of an event in its feed, or of the feed's beginning. Numbers are given again after a backup was
// restored, but at other times: so a place tells by itself whether it is one of these rows.
type Place struct {
	Number uint64    `cbor:"1,keyasint,omitempty"`
	At     mail.Time `cbor:"2,keyasint,omitempty"`
	Gap    bool      `cbor:"3,keyasint,omitempty"` // of a gap behind that event, which needs an ID of its own
}

const cursorPrefix = "ev_"

func letters() *base32.Encoding { return base32.HexEncoding.WithPadding(base32.NoPadding) }

// Cursor is a place as clients keep it, and the ID of its event. Nothing in it is the cluster's own.
func (p Place) Cursor(login mail.Login) string {
	n := p.Number << 1
	if p.Gap {
		n++
	}
	b := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(p.At)), n)
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(append([]byte(login), b...)))
	return cursorPrefix + strings.ToLower(letters().EncodeToString(b))
}

// ParseCursor reads what Cursor wrote for the same account.
func ParseCursor(login mail.Login, text string) (Place, error) {
	text = strings.ToLower(strings.TrimSpace(text))
	b, _ := letters().DecodeString(strings.ToUpper(strings.TrimPrefix(text, cursorPrefix))) // what is wrong does not come out the same below
	at, used := binary.Uvarint(b)
	n, _ := binary.Uvarint(b[max(used, 0):])
	p := Place{Number: n >> 1, At: mail.Time(at), Gap: n&1 == 1}
	if p.Cursor(login) != text {
		return Place{}, mail.Fail(mail.Invalid, fmt.Sprintf("%.60q is not a cursor of account %s; use the complete ID of one of its events", text, login))
	}
	return p, nil
}
