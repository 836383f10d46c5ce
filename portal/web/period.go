package web

import (
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Period returns the times from the start of the day in the form field "since" to the end of the day in "until", in
// the portal's time zone. An empty field gives the zero time. An invalid one is an error, because ignoring it would
// widen an action on all matching messages.
func (req *Request) Period() (since, until time.Time, err error) {
	if since, err = req.dateField("since"); err != nil {
		return since, until, err
	}
	if until, err = req.dateField("until"); !until.IsZero() {
		until = until.AddDate(0, 0, 1).Add(-time.Microsecond)
		if until.Before(since) {
			err = mail.Fail(mail.Invalid, req.Text("list.bad-range"))
		}
	}
	return since, until, err
}

func (req *Request) dateField(name string) (time.Time, error) {
	text := strings.TrimSpace(req.HTTP.FormValue(name))
	if text == "" {
		return time.Time{}, nil
	}
	day, err := time.ParseInLocation(time.DateOnly, text, req.Site.Zone)
	if err != nil || day.Unix() < 0 {
		return time.Time{}, mail.Fail(mail.Invalid, req.Text("list.bad-date"))
	}
	return day, nil
}

// ChartPeriods describes the periods that a chart offers.
type ChartPeriods struct {
	Param   string // the query parameter, which is also the unit: one of chartParams
	Anchor  string // ID of the chart's heading
	Choices []int
}

// chartParams lists the query parameters of all period selectors.
var chartParams = []string{"hours", "days"}

// PeriodLink is one choice in the template "period-selector".
type PeriodLink struct {
	Label, URL string
	Current    bool
}

// Selected returns the period in the request's URL, or fallback if that is not one of the choices.
func (p ChartPeriods) Selected(req *Request, fallback int) int {
	if n, _ := strconv.Atoi(req.Query(p.Param)); slices.Contains(p.Choices, n) {
		return n
	}
	return fallback
}

// Label returns the name of a period, such as "7 days".
func (p ChartPeriods) Label(req *Request, n int) string {
	unit := p.Param
	if unit == "hours" && n > 24 {
		unit, n = "days", n/24
	}
	return req.Text("period."+unit, "n", strconv.Itoa(n))
}

// Links returns the selector. Each link returns to the chart, and keeps the periods of the page's other charts.
func (p ChartPeriods) Links(req *Request, selected int) (links []PeriodLink) {
	q := url.Values{}
	for _, name := range chartParams {
		if value := req.Query(name); value != "" {
			q.Set(name, value)
		}
	}
	for _, n := range p.Choices {
		q.Set(p.Param, strconv.Itoa(n))
		links = append(links, PeriodLink{p.Label(req, n), "?" + q.Encode() + "#" + p.Anchor, n == selected})
	}
	return links
}
