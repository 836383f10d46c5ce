package outbound

import (
	"context"
	"fmt"

	"bsmtpd/mail"
)

// checkAbuseCase puts off what a server sends while a case denies it the relay (A6). The customer's own mail waits in his
// queue among the spam, so none is refused for good. It is asked for recipients elsewhere alone: he can write to the
// provider, and the messages of a relay test arrive.
func (tx *transaction) checkAbuseCase(context.Context, mail.Address) error {
	if tx.checker.deps.OutboundBlock == nil {
		return nil
	}
	c, err := tx.checker.deps.OutboundBlock(tx.env.Client.Login, tx.env.Addr)
	if err != nil || c == nil {
		return err
	}
	if c.OtherAccount {
		return reject("relay_case", 450, mail.Status{4, 7, 1}, "sending from this address is suspended while its owner has an open abuse case; see the notification in the owner's mailbox", "")
	}
	reason := "your server is an open relay"
	if c.HasComplaint {
		reason = "a complaint was received"
	}
	return reject("relay_case", 450, mail.Status{4, 7, 1},
		fmt.Sprintf("account %s cannot send from this address while case %d is open: %s; see the notification in your mailbox", tx.env.Client.Login, c.Number, reason), "")
}
