package machine

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// placeOrder generates a customer's order for a larger quota, sometimes without a notice.
func (g *accountGenerator) placeOrder() proposal {
	c := machine.PlaceOrder{Put: g.putAccount(pick(g.rng, logins...), pick(g.rng, int64(0), 4000, 8000)).payload.(directory.PutAccounts), Offer: "More room", Price: "2.50 a month"}
	body := []byte(fmt.Sprintf("an order %d", g.seq))
	if g.rng.IntN(4) == 0 {
		return proposal{payload: c}
	}
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: "out/x.example", To: []mail.Recipient{{Address: "sales@x.example"}}}}}
	return proposal{c, body}
}

func (m *model) placeOrder(index uint64, c machine.PlaceOrder, body []byte, r machine.Reply) {
	it := c.Put.Items[0]
	if _, exists := m.accounts[it.Account.Login]; exists && it.IfVersion == 0 {
		expectErr(r.Err, true, mail.Exists)
		return
	}
	expectErr(r.Err, false, mail.Other)
	m.putAccounts(c.Put, []directory.PutResult{{}})
	if len(c.Notice.Targets) > 0 {
		m.spool.ignoreQuota = true
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
		m.spool.ignoreQuota = false
	}
}
