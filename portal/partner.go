package portal

import (
	"sync"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

const broughtShown = 50

type partnerPage struct {
	Frame
	Rows []brought
	Next string
}

// brought is a customer of a partner.
type brought struct {
	wire.Account
	Verdict wire.Verdict
	Says    string
	Waits   int64
}

func partner(v *visit) error {
	if v.me.Role != "partner" {
		return noPage()
	}
	p := &partnerPage{Frame: Frame{Title: v.say("menu.partner"), Current: "partner"}}
	rows, more, err := all(v.api.Accounts(v.ctx, clientPage(v.query("after"), broughtShown+1)), broughtShown)
	if err != nil {
		return err
	}
	if more {
		p.Next = v.further(string(rows[broughtShown-1].Login))
	}
	p.Rows = make([]brought, len(rows))
	var wg sync.WaitGroup
	at := make(chan int)
	for range 8 {
		wg.Go(func() {
			for i := range at {
				p.Rows[i] = v.howIs(rows[i])
			}
		})
	}
	for i := range rows {
		at <- i
	}
	close(at)
	wg.Wait()
	return v.show("partner", p)
}

// howIs asks nobody outside: the page is about many.
func (v *visit) howIs(a wire.Account) brought {
	b := brought{Account: a, Verdict: wire.OK}
	e, err := v.api.For(a.Login).ExplainTo(v.ctx, a.Login, v.lang, false, false)
	if err != nil {
		b.Verdict, b.Says = wire.Skipped, ""
		if mail.KindOf(err) == mail.NotFound {
			b.Says = v.errorText(err)
		}
		return b
	}
	if e.Queue != nil {
		b.Waits = e.Queue.Messages
	}
	if found := attention(&e); len(found) > 0 {
		b.Verdict, b.Says = found[0].Verdict, v.ofCustomer(found[0].Name, a.Login)
	}
	return b
}

// ofCustomer is a finding as somebody else reads it: explanations speak to the customer.
func (v *visit) ofCustomer(check string, login mail.Login) string {
	if name := "partner.found-" + check; v.has(name) {
		return v.say(name, "account", string(login))
	}
	return v.say("partner.found-other", "account", string(login))
}
