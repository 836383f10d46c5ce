package outbound

import (
	"context"
	"encoding/binary"

	"bsmtpd/account/relay"
)

// addFeedbackID adds the header by which a FeedbackLoop traces a complaint. Bounces and forwarded mail get one
// too. A customer could otherwise disguise spam as such, and put another customer's ID in it. A failure never delays
// the message.
func (tx *transaction) addFeedbackID(context.Context) error {
	if tx.config.Complaints.Address == "" {
		return nil
	}
	deps := &tx.checker.deps
	keys, err := deps.Relay.SRSKeys()
	if len(keys) == 0 {
		deps.Log.Warn("no key for the feedback ID yet; complaints about this message cannot be traced", "server", tx.env.Client.String(), "error", err)
		return nil
	}
	var nonce [12]byte
	rng := deps.Host.Rand("feedback id")
	binary.BigEndian.PutUint64(nonce[:], rng.Uint64())
	binary.BigEndian.PutUint32(nonce[8:], rng.Uint32())
	id := relay.FeedbackID{Client: tx.env.Client, Submitted: deps.Now(), Recipients: relay.RecipientsID(tx.env.To)}
	tx.prepend.WriteString(id.Header(keys[0], nonce))
	return nil
}
