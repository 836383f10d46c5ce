package move

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// maxRequestBytes limits an encoded Request.
const maxRequestBytes = 2 << 20

// Request is what the source sends to the destination while it forwards mail. On the wire it is a 4-byte length and
// CBOR, followed by the body of the message, if any. The zero Request only asks for a Reply.
type Request struct {
	Message *Message `cbor:"1,keyasint,omitempty"`
	Last    bool     `cbor:"2,keyasint,omitempty"` // the move is ending, so its credential is to be revoked

	Mailboxes []mail.Login `cbor:"3,keyasint,omitempty"` // the user mailboxes whose quota the Reply is to cover

	WantForwards  bool              `cbor:"4,keyasint,omitempty"` // asks for Reply.Forwards
	KnownForwards []relay.ForwardID `cbor:"5,keyasint,omitempty"` // the source's forwards, which may have been removed

	AskProtocol bool `cbor:"6,keyasint,omitempty"` // asks for Reply.Protocol
}

// Message is a forwarded message without its body. It carries the result of the source's filter, which saw the real
// client, so the destination does not filter it again.
type Message struct {
	Key       MessageKey    `cbor:"1,keyasint"`
	Envelope  mail.Envelope `cbor:"2,keyasint"`
	BodyBytes int64         `cbor:"3,keyasint"`

	// These are as in spool.Message.
	PrependHeaders string    `cbor:"4,keyasint,omitempty"`
	SkipBytes      int64     `cbor:"5,keyasint,omitempty"`
	Expires        mail.Time `cbor:"6,keyasint,omitempty"`

	// These are for the destination's history and operator rules.
	Client   netip.Addr       `cbor:"7,keyasint,omitempty"`
	Helo     string           `cbor:"8,keyasint,omitempty"`
	Decision history.Decision `cbor:"9,keyasint,omitzero"`
	Headers  history.Headers  `cbor:"10,keyasint,omitzero"`

	Mailbox mail.Login `cbor:"11,keyasint,omitempty"` // the user mailbox that has Key.Queue; empty for the account's own
	Resent  bool       `cbor:"12,keyasint,omitempty"` // the destination may have it already; see Resend
	User    mail.Time  `cbor:"13,keyasint,omitempty"` // for a resent message, Reader.Customer of Mailbox

	Fingerprint []byte `cbor:"14,keyasint,omitempty"` // for the destination's history; see Reply.Protocol
}

// Reply confirms that the destination has the account, and has stored the message of the Request, if any.
type Reply struct {
	Account mail.Login `cbor:"1,keyasint"`
	Full    bool       `cbor:"2,keyasint,omitempty"` // the account is over quota

	FullMailboxes []mail.Login `cbor:"3,keyasint,omitempty"` // those of Request.Mailboxes that are over quota
	Incomplete    bool         `cbor:"4,keyasint,omitempty"` // as in Incoming; only for a Request without a Message

	Forwards []relay.ForwardReport `cbor:"5,keyasint,omitempty"`

	// Protocol is the version that all nodes of the destination use. It decides whether they accept a Message with a
	// fingerprint or a mail.Forwarding.
	Protocol int `cbor:"6,keyasint,omitempty"`
}

// Encode returns the request as it is sent.
func (r *Request) Encode() []byte {
	data := kv.Encode(r)
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
}

// ReadRequest reads a request for an account, and leaves src at the body. It returns mail.Invalid for a malformed
// request, and for a message that is not for a queue of the account or of Message.Mailbox. The caller checks
// the owner of that mailbox.
func ReadRequest(src io.Reader, login mail.Login) (r Request, err error) {
	var length [4]byte
	_, err = io.ReadFull(src, length[:])
	n := binary.BigEndian.Uint32(length[:])
	if err == nil && n > maxRequestBytes {
		err = fmt.Errorf("%d bytes exceed the limit of %d", n, maxRequestBytes)
	}
	if err == nil {
		data := make([]byte, n)
		if _, err = io.ReadFull(src, data); err == nil {
			err = kv.Decode(data, &r)
		}
	}
	if err == nil && r.Message != nil {
		err = r.Message.check(login)
	}
	if err != nil {
		return Request{}, mail.Failf(mail.Invalid, "invalid forwarding request: %v", err)
	}
	return r, nil
}

func (m *Message) check(login mail.Login) error {
	envelope := []string{string(m.Envelope.From), m.Envelope.EnvID}
	for _, to := range m.Envelope.To {
		envelope = append(envelope, string(to.Address), to.Original)
	}
	switch {
	case !slices.Contains(Queues(cmp.Or(m.Mailbox, login)), m.Key.Queue):
		return fmt.Errorf("%.80q is not a queue of account %s", m.Key.Queue, login)
	case m.BodyBytes < 0 || m.BodyBytes > spool.MaxBodyBytes:
		return fmt.Errorf("a body cannot have %d bytes", m.BodyBytes)
	case len(m.Fingerprint) > history.MaxFingerprintBytes:
		return fmt.Errorf("a fingerprint cannot have %d bytes", len(m.Fingerprint))
	case strings.ContainsFunc(strings.Join(envelope, ""), func(r rune) bool { return r <= unicode.MaxASCII && r != '\t' && unicode.IsControl(r) }):
		return fmt.Errorf("the envelope contains a control character")
	}
	return nil
}

// Encode returns the reply as it is sent.
func (r Reply) Encode() []byte { return kv.Encode(r) }

var errNoConfirmation = errors.New("not a confirmation")

// DecodeReply decodes the reply to a request for an account. Anything else, such as a proxy's page, is an error.
func DecodeReply(data []byte, login mail.Login) (r Reply, err error) {
	if kv.Decode(data, &r) != nil || r.Account != login {
		return Reply{}, fmt.Errorf("the destination's reply %.40q is %w", data, errNoConfirmation)
	}
	return r, nil
}
