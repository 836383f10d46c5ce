package staff

import (
	"net/http"
	"net/url"
	"slices"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerHistory(s *web.Site) {
	s.HandleStaff("GET /history", showHistory)
	s.HandleStaffForm("send-mirror", "/messages/{id}/again/{domain}", deliverAgain, deliverAgain)
}

const historyPageSize = 50

// historyPage is the template data of the message history search.
type historyPage struct {
	web.Frame
	Fields       web.Fields // values of the search form
	Rows         []wire.MergedHistoryRow
	NextURL      string
	First        string
	HasFilter    bool // a criterion other than the period is set
	Error        string
	AllTimeURL   string   // the same search without a period; empty if it has none
	Partial      bool     // the search timed out
	WaitURL      string   // see waitURL
	MoreDomains  int      // number of domains beyond LocalDomains
	LocalDomains []string // the sending account's domains, to find its mail in other customers' histories
}

// periodsByHours maps the values of the "hours" form field to durations.
var periodsByHours = map[string]time.Duration{"1": time.Hour, "24": 24 * time.Hour, "168": 7 * 24 * time.Hour, "720": 30 * 24 * time.Hour}

// maxSenderDomains limits historyPage.LocalDomains.
const maxSenderDomains = 10

// readHistoryForm returns the filter of the search form, and selects the effective period in the form.
func readHistoryForm(req *web.Request) (_ wire.HistoryFilter, err error) {
	form := req.HTTP.Form
	f := wire.HistoryFilter{Account: mail.Login(req.Query("account")), To: req.Query("to"), From: req.Query("from"), Client: req.Query("client"), State: req.Query("state"), Way: req.Query("way"),
		MessageID: req.Query("message_id"), Subject: req.Query("subject")}
	if verdict := req.Query("verdict"); verdict != "" {
		f.Verdict = []string{verdict}
	}
	if day := req.Query("day"); day != "" { // short for a range of one day
		form.Set("since", day)
		form.Set("until", day)
	}
	f.Since, f.Until, err = req.Period()
	d, recent := periodsByHours[req.Query("hours")]
	switch {
	case err != nil || !f.Since.IsZero() || !f.Until.IsZero():
		form.Set("hours", "dates")
	case f.MessageID != "": // the form's default period would hide an older message
		form.Set("hours", "all")
	case recent:
		f.Since = time.Now().Add(-d)
	case req.Query("hours") == "" && f.Account == "":
		form.Set("hours", "24")
		f.Since = time.Now().Add(-periodsByHours["24"])
	default:
		form.Set("hours", "all")
	}
	return f, err
}

func showHistory(req *web.Request) error {
	req.HTTP.ParseForm() // malformed parameters are ignored, as in Query
	p := &historyPage{Title: "History", Current: "history", Fields: web.Fields{Values: req.HTTP.Form}}
	f, err := readHistoryForm(req)
	switch {
	case err != nil:
	case req.WantsCSV():
		err = req.ExportHistory(f)
	default:
		err = renderHistory(req, p, f)
	}
	if kind := mail.KindOf(err); err != nil && (kind == mail.Invalid || kind == mail.NotFound) {
		p.Error = err.Error()
		return req.RenderStatus("history", wire.StatusOf(mail.Invalid), p)
	}
	return err
}

func renderHistory(req *web.Request, p *historyPage, f wire.HistoryFilter) error {
	for name, values := range p.Fields.Values {
		p.HasFilter = p.HasFilter || !slices.Contains([]string{"after", "hours", "since", "until", "day", "wait"}, name) && values[0] != ""
	}
	if f.Way == "sent" && f.Account != "" {
		if a, err := req.API.Account(req.Ctx, f.Account); err == nil {
			for _, d := range a.Domains[:min(len(a.Domains), maxSenderDomains)] {
				p.LocalDomains = append(p.LocalDomains, string(d.Name))
			}
			p.MoreDomains = len(a.Domains) - len(p.LocalDomains)
		}
	}
	next := ""
	rows, more, partial, err := searchWithTimeout(req, func(req *web.Request) ([]wire.MergedHistoryRow, bool, error) {
		found, err := req.API.MergedHistory(req.Ctx, f, req.Query("after"), historyPageSize)
		next = found.Next
		return found.Rows, next != "", err
	})
	if err != nil {
		return err
	}
	if p.Rows, p.Partial, p.WaitURL = rows, partial, waitURL(req); more {
		p.NextURL = urlWith(req, "after", next)
	}
	if req.Query("after") != "" {
		p.First = urlWith(req)
	}
	if p.Fields.Value("hours") != "all" {
		p.AllTimeURL = urlWith(req, "hours", "all", "since", "", "until", "", "day", "")
	}
	return req.Render("history", p)
}

// deliverAgainPage is the template data of the page that prompts for the mirror password to resend one message.
type deliverAgainPage struct {
	web.Frame
	ID, Back string
	Domain   mail.Domain
	Fields   web.Fields
}

// deliverAgain resends one message from its mirror copy, after prompting for the mirror password.
func deliverAgain(req *web.Request) error {
	id, domain := req.HTTP.PathValue("id"), mail.Domain(req.HTTP.PathValue("domain"))
	p := &deliverAgainPage{Title: "Deliver again", Current: "history", ID: id, Domain: domain, Back: "/messages/" + url.PathEscape(id)}
	resend := wire.SendMirror{ID: id, DryRun: req.HTTP.Method != http.MethodPost}
	if !resend.DryRun {
		resend.Password = req.Form("password")
	}
	switch count, err := req.API.SendMirror(req.Ctx, domain, resend); {
	case err != nil && resend.DryRun:
		return err
	case err == nil && count.Send == 0:
		return req.Caution(p.Back, "This message is already waiting for delivery.")
	case err != nil:
		return req.RenderFormError("message-resend", p, &p.Fields, err)
	case resend.DryRun:
		return req.Render("message-resend", p)
	}
	return req.Confirm(p.Back, "The message is being delivered again. It gets a new entry in the history.")
}
