package tracking

import (
	"context"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

func (h *HistoryHandler) getFilterStats(ctx context.Context, in *struct {
	Account mail.Login `query:"account" doc:"count only this account's mail"`
	Days    int        `query:"days" minimum:"1" maximum:"366" default:"14" doc:"number of days, including today"`
}) (*endpoint.Response[wire.FilterStats], error) {
	login, err := h.selectAccount(endpoint.CallerOf(ctx), in.Account)
	if err != nil {
		return nil, err
	}
	mailboxes, err := h.Node.Directory().MailboxLogins(login)
	if err != nil {
		return nil, err
	}
	logins := append(mailboxes, login)
	var out wire.FilterStats
	var total history.Counts
	today := history.DayOf(h.Node.Now())
	for age := min(in.Days-1, int(today)); age >= 0; age-- {
		day := today - history.Day(age)
		var counts history.Counts
		for _, login := range logins {
			own, err := h.Node.History().Counts(day, login)
			if err != nil {
				return nil, err
			}
			for verdict, n := range own {
				counts[verdict] += n
				total[verdict] += n
			}
		}
		out.Days = append(out.Days, wire.FilterDay{Date: day.Start().Std().UTC().Format(time.DateOnly), VerdictCounts: countsToWire(counts)})
	}
	out.Total = countsToWire(total)
	return &endpoint.Response[wire.FilterStats]{Body: out}, nil
}

// selectAccount returns the account that a request names, or else the one to which the caller is restricted. It
// returns "" for all accounts.
func (h *HistoryHandler) selectAccount(c endpoint.Caller, requested mail.Login) (mail.Login, error) {
	if requested == "" {
		return c.Account, nil
	}
	login, err := endpoint.ParseLogin(string(requested))
	if err != nil {
		return "", err
	}
	if !c.CanSee(login) {
		return "", c.NotFoundError()
	}
	return login, queues.CheckAccountExists(h.Node.Directory(), &wire.Filter{Account: login})
}

func countsToWire(c history.Counts) wire.VerdictCounts {
	return wire.VerdictCounts{Clean: c[history.Accept], Tagged: c[history.Tag], Quarantined: c[history.Quarantine], Rejected: c[history.Reject], Deferred: c[history.Defer]}
}
