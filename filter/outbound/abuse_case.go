package outbound

import (
	"context"
	"fmt"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// checkAbuseCase defers mail from a server that an open abuse case bars from relaying (guarantee A6). It never
// rejects permanently, because the customer's legitimate mail is in that server's queue along with the spam. It
// applies only to remote recipients, so the customer can still write to the provider, and relay test messages still
// arrive.
func (tx *transaction) checkAbuseCase(context.Context, mail.Address) error {
	if tx.checker.deps.OutboundBlock == nil {
		return nil
	}
	customer, err := tx.customer()
	if err != nil {
		return err
	}
	c, err := tx.checker.deps.OutboundBlock(customer, tx.env.Addr)
	if err != nil || c == nil {
		return err
	}
	if c.OtherAccount || customer != tx.env.Client.Login {
		return reject(relay.ReasonOpenCase, policy.CauseOther, 450, mail.Status{4, 7, 1},
			"sending from this address is suspended while its owner has an open abuse case; see the notification in the owner's mailbox", "")
	}
	reason := "your server is an open relay"
	if c.HasComplaint {
		reason = "a complaint was received"
	} else if c.Listed && c.OpenRelayForm == 0 {
		reason = "your server is listed as an open relay"
	}
	return reject(relay.ReasonOpenCase, policy.CauseOther, 450, mail.Status{4, 7, 1},
		fmt.Sprintf("account %s cannot send from this address while case %d is open: %s; see the notification in your mailbox", tx.env.Client.Login, c.Number, reason), "")
}
