package simtest

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file checks forwarded mail against the final recipients that the scenario has declared.

// finalCopy is one final recipient of a forwarded address.
type finalCopy struct {
	to string

	// returnTo lists the addresses of the mailboxes to which the copy may be returned. It is empty if the copy must
	// not fail.
	returnTo []string

	isOptional bool // it is the copy that a forwarding mailbox keeps, and may not fit
}

func (c finalCopy) mayFail() bool { return len(c.returnTo) > 0 }

// finalCopies returns the copies for the forwarded recipients of a message.
func (ck *checker) finalCopies(msg *Message) (copies []finalCopy) {
	for _, rcpt := range msg.To {
		copies = append(copies, ck.forwards[rcpt]...)
	}
	return copies
}

// isForwardedTo reports whether one of a message's recipients is forwarded to the address to.
func (ck *checker) isForwardedTo(msg *Message, to string) bool {
	return slices.ContainsFunc(ck.finalCopies(msg), func(c finalCopy) bool { return c.to == to })
}

// countFailingCopies returns the number of copies that may fail, by the outbound queue of their domain.
func (ck *checker) countFailingCopies() map[string]int {
	counts := map[string]int{}
	for _, msg := range ck.ledger.all() {
		for _, c := range ck.finalCopies(msg) {
			if c.mayFail() {
				counts[string(spool.OutboundQueue(mail.Address(c.to).Domain()))]++
			}
		}
	}
	return counts
}

// outcomeOf returns what has become of one copy for an accepted recipient, or "" if it is lost. A failed copy in the
// trash does not count, because only an operator can read it.
func (inv *inventory) outcomeOf(msg *Message, rcpt string, c finalCopy) string {
	key := recipientKey{msg.Number, c.to}
	isDirect := slices.Contains(msg.To[:slices.Index(msg.To, rcpt)], c.to) // the forward joins an earlier recipient's copy
	hasMessage := func(mailbox string) bool {
		key := recipientKey{msg.Number, mailbox}
		return inv.queued[key]+inv.trashed[key] > 0
	}
	switch {
	case len(inv.delivered[key]) > 0:
		return "delivered"
	case inv.queued[key] > 0:
		return "stored"
	case inv.trashed[key] > 0:
		return "removed by an operator"
	case c.isOptional:
		return "forwarded without a copy"
	case isDirect && !msg.requestsDSN() && inv.failed[key] > 0:
		return "failed with no DSN requested"
	case isDirect && inv.bounced[key] > 0, c.mayFail() && inv.bounced[recipientKey{msg.Number, rcpt}] > 0:
		return "bounced"
	case slices.ContainsFunc(c.returnTo, hasMessage):
		return "returned"
	}
	return ""
}

// checkForwarded verifies that every copy for an accepted, forwarded recipient is accounted for (invariant 1). No DSN
// or return may be pending.
func (ck *checker) checkForwarded(inv *inventory, msg *Message, rcpt string) {
	ck.t.Helper()
	copies := ck.forwards[rcpt]
	for _, c := range copies {
		if inv.outcomeOf(msg, rcpt, c) == "" {
			ck.reportViolation(1, "message %d from <%s> to %v: the copy from %s to %s was not delivered, bounced or returned: MAIL IS LOST",
				msg.Number, msg.From, msg.To, rcpt, c.to)
		}
	}
	if inv.bounced[recipientKey{msg.Number, rcpt}] > 0 && !slices.ContainsFunc(copies, finalCopy.mayFail) {
		ck.reportViolation(1, "message %d to %s has bounced, although its forward works", msg.Number, rcpt)
	}
}

// checkForwardedContent verifies that the stored and returned copies of forwarded mail can be read in full.
func (ck *checker) checkForwardedContent() {
	ck.t.Helper()
	for m := range ck.cluster.messages() {
		if !m.HasForwarding() && ck.returnedMessage(&m) == nil {
			continue
		}
		r, err := ck.cluster.spoolState().Open(&m)
		ck.must("open a message", err)
		data, err := io.ReadAll(r)
		ck.must("read a message", errors.Join(err, r.Close()))
		msg := ck.message(numberFromData(data))
		if msg == nil || !bytes.HasSuffix(data, msg.Data) || int64(len(data)) != m.Size {
			ck.reportViolation(1, "message %s in %s has different content: %.300q", m.ID, m.Queue, data)
		}
	}
}

// checkDestinationsArePrivate verifies that no DSN reveals a final recipient or its remote domain to the sender.
func (ck *checker) checkDestinationsArePrivate(inv *inventory) {
	ck.t.Helper()
	for msg, dsns := range inv.dsns {
		text := bytes.ReplaceAll(bytes.Join(dsns, nil), []byte("=\r\n"), nil) // quoted-printable can split an address
		for _, c := range ck.finalCopies(msg) {
			private := c.to
			if !ck.isCustomerAddress(c.to) {
				private = string(mail.Address(c.to).Domain())
			}
			if !slices.Contains(msg.To, c.to) && bytes.Contains(text, []byte(private)) {
				ck.reportViolation(18, "a DSN for message %d to %v reveals %s:\n%s", msg.Number, msg.To, private, text)
			}
		}
	}
}

// returnedMessage returns the test message that a failed forward has returned as m, or nil if m is other mail.
func (ck *checker) returnedMessage(m *spool.Message) *Message {
	if len(ck.forwards) == 0 || !m.Queue.IsMailbox() || m.HasForwarding() {
		return nil
	}
	msg := ck.message(ck.numberOf(m.From, m.Body))
	returnsHere := func(c finalCopy) bool { return slices.Contains(c.returnTo, string(m.To[0].Address)) }
	if msg == nil || !slices.ContainsFunc(ck.finalCopies(msg), returnsHere) {
		return nil
	}
	return msg
}

// pauseSlack is how long after a forward is paused a transaction that began earlier may still be accepted.
const pauseSlack = time.Minute

// checkExcessIsBounded verifies that once returned mail exceeds the quota, a mailbox gets back only messages that were
// accepted before (invariant 3). The mailbox must have at most one forward that fails.
func (ck *checker) checkExcessIsBounded(login mail.Login, quota int64) {
	ck.t.Helper()
	var used int64
	var pausedAt time.Time
	var err error
	for m := range ck.cluster.spoolState().Messages(spool.MailboxQueue(login), 0, &err) {
		used += m.Size
		msg := ck.returnedMessage(&m)
		if msg == nil || used <= quota {
			continue
		}
		if pausedAt.IsZero() {
			pausedAt = m.Arrived.Std()
		}
		if !msg.IsAccepted() || msg.numUnknownOutcomes() > 0 {
			continue
		}
		if at := msg.Acceptances()[0].At; at.Sub(pausedAt) > pauseSlack {
			ck.reportViolation(3, "%s forwarded message %d at %s, although returned mail has exceeded its quota since %s",
				login, msg.Number, formatSimTime(at), formatSimTime(pausedAt))
		}
	}
	ck.must("read a mailbox", err)
}
