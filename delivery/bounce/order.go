package bounce

import (
	"fmt"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Ordered is a letter to the provider about what a customer has ordered.
func (v *Inviter) Ordered(who People, account, offer, price, by string) (spool.Enqueue, []byte, error) {
	now := v.Now()
	l := &letter{texts: sentences[English], host: v.Hostname, account: printable(account, true),
		more: []string{"{offer}", printable(offer, true), "{price}", printable(price, true), "{by}", printable(by, true)}}
	subject, err := l.sentence("subject-order")
	if err == nil {
		err = l.say(0, "order-what")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := notice(l, English, who, subject, fmt.Sprintf("<order.%s@%s>", mail.ID(now), v.Hostname), now)
	return letterTo(who, body), body, nil
}
