package session

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// probe asks the server whether it would accept mail for an address. No message is sent: an RSET precedes
// the next MAIL. The outcome is reported even if the connection breaks, so a session sends each probe once.
func (p *pipeline) probe(to mail.Address) error {
	j := &job{to: []spool.Recipient{{Address: to}}}
	j.reset()
	err := p.resync()
	if err == nil {
		err = p.roundTrip(expectMail, j, 0, "MAIL FROM:<>")
	}
	if err == nil && j.mail.Positive() {
		err = p.roundTrip(expectRcpt, j, 0, "RCPT TO:<"+to.Wire()+">")
	}
	p.mu.Lock()
	p.tracker.needReset = true
	reply := j.mail
	if reply.Positive() {
		reply = j.rcpt[0]
	}
	p.mu.Unlock()
	p.onProbeReply(to, reply)
	return err
}
