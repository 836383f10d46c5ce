package customer

import (
	"sync"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const broughtShown = 50

type partnerPage struct {
	web.Frame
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

func partner(v *web.Request) error {
	if v.Me.Role != "partner" {
		return web.NotFound()
	}
	p := &partnerPage{Frame: web.Frame{Title: v.Text("menu.partner"), Current: "partner"}}
	rows, more, err := web.Collect(v.API.Accounts(v.Ctx, web.ClientPage(v.Query("after"), broughtShown+1)), broughtShown)
	if err != nil {
		return err
	}
	if more {
		p.Next = further(v, string(rows[broughtShown-1].Login))
	}
	p.Rows = make([]brought, len(rows))
	var wg sync.WaitGroup
	at := make(chan int)
	for range 8 {
		wg.Go(func() {
			for i := range at {
				p.Rows[i] = howIs(v, rows[i])
			}
		})
	}
	for i := range rows {
		at <- i
	}
	close(at)
	wg.Wait()
	return v.Render("partner", p)
}

// howIs asks nobody outside: the page is about many.
func howIs(v *web.Request, a wire.Account) brought {
	b := brought{Account: a, Verdict: wire.OK}
	e, err := v.API.For(a.Login).ExplainTo(v.Ctx, a.Login, v.Lang, false, false)
	if err != nil {
		b.Verdict, b.Says = wire.Skipped, ""
		if mail.KindOf(err) == mail.NotFound {
			b.Says = v.ErrorText(err)
		}
		return b
	}
	if e.Queue != nil {
		b.Waits = e.Queue.Messages
	}
	if found := attention(&e); len(found) > 0 {
		b.Verdict, b.Says = found[0].Verdict, ofCustomer(v, found[0].Name, a.Login)
	}
	return b
}

// ofCustomer is a finding as somebody else reads it: explanations speak to the customer.
func ofCustomer(v *web.Request, check string, login mail.Login) string {
	if name := "partner.found-" + check; v.HasText(name) {
		return v.Text(name, "account", string(login))
	}
	return v.Text("partner.found-other", "account", string(login))
}
