package smtpd

import (
	"fmt"
	"testing"
)

// A disconnect at each retry would keep the message from the recipients that have space.
func TestDeferredRecipientsDoNotEndTheSession(t *testing.T) {
	f := newFixture(t)
	f.cfg.MaxRejected = 2
	f.cfg.MaxRecipients = 100
	f.deferWhenFull = true
	c := f.serve().hello()
	defer c.Close()
	c.cmd("MAIL FROM:<a@world.example> SIZE=30000000", "250")
	c.cmd("RCPT TO:<a@full.example>", "552 5.2.3")
	c.cmd("RSET", "250")
	c.cmd("MAIL FROM:<a@world.example>", "250")
	for i := range 101 {
		c.cmd(fmt.Sprintf("RCPT TO:<%d@full.example>", i), "452 4.2.2")
	}
	c.cmd("RCPT TO:<a@customer.example>", "250")
	c.cmd("RCPT TO:<b@full.example>", "421 4.7.0")
}
