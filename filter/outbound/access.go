package outbound

import (
	"context"
	"fmt"

	"bsmtpd/mail"
)

// cleared puts off what a server sends while a case denies it the relay (A6). The customer's own mail waits in his
// queue among the spam, so none is refused for good. It is asked for recipients elsewhere alone: he can write to the
// provider, and the messages of a relay test arrive.
func (v *visit) cleared(context.Context, mail.Address) error {
	if v.desk.deps.Denies == nil {
		return nil
	}
	c, err := v.desk.deps.Denies(v.letter.Client.Login, v.letter.Addr)
	if err != nil || c == nil {
		return err
	}
	if c.OtherAccount {
		return refuse("relay_case", 450, mail.Status{4, 7, 1}, "sending from this address is suspended while its owner has an open abuse case; see the notification in the owner's mailbox", "")
	}
	why := "your server is an open relay"
	if c.HasComplaint {
		why = "a complaint was received"
	}
	return refuse("relay_case", 450, mail.Status{4, 7, 1},
		fmt.Sprintf("account %s cannot send from this address while case %d is open: %s; see the notification in your mailbox", v.letter.Client.Login, c.Number, why), "")
}
