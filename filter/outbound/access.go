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
	if c.Foreign {
		return refuse("relay_case", 450, mail.Status{4, 7, 1}, "nothing is sent from this address while a case of its owner is open; the letter in his mailbox says what to do", "")
	}
	why := "your server is an open relay"
	if c.Abused {
		why = "there is a complaint"
	}
	return refuse("relay_case", 450, mail.Status{4, 7, 1},
		fmt.Sprintf("account %s sends nothing from here while case %d is open: %s; the letter in your mailbox says what to do", v.letter.Client.Login, c.Number, why), "")
}
