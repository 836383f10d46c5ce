package relay

import (
	"bsmtpd/mail"
)

// Limit describes one of an account's sending limits and how much of it is used.
type Limit struct {
	Name  string // LimitMessages, LimitVolume or LimitRecipients
	Scope string // human-readable description of the mail it covers; empty for all mail

	Server string // the suspect server to which the limit applies, if any

	Used  int64
	Max   int64     // 0 means unlimited
	Until mail.Time // when sending is possible again; 0 if the limit is not reached
}

// Values of Limit.Name.
const (
	LimitMessages   = "messages"   // per RateWindow
	LimitVolume     = "volume"     // bytes per calendar month
	LimitRecipients = "recipients" // per message
)

// Limits returns an account's limits under plan p. They include a volume limit for each domain from which the
// account has sent this month, and a rate limit for each suspect server. A user mailbox shares its owner's limits.
func (r Reader) Limits(login mail.Login, p Plan, now mail.Time) ([]Limit, error) {
	account, err := chargedAccount(r.R, login)
	if err != nil {
		return nil, err
	}
	c, err := readRateCounters(r.R, account, now)
	if err != nil {
		return nil, err
	}
	rateLimit := func(scope string, w *window, limit int) Limit {
		l := Limit{Name: LimitMessages, Scope: scope, Used: int64(w.sum()), Max: int64(limit)}
		if limit > 0 && w.sum() >= limit {
			l.Until = w.availableAt(limit)
		}
		return l
	}
	out := []Limit{rateLimit("", &c.all, p.Messages), rateLimit("unknown senders", &c.unknown, p.UnknownSenderMessages)}
	for s := range r.Reputations(login, &err) {
		row, rerr := r.R.Get(clientKey(profilePrefix, s.Client))
		if rerr != nil {
			return nil, rerr
		}
		if h, ok := decodeProfile(row); ok && h.status(now) == Suspect {
			h.suspectWindow.advance(now)
			l := rateLimit("suspect server "+s.Client.String(), &h.suspectWindow, p.SuspectMessages)
			l.Server = s.Client.String()
			out = append(out, l)
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	err = nil
	for u := range r.Usage(account, MonthOf(now), &err) {
		if u.Out.Messages == 0 {
			continue
		}
		l := Limit{Name: LimitVolume, Scope: string(u.Domain), Used: u.Out.Bytes, Max: p.volumeLimit(&u.Usage)}
		if u.Domain == "" {
			l.Scope = "unknown senders"
		}
		if l.Max > 0 && l.Used >= l.Max {
			l.Until = nextMonth(now)
		}
		out = append(out, l)
	}
	return append(out, Limit{Name: LimitRecipients, Max: int64(p.MaxRecipients)}, Limit{Name: LimitRecipients, Scope: "unknown senders", Max: int64(p.RecipientLimit(true))}), err
}
