package events

import (
	"encoding/base32"
	"encoding/binary"
	"hash/crc32"
	"strings"

	"bsmtpd/mail"
)

// Position identifies an event in a feed, or the start of the feed. Event numbers are reused after a backup is
// restored, but with different times, so At reveals a position from before the restore.
type Position struct {
	Number uint64    `cbor:"1,keyasint,omitempty"`
	At     mail.Time `cbor:"2,keyasint,omitempty"`
	Gap    bool      `cbor:"3,keyasint,omitempty"` // identifies a gap after this event, which needs its own ID
}

const cursorPrefix = "ev_"

func cursorEncoding() *base32.Encoding { return base32.HexEncoding.WithPadding(base32.NoPadding) }

// Cursor encodes p as the string that clients use as a cursor and event ID. It contains no cluster-internal data.
func (p Position) Cursor(login mail.Login) string {
	n := p.Number << 1
	if p.Gap {
		n++
	}
	b := binary.AppendUvarint(binary.AppendUvarint(nil, uint64(p.At)), n)
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(append([]byte(login), b...)))
	return cursorPrefix + strings.ToLower(cursorEncoding().EncodeToString(b))
}

// ParseCursor decodes a string that Position.Cursor returned for the same account.
func ParseCursor(login mail.Login, cursor string) (Position, error) {
	cursor = strings.ToLower(strings.TrimSpace(cursor))
	// invalid input fails the round-trip check below
	b, _ := cursorEncoding().DecodeString(strings.ToUpper(strings.TrimPrefix(cursor, cursorPrefix)))
	at, width := binary.Uvarint(b)
	n, _ := binary.Uvarint(b[max(width, 0):])
	p := Position{Number: n >> 1, At: mail.Time(at), Gap: n&1 == 1}
	if p.Cursor(login) != cursor {
		return Position{}, mail.Failf(mail.Invalid, "%.60q is not a cursor of account %s; use the complete ID of one of its events", cursor, login)
	}
	return p, nil
}
