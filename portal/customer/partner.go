package customer

import (
	"sync"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const partnerPageSize = 50

// partnerPage is the template data for a partner's customer list.
type partnerPage struct {
	web.Frame
	Rows []customerStatus
	Next string
}

// customerStatus is one row of a partner's customer list.
type customerStatus struct {
	wire.Account
	Verdict wire.Verdict
	Summary string
	Queued  int64
}

func showPartner(req *web.Request) error {
	if req.Me.Role != "partner" {
		return web.NotFound()
	}
	p := &partnerPage{Title: req.Text("menu.partner"), Current: "partner"}
	rows, more, err := web.Collect(req.API.Accounts(req.Ctx, web.ClientPage(req.Query("after"), partnerPageSize+1)), partnerPageSize)
	if err != nil {
		return err
	}
	if more {
		p.Next = nextPageURL(req, string(rows[partnerPageSize-1].Login))
	}
	p.Rows = make([]customerStatus, len(rows))
	var wg sync.WaitGroup
	indexes := make(chan int)
	for range 8 {
		wg.Go(func() {
			for i := range indexes {
				p.Rows[i] = loadCustomerStatus(req, rows[i])
			}
		})
	}
	for i := range rows {
		indexes <- i
	}
	close(indexes)
	wg.Wait()
	return req.Render("partner", p)
}

// loadCustomerStatus returns a customer's most severe inbound problem. It skips DNS lookups and probes, because the
// page lists many customers.
func loadCustomerStatus(req *web.Request, a wire.Account) customerStatus {
	status := customerStatus{Account: a, Verdict: wire.OK}
	e, err := req.API.For(a.Login).ExplainTo(req.Ctx, a.Login, req.Lang, false, false)
	if err != nil {
		status.Verdict, status.Summary = wire.Skipped, ""
		if mail.KindOf(err) == mail.NotFound {
			status.Summary = req.ErrorText(err)
		}
		return status
	}
	if e.Queue != nil {
		status.Queued = e.Queue.Messages
	}
	if warnings := inboundWarnings(&e); len(warnings) > 0 {
		status.Verdict, status.Summary = warnings[0].Verdict, partnerWarningText(req, warnings[0].Name, a.Login)
	}
	return status
}

// partnerWarningText returns the text of a failed check for a partner. The API's text is unsuitable because it
// addresses the customer as "you".
func partnerWarningText(req *web.Request, check string, login mail.Login) string {
	if name := "partner.found-" + check; req.HasText(name) {
		return req.Text(name, "account", string(login))
	}
	return req.Text("partner.found-other", "account", string(login))
}
