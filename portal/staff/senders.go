package staff

import (
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

type sendersPageData struct {
	web.Frame
	Ranking wire.RelaySenders
	Minutes int
	Spans   []ranked
}

// ranked is a time over which senders are counted.
type ranked struct {
	Minutes int
	Name    string
}

var ranks = []ranked{{10, "10 minutes"}, {60, "hour"}, {24 * 60, "day"}}

// sendersPage answers "who sends too much now?".
func sendersPage(v *web.Request) error {
	p := &sendersPageData{Frame: web.Frame{Title: "Top senders", Current: "today"}, Minutes: 60, Spans: ranks}
	if n, err := strconv.Atoi(v.HTTP.FormValue("since")); err == nil && n > 0 && n <= 7*24*60 {
		p.Minutes = n
	}
	var err error
	if p.Ranking, err = v.API.RelaySenders(v.Ctx, time.Now().Add(-time.Duration(p.Minutes)*time.Minute), 50); err != nil {
		return err
	}
	p.At = p.Ranking.At
	return v.Render("senders", p)
}

// Server is the one that a link can be about; empty: there are several.
func (p *sendersPageData) Server(s wire.RelaySender) string {
	if len(s.Servers) == 1 {
		return s.Servers[0]
	}
	return ""
}
