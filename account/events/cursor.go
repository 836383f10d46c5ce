package events

import (
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"bsmtpd/mail"
)

// Position is that of an event in its feed, or of the feed's beginning. Numbers are given again after a backup was
// restored, but at other times: so a place tells by itself whether it is one of these rows.
type Position struct {
	Number uint64    `cbor:"1,keyasint,omitempty"`
	At     mail.Time `cbor:"2,keyasint,omitempty"`
	Gap    bool      `cbor:"3,keyasint,omitempty"` // of a gap behind that event, which needs an ID of its own
}

const cursorPrefix = "ev_"

func cursorEncoding() *base32.Encoding { return base32.HexEncoding.WithPadding(base32.NoPadding) }

// Cursor is a place as clients keep it, and the ID of its event. Nothing in it is the cluster's own.
func (p Position) Cursor(login mail.Login) string {
	n := p.Number << 1
	if p.Gap {
		n++
	}
	b := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(p.At)), n)
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(append([]byte(login), b...)))
	return cursorPrefix + strings.ToLower(cursorEncoding().EncodeToString(b))
}

// ParseCursor reads what Cursor wrote for the same account.
func ParseCursor(login mail.Login, cursor string) (Position, error) {
	cursor = strings.ToLower(strings.TrimSpace(cursor))
	b, _ := cursorEncoding().DecodeString(strings.ToUpper(strings.TrimPrefix(cursor, cursorPrefix))) // what is wrong does not come out the same below
	at, width := binary.Uvarint(b)
	n, _ := binary.Uvarint(b[max(width, 0):])
	p := Position{Number: n >> 1, At: mail.Time(at), Gap: n&1 == 1}
	if p.Cursor(login) != cursor {
		return Position{}, mail.Fail(mail.Invalid, fmt.Sprintf("%.60q is not a cursor of account %s; use the complete ID of one of its events", cursor, login))
	}
	return p, nil
}
