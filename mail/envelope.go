// Package mail defines the types that all other packages share: addresses, envelopes, SMTP
// replies, queue IDs and errors. Any package may import it, and it imports only the standard
// library.
//
// Its sub-packages implement mail protocols and formats. Code belongs there if it does not depend
// on accounts or on the queue.
//
//	idn                   internationalized domain names
//	mimeparse             MIME parser
//	msgauth               SPF, DKIM, DMARC and ARC verification
//	replyclass            classification of permanent SMTP replies
//	replyclass/providers  the replies of large mailbox providers
//	sevenbit              conversion of 8-bit messages to 7-bit
//	smtpclient            SMTP client
//	smtptrace             live tracing of SMTP sessions
//	srs                   Sender Rewriting Scheme
//	tlspolicy             DANE, MTA-STS and TLS-RPT rules
//	tlspolicy/resolver    fetches and caches TLS policies, and sends TLS reports
package mail

import (
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"strings"
)

// Envelope is what MAIL and RCPT said: where a message comes from and goes to.
type Envelope struct {
	From     Address     `cbor:"1,keyasint"`
	To       []Recipient `cbor:"2,keyasint"`
	Return   Return      `cbor:"3,keyasint,omitempty"`
	EnvID    string      `cbor:"4,keyasint,omitempty"` // ENVID, xtext decoded (RFC 3461 section 4.4)
	UTF8     bool        `cbor:"5,keyasint,omitempty"` // MAIL had SMTPUTF8 (RFC 6531)
	EightBit bool        `cbor:"6,keyasint,omitempty"` // MAIL had BODY=8BITMIME (RFC 6152)
}

// Recipient is one RCPT of a message.
type Recipient struct {
	Address  Address `cbor:"1,keyasint"`
	Original string  `cbor:"2,keyasint,omitempty"` // ORCPT "type;address", xtext decoded (RFC 3461 section 4.2)
	Notify   Notify  `cbor:"3,keyasint,omitempty"`
}

// Return says how much of a message a failure notification returns
// (RFC 3461 section 4.3). Zero: not asked, then the headers.
type Return uint8

// The values of RET.
const (
	ReturnUnset Return = iota
	ReturnHeaders
	ReturnFull
)

// Notify says when a recipient's sender wants a notification (RFC 3461 section
// 4.1). Zero: not asked, then on failure and delay.
type Notify uint8

// The values of NOTIFY; Never stands alone.
const (
	NotifyNever Notify = 1 << iota
	NotifySuccess
	NotifyFailure
	NotifyDelay
)

// OnFailure reports whether a failure is to be notified.
func (n Notify) OnFailure() bool { return n == 0 || n&NotifyFailure != 0 }

// OnDelay reports whether a delay is to be notified.
func (n Notify) OnDelay() bool { return n == 0 || n&NotifyDelay != 0 }

// OnSuccess reports whether a delivery is to be notified.
func (n Notify) OnSuccess() bool { return n&NotifySuccess != 0 }

// TLS is what a message's sender wishes for its way (RFC 8689). Zero: what the recipient's domain does.
type TLS uint8

// The wishes.
const (
	TLSAsUsual  TLS = iota
	TLSRequired     // MAIL had REQUIRETLS: encrypted and to a known server at each step, or not at all
	TLSOptional     // the message says "TLS-Required: No": it shall arrive, whatever is wrong with TLS
)

// ID names an accepted message for ever: the place in the replicated log where
// it was accepted. IDs grow in order of acceptance and are never used again.
// The upper 48 bits are the log index, the lower 16 the place in the entry.
type ID uint64

const idPositionBits = 16

// MaxPlace is the largest place an entry of the log can give out.
const MaxPlace = 1<<idPositionBits - 1

// NewID is the ID of the message at a place in the log entry of an index.
func NewID(index uint64, position int) ID {
	if index >= 1<<(64-idPositionBits) || position < 0 || position > MaxPlace {
		panic(fmt.Sprintf("mail: no ID for index %d position %d: log entry too large", index, position))
	}
	return ID(index<<idPositionBits | uint64(position))
}

var idEncoding = base32.HexEncoding.WithPadding(base32.NoPadding)

// String is the ID as people see it: 13 characters that sort as the IDs do.
func (id ID) String() string {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(id))
	return idEncoding.EncodeToString(b[:])
}

// ParseID reads what String wrote, in either case.
func ParseID(s string) (ID, error) {
	b, err := idEncoding.DecodeString(strings.ToUpper(s))
	if err != nil || len(b) != 8 {
		return 0, fmt.Errorf("%q is not a queue ID: expected 13 characters from 0-9 and A-V", s)
	}
	id := ID(binary.BigEndian.Uint64(b))
	if id.String() != strings.ToUpper(s) { // the last character has a spare bit
		return 0, fmt.Errorf("%q is not a queue ID", s)
	}
	return id, nil
}
