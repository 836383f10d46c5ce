package notice

import (
	"fmt"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Ordered is a letter to the provider about what a customer has ordered.
func (v *Inviter) Ordered(who People, account, offer, price, by string) (spool.Enqueue, []byte, error) {
	now := v.Now()
	l := &mailgen.Text{Catalog: sentences[mailgen.English], Host: v.Hostname, Account: mailgen.Printable(account, true),
		Placeholders: []string{"{offer}", mailgen.Printable(offer, true), "{price}", mailgen.Printable(price, true), "{by}", mailgen.Printable(by, true)}}
	subject, err := l.Sentence("subject-order")
	if err == nil {
		err = l.Add(0, "order-what")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(l, mailgen.English, who, subject, fmt.Sprintf("<order.%s@%s>", mail.ID(now), v.Hostname), now)
	return letterTo(who, body), body, nil
}
