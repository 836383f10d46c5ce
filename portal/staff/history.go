package staff

import (
	"net/url"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func historyPages(s *web.Site) { s.HandleStaff("GET /history", historyPage) }

const historyShown = 50 // on a page

type historyPageData struct {
	web.Frame
	Fields web.Fields // of the filter
	Rows   []wire.Told
	More   string
	First  string
	Any    bool // something is asked for
	Wrong  string
	Part   bool     // time was up before the end
	Within []string // his domains: what he has sent to other customers stands with them
}

// times are the stretches that can be chosen, in hours.
var times = map[string]time.Duration{"1": time.Hour, "24": 24 * time.Hour, "168": 7 * 24 * time.Hour, "720": 30 * 24 * time.Hour}

// maxWithin bounds them.
const maxWithin = 10

func historyPage(v *web.Request) error {
	p := &historyPageData{Frame: web.Frame{Title: "History", Current: "history"}, Fields: web.Fields{Values: v.HTTP.URL.Query()}}
	f := wire.HistoryFilter{Account: mail.Login(v.Query("account")), To: v.Query("to"), From: v.Query("from"), Client: v.Query("client"), State: v.Query("state"), Way: v.Query("way")}
	if verdict := v.Query("verdict"); verdict != "" {
		f.Verdict = []string{verdict}
	}
	if v.Query("hours") == "" && f.Account == "" {
		p.Fields.Values.Set("hours", "24")
	} else if f.Account != "" && v.Query("hours") == "" {
		p.Fields.Values.Set("hours", "all")
	}
	if d, ok := times[p.Fields.Of("hours")]; ok {
		f.Since = time.Now().Add(-d)
	}
	if day, err := time.ParseInLocation("2006-01-02", v.Query("day"), v.Site.Zone); err == nil {
		f.Since, f.Until = day, day.AddDate(0, 0, 1)
	}
	for name, values := range p.Fields.Values {
		p.Any = p.Any || name != "after" && name != "hours" && values[0] != ""
	}
	if f.Way == "sent" && f.Account != "" {
		if a, err := v.API.Account(v.Ctx, f.Account); err == nil {
			for _, d := range a.Domains[:min(len(a.Domains), maxWithin)] {
				p.Within = append(p.Within, string(d.Name))
			}
		}
	}
	next := ""
	rows, more, part, err := within(v, func(v *web.Request) ([]wire.Told, bool, error) {
		found, err := v.API.HistoryTold(v.Ctx, f, v.Query("after"), historyShown)
		next = found.Next
		return found.Rows, next != "", err
	})
	if kind := mail.KindOf(err); err != nil && (kind == mail.Invalid || kind == mail.NotFound) {
		p.Wrong = err.Error()
		return v.RenderStatus("history", wire.StatusOf(mail.Invalid), p)
	}
	if err != nil {
		return err
	}
	if p.Rows, p.Part = rows, part; more {
		p.More = urlWith(v) + mark(urlWith(v)) + url.Values{"after": {next}}.Encode()
	}
	if v.Query("after") != "" {
		p.First = urlWith(v)
	}
	return v.Render("history", p)
}
