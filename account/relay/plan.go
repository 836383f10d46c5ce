package relay

import "time"

// RateWindow is the length of the sliding window for message rate limits. No interval of this length contains more
// messages than the limit.
const RateWindow = 5 * time.Minute

// Plan holds an account's sending limits; 0 means unlimited. The values come from the configuration and are carried
// in each message's command, so that all replicas apply the same limits.
type Plan struct {
	// Each domain may send Volume bytes per calendar month (UTC), plus InboundMultiplier times the bytes it
	// received in that month.
	Volume            int64 `cbor:"1,keyasint,omitempty"`
	InboundMultiplier int64 `cbor:"2,keyasint,omitempty"`

	// Messages per RateWindow.
	Messages              int `cbor:"3,keyasint,omitempty"` // for the whole account
	UnknownSenderMessages int `cbor:"4,keyasint,omitempty"` // the share that may come from unknown senders
	SuspectMessages       int `cbor:"5,keyasint,omitempty"` // per suspect server, to new recipients

	// Recipients per message.
	MaxRecipients              int `cbor:"6,keyasint,omitempty"`
	MaxUnknownSenderRecipients int `cbor:"7,keyasint,omitempty"` // if the sender is unknown
}

// RecipientLimit returns the maximum number of recipients per message. A sender is unknown if the account does not
// receive mail for it.
func (p *Plan) RecipientLimit(unknownSender bool) int {
	if unknownSender && p.MaxUnknownSenderRecipients > 0 && (p.MaxRecipients == 0 || p.MaxUnknownSenderRecipients < p.MaxRecipients) {
		return p.MaxUnknownSenderRecipients
	}
	return p.MaxRecipients
}
