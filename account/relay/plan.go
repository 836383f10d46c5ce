package relay

import "time"

// Span is the time in which messages are counted: no more than the limit leave in any stretch of
// it, wherever it begins.
const Span = 5 * time.Minute

// Plan is how much an account may send. The numbers are the configuration's, and travel with each
// message, so that all replicas count by the same ones. 0 is no limit.
type Plan struct {
	// Bytes in a calendar month (UTC) in the name of one domain: Volume, and beside it PerInbound
	// times what has come for the domain in that month.
	Volume     int64 `cbor:"1,keyasint,omitempty"`
	PerInbound int64 `cbor:"2,keyasint,omitempty"`

	// Messages in Span.
	Messages int `cbor:"3,keyasint,omitempty"` // of the account
	Unknown  int `cbor:"4,keyasint,omitempty"` // and of them those of unknown senders
	Suspect  int `cbor:"5,keyasint,omitempty"` // of each suspect server, towards people whom it has not written to before

	// Recipients of one message.
	To        int `cbor:"6,keyasint,omitempty"`
	ToUnknown int `cbor:"7,keyasint,omitempty"` // of an unknown sender
}

// Recipients is how many a message may have. An unknown sender is one in whose name the account
// gets no mail.
func (p *Plan) Recipients(unknown bool) int {
	if unknown && p.ToUnknown > 0 && (p.To == 0 || p.ToUnknown < p.To) {
		return p.ToUnknown
	}
	return p.To
}
