package portal

import (
	"strconv"
	"time"

	"bsmtpd/api/wire"
)

type sendersPageData struct {
	Frame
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
func sendersPage(v *visit) error {
	p := &sendersPageData{Frame: Frame{Title: "Top senders", Current: "today"}, Minutes: 60, Spans: ranks}
	if n, err := strconv.Atoi(v.r.FormValue("since")); err == nil && n > 0 && n <= 7*24*60 {
		p.Minutes = n
	}
	var err error
	if p.Ranking, err = v.api.RelaySenders(v.ctx, time.Now().Add(-time.Duration(p.Minutes)*time.Minute), 50); err != nil {
		return err
	}
	p.At = p.Ranking.At
	return v.show("senders", p)
}

// Server is the one that a link can be about; empty: there are several.
func (p *sendersPageData) Server(s wire.RelaySender) string {
	if len(s.Servers) == 1 {
		return s.Servers[0]
	}
	return ""
}
