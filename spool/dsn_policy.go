package spool

import (
	"strings"

	"bsmtpd/mail"
)

// DSNPolicyVersion is the protocol version from which DSNs depend on what is known about the sender. A forged sender
// gets no bounce when a customer's server rejects their spam. An authenticated customer gets success DSNs from
// mailboxes, and may get several DSNs for one message.
const DSNPolicyVersion = 24

// ForgedParam is the parameter of the filter's summary header that marks tagged spam with a forged envelope sender.
// Its rejection causes no pending DSN. For other mail, the sender is checked later; see WithholdDSN.
const ForgedParam = "sender=forged"

// withholdsBounce reports whether a rejection of msg only puts it in the trash.
func (txn *Txn) withholdsBounce(msg *Message) bool { return txn.TrashBounced && txn.isForged(msg) }

// isForged reports whether msg is queued for a customer's server, and has ForgedParam.
func (txn *Txn) isForged(msg *Message) bool {
	if !msg.Queue.IsAccount() || !txn.Since(DSNPolicyVersion) {
		return false
	}
	return msg.IsForged()
}

// IsForged reports whether the filter has given m ForgedParam.
func (m *Message) IsForged() bool { return hasForgedMark(m.PrependHeaders) }

// hasForgedMark reports whether the prepended headers of a message have ForgedParam.
func hasForgedMark(headers string) bool {
	return strings.Contains(filterParams(headers), "; "+ForgedParam+";")
}

// rejectionNote returns the text that precedes a rejection in the history and the trash.
func rejectionNote(isWithheld bool) string {
	if isWithheld {
		return mail.ForgedNote
	}
	return ""
}

// Confirmation requests a success DSN for a RCPT address that leads to mailboxes (RFC 3461 section 5.2.3).
type Confirmation struct {
	To        mail.Recipient `cbor:"1,keyasint"` // as the sender gave it, because the members of a group are private
	Mailboxes []QueueName    `cbor:"2,keyasint"`
}

// ConfirmDelivery records one success DSN for the message that the current command has stored. It names each
// requested address of which at least one mailbox has a copy that is not held.
func (txn *Txn) ConfirmDelivery(id mail.ID, requests []Confirmation) error {
	var delivered Message
	var to []DSNRecipient
	for _, c := range requests {
		for _, q := range c.Mailboxes {
			msg, ok, err := Reader{R: txn.Tx}.Message(q, id)
			if err != nil {
				return err
			}
			if ok && msg.Hold == nil && msg.Authenticated {
				delivered = msg
				to = append(to, DSNRecipient{Address: c.To.Address, Original: c.To.Original, Action: NotifyDelivered})
				break
			}
		}
	}
	if len(to) == 0 {
		return nil
	}
	return txn.addDSN(&delivered, to)
}
