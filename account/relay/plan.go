package relay

import "time"

// RateWindow is the time in which messages are counted: no more than the limit leave in any stretch of
// it, wherever it begins.
const RateWindow = 5 * time.Minute

// Plan is how much an account may send. The numbers are the configuration's, and travel with each
// message, so that all replicas count by the same ones. 0 is no limit.
type Plan struct {
	// Bytes in a calendar month (UTC) in the name of one domain: Volume, and beside it InboundMultiplier
	// times what has come for the domain in that month.
	Volume            int64 `cbor:"1,keyasint,omitempty"`
	InboundMultiplier int64 `cbor:"2,keyasint,omitempty"`

	// Messages in Span.
	Messages              int `cbor:"3,keyasint,omitempty"` // of the account
	UnknownSenderMessages int `cbor:"4,keyasint,omitempty"` // and of them those of unknown senders
	SuspectMessages       int `cbor:"5,keyasint,omitempty"` // of each suspect server, towards people whom it has not written to before

	// Recipients of one message.
	MaxRecipients              int `cbor:"6,keyasint,omitempty"`
	MaxUnknownSenderRecipients int `cbor:"7,keyasint,omitempty"` // of an unknown sender
}

// RecipientLimit is how many a message may have. An unknown sender is one in whose name the account
// gets no mail.
func (p *Plan) RecipientLimit(unknownSender bool) int {
	if unknownSender && p.MaxUnknownSenderRecipients > 0 && (p.MaxRecipients == 0 || p.MaxUnknownSenderRecipients < p.MaxRecipients) {
		return p.MaxUnknownSenderRecipients
	}
	return p.MaxRecipients
}
