package staff

import (
	"net/url"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerHistory(s *web.Site) { s.HandleStaff("GET /history", showHistory) }

const historyPageSize = 50

// historyPage is the template data of the message history search.
type historyPage struct {
	web.Frame
	Fields       web.Fields // values of the search form
	Rows         []wire.Told
	NextURL      string
	First        string
	HasFilter    bool // a criterion other than the period is set
	Error        string
	Partial      bool     // the search timed out
	LocalDomains []string // the sending account's domains, to find its mail in other customers' histories
}

// periodsByHours maps the values of the "hours" form field to durations.
var periodsByHours = map[string]time.Duration{"1": time.Hour, "24": 24 * time.Hour, "168": 7 * 24 * time.Hour, "720": 30 * 24 * time.Hour}

// maxSenderDomains limits historyPage.LocalDomains.
const maxSenderDomains = 10

func showHistory(req *web.Request) error {
	p := &historyPage{Frame: web.Frame{Title: "History", Current: "history"}, Fields: web.Fields{Values: req.HTTP.URL.Query()}}
	f := wire.HistoryFilter{Account: mail.Login(req.Query("account")), To: req.Query("to"), From: req.Query("from"), Client: req.Query("client"), State: req.Query("state"), Way: req.Query("way"),
		MessageID: req.Query("message_id"), Subject: req.Query("subject")}
	if verdict := req.Query("verdict"); verdict != "" {
		f.Verdict = []string{verdict}
	}
	if f.MessageID != "" { // the form's default period would hide an older message
		p.Fields.Values.Set("hours", "all")
	} else if req.Query("hours") == "" && f.Account == "" {
		p.Fields.Values.Set("hours", "24")
	} else if f.Account != "" && req.Query("hours") == "" {
		p.Fields.Values.Set("hours", "all")
	}
	if d, ok := periodsByHours[p.Fields.Value("hours")]; ok {
		f.Since = time.Now().Add(-d)
	}
	if day, err := time.ParseInLocation("2006-01-02", req.Query("day"), req.Site.Zone); err == nil {
		f.Since, f.Until = day, day.AddDate(0, 0, 1)
	}
	for name, values := range p.Fields.Values {
		p.HasFilter = p.HasFilter || name != "after" && name != "hours" && values[0] != ""
	}
	if f.Way == "sent" && f.Account != "" {
		if a, err := req.API.Account(req.Ctx, f.Account); err == nil {
			for _, d := range a.Domains[:min(len(a.Domains), maxSenderDomains)] {
				p.LocalDomains = append(p.LocalDomains, string(d.Name))
			}
		}
	}
	next := ""
	rows, more, partial, err := searchWithTimeout(req, func(req *web.Request) ([]wire.Told, bool, error) {
		found, err := req.API.HistoryTold(req.Ctx, f, req.Query("after"), historyPageSize)
		next = found.Next
		return found.Rows, next != "", err
	})
	if kind := mail.KindOf(err); err != nil && (kind == mail.Invalid || kind == mail.NotFound) {
		p.Error = err.Error()
		return req.RenderStatus("history", wire.StatusOf(mail.Invalid), p)
	}
	if err != nil {
		return err
	}
	if p.Rows, p.Partial = rows, partial; more {
		p.NextURL = urlWith(req) + querySeparator(urlWith(req)) + url.Values{"after": {next}}.Encode()
	}
	if req.Query("after") != "" {
		p.First = urlWith(req)
	}
	return req.Render("history", p)
}
