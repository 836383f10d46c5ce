package web

import (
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
