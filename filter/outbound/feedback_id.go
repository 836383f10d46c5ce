package outbound

import (
	"context"
	"encoding/binary"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
)

// maxOwnHeaders is the number of instances of one of this system's headers that are checked, from the top.
const maxOwnHeaders = 10

// addFeedbackID adds the header by which a FeedbackLoop traces a complaint. Bounces and forwarded mail get none,
// because the customer did not write them. A failure never delays the message.
func (tx *transaction) addFeedbackID(context.Context) error {
	if tx.config.Complaints.Address == "" || tx.submission.Bounce || tx.isForwarded() {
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

// isForwarded reports whether the customer's server is passing on somebody else's message that it received through
// this system. The signed summary header proves that; any sender can add Received or Resent headers.
func (tx *transaction) isForwarded() bool {
	summaries := tx.header.All(policy.SummaryHeader)
	if len(summaries) == 0 || tx.submission.AccountDomain != "" {
		return false
	}
	keys, _ := policy.Reader{R: tx.checker.deps.Relay.R}.Keys() // without keys, no header is genuine
	for _, value := range summaries[:min(len(summaries), maxOwnHeaders)] {
		if _, status := policy.VerifySummary(value, keys, policy.IdentityOf(tx.header.Get)); status == policy.Genuine {
			return true
		}
	}
	return false
}
