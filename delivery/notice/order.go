package notice

import (
	"fmt"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// OrderNotice composes a notice to the provider about a customer's order.
func (c *PortalComposer) OrderNotice(rcpts Recipients, account, offer, price, orderedBy string) (spool.Enqueue, []byte, error) {
	now := c.Now()
	text := &mailgen.Text{Catalog: catalogs[mailgen.English], Host: c.Hostname, Account: mailgen.Printable(account, true),
		Placeholders: []string{"{offer}", mailgen.Printable(offer, true), "{price}", mailgen.Printable(price, true), "{by}", mailgen.Printable(orderedBy, true)}}
	subject, err := text.Sentence("subject-order")
	if err == nil {
		err = text.Add(0, "order-what")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(text, mailgen.English, rcpts, subject, fmt.Sprintf("<order.%s@%s>", mail.ID(now), c.Hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}
