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
	var total history.Counts
	today := history.DayOf(h.Node.Now())
	since, err := h.firstDayWithData(login, today)
	if err != nil {
		return nil, err
	}
	out := wire.FilterStats{Since: formatDay(since)}
	for age := min(in.Days-1, int(today)); age >= 0; age-- {
		day := today - history.Day(age)
		var counts history.Counts
		for _, login := range logins {
			if day < since {
				break
			}
			own, err := h.Node.History().Counts(day, login)
			if err != nil {
				return nil, err
			}
			for verdict, n := range own {
				counts[verdict] += n
				total[verdict] += n
			}
		}
		out.Days = append(out.Days, wire.FilterDay{Date: formatDay(day), VerdictCounts: countsToWire(counts)})
	}
	out.Total = countsToWire(total)
	return endpoint.Respond(out), nil
}

func formatDay(d history.Day) string { return d.Start().Std().UTC().Format(time.DateOnly) }

// maxStatsDays is the longest period of the statistics.
const maxStatsDays = 366

// firstDayWithData returns the day on which the statistics of an account begin, or those of all mail if login is
// empty. Earlier days have expired, or precede the installation or the account.
func (h *HistoryHandler) firstDayWithData(login mail.Login, today history.Day) (history.Day, error) {
	day, err := h.Node.History().FirstCountedDay(today)
	if err != nil {
		return 0, err
	}
	day = max(day, today-min(today, maxStatsDays-1))
	if login != "" {
		account, err := h.Node.Directory().Account(login)
		if account == nil {
			return day, err
		}
		day = min(max(day, history.DayOf(account.Created)), today)
		if account.MovedIn != 0 { // its counts can be older than this cluster's
			return day, nil
		}
	}
	for ; day < today; day++ {
		if total, err := h.Node.History().Counts(day, ""); err != nil || total != (history.Counts{}) {
			return day, err
		}
	}
	return today, nil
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
