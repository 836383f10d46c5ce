package notice

import (
	"bsmtpd/delivery/mailgen"
	"bsmtpd/spool"
)

// OrderNotice composes a notice to the provider about a customer's order.
func (c Composer) OrderNotice(rcpts Recipients, account, offer, price, orderedBy string) (spool.Enqueue, []byte, error) {
	rcpts.Locale = mailgen.English
	d := c.newDraft(rcpts)
	d.Set("account", account)
	d.Set("offer", offer)
	d.Set("price", price)
	d.Set("by", orderedBy)
	d.Section("order-what")
	return d.finish("order", "order").encode()
}
