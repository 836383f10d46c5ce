package staff

import (
	"math"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// sendersPage is the template data of the top senders page.
type sendersPage struct {
	web.Frame
	Ranking wire.RelaySenders
	Pager   web.Pager
	Minutes int
	Periods []rankingPeriod
}

// rankingPeriod is a period over which senders are ranked.
type rankingPeriod struct {
	Minutes int
	Name    string
}

var rankingPeriods = []rankingPeriod{{10, "10 minutes"}, {60, "hour"}, {24 * 60, "day"}}

const sendersPageSize = 50

// showTopSenders lists the customers who have recently sent the most outbound mail.
func showTopSenders(req *web.Request) error {
	p := &sendersPage{Title: "Top senders", Current: "dashboard", Minutes: 60, Periods: rankingPeriods}
	if n, err := strconv.Atoi(req.HTTP.FormValue("since")); err == nil && n > 0 && n <= 7*24*60 {
		p.Minutes = n
	}
	var err error
	if p.Ranking, err = req.API.RelaySenders(req.Ctx, time.Now().Add(-time.Duration(p.Minutes)*time.Minute), math.MaxInt32); err != nil {
		return err
	}
	senders := func(yield func(wire.RelaySender, error) bool) {
		for _, s := range p.Ranking.Senders {
			if !yield(s, nil) {
				return
			}
		}
	}
	if p.Ranking.Senders, p.Pager, err = web.Paginate(req, "/senders", senders, sendersPageSize); err != nil {
		return err
	}
	p.At = p.Ranking.At
	return req.Render("senders", p)
}

// Server returns the sender's server for use in links, or "" unless there is exactly one.
func (p *sendersPage) Server(s wire.RelaySender) string {
	if len(s.Servers) == 1 {
		return s.Servers[0]
	}
	return ""
}
