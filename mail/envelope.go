// Package mail defines the types that all other packages share: Address, Domain, Login, Envelope, Reply, the queue
// ID, Time, Size and Error. Any package may import it, and it imports only the standard library.
// Its sub-packages implement mail protocols and formats that do not depend on accounts or on the queue.
//
//	dmarcreport           DMARC aggregate reports
//	domaincheck           whether DNS names a mail server for a domain, confirmed by other nodes
//	idn                   internationalized domain names
//	mbox                  reader and writer of mbox files
//	mimeparse             MIME parser
//	msgauth               SPF, DKIM, DMARC and ARC verification
//	fault                 the causes of failed deliveries
//	nexthop               routes to configured servers, and their syntax
//	rejection             the rule for bouncing rejected mail
//	replyclass            classification of permanent SMTP replies
//	replyclass/providers  the replies of large mailbox providers
//	reportmail            the message format of TLS and DMARC reports
//	sevenbit              conversion of 8-bit messages to 7-bit
//	smtpclient            SMTP client
//	smtptrace             live tracing of SMTP sessions
//	srs                   Sender Rewriting Scheme
//	tlspolicy             DANE, MTA-STS and TLS-RPT rules
//	tlspolicy/resolver    fetches and caches TLS policies, and sends TLS reports
//	tnef                  reader for Outlook's winmail.dat files
package mail

import (
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"strings"
)

// Envelope holds the sender, recipients and parameters from a message's MAIL and RCPT commands.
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

	Forwarding *Forwarding `cbor:"4,keyasint,omitempty"` // nil unless a forward produced it; needs protocol version 25
}

// Return is the RET parameter, which selects how much of a message a failure DSN includes (RFC 3461 section 4.3).
// Zero means unspecified, in which case only the headers are returned.
type Return uint8

// The values of RET.
const (
	ReturnUnset Return = iota
	ReturnHeaders
	ReturnFull
)

// Notify is the NOTIFY parameter, which selects the events that cause a DSN for a recipient (RFC 3461 section 4.1).
// Zero means unspecified, which is treated as failure and delay.
type Notify uint8

// The values of NOTIFY. NotifyNever cannot be combined with the others.
const (
	NotifyNever Notify = 1 << iota
	NotifySuccess
	NotifyFailure
	NotifyDelay
)

// OnFailure reports whether a failure causes a DSN.
func (n Notify) OnFailure() bool { return n == 0 || n&NotifyFailure != 0 }

// OnDelay reports whether a delay causes a DSN.
func (n Notify) OnDelay() bool { return n == 0 || n&NotifyDelay != 0 }

// OnSuccess reports whether a successful delivery causes a DSN.
func (n Notify) OnSuccess() bool { return n&NotifySuccess != 0 }

// TLS is the sender's TLS requirement for a message (RFC 8689). Zero means that the recipient domain's policy
// applies.
type TLS uint8

// The TLS requirements.
const (
	TLSAsUsual  TLS = iota
	TLSRequired     // MAIL had REQUIRETLS: every hop must be encrypted and authenticated
	TLSOptional     // the message has "TLS-Required: No": deliver it even if TLS fails
)

// ID is the permanent queue ID of an accepted message. The upper 48 bits are the index of the Raft log entry that
// stored it, and the lower 16 bits are its position in that entry. IDs increase in order of acceptance and are
// never reused.
type ID uint64

const idPositionBits = 16

// MaxPlace is the highest position within a log entry that an ID can encode.
const MaxPlace = 1<<idPositionBits - 1

// NewID returns the ID of the message at a position in the log entry with the given index. It panics if either is
// out of range.
func NewID(index uint64, position int) ID {
	if index >= 1<<(64-idPositionBits) || position < 0 || position > MaxPlace {
		panic(fmt.Sprintf("mail: no ID for index %d position %d: log entry too large", index, position))
	}
	return ID(index<<idPositionBits | uint64(position))
}

// Index returns the index of the log entry that assigned the ID.
func (id ID) Index() uint64 { return uint64(id) >> idPositionBits }

var idEncoding = base32.HexEncoding.WithPadding(base32.NoPadding)

// String formats the ID as 13 characters that sort in the same order as the IDs.
func (id ID) String() string {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(id))
	return idEncoding.EncodeToString(b[:])
}

// ParseID parses the format of ID.String, ignoring case.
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
