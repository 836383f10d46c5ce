package relay

import (
	"bsmtpd/mail"
)

// Limit is one that an account has, and how much of it is used.
type Limit struct {
	Name string // messages, volume, recipients, and whose
	Of   string // which of them, for people; empty: all

	Server string // that is suspect, and has this limit alone

	Used  int64
	Most  int64     // 0: any
	Until mail.Time // it is reached, and there is room again from then on; 0: there is room
}

// Names of limits.
const (
	LimitMessages   = "messages"   // in Span
	LimitVolume     = "volume"     // bytes in this month
	LimitRecipients = "recipients" // of one message
)

// Limits are those of an account, by the plan that it has. Each domain in whose name it has sent
// this month has one, and each server that is suspect.
func (r Reader) Limits(login mail.Login, p Plan, now mail.Time) ([]Limit, error) {
	c, err := readCounts(r.R, login, now)
	if err != nil {
		return nil, err
	}
	counted := func(of string, w *window, most int) Limit {
		l := Limit{Name: LimitMessages, Of: of, Used: int64(w.sum()), Most: int64(most)}
		if most > 0 && w.sum() >= most {
			l.Until = w.room(most)
		}
		return l
	}
	out := []Limit{counted("", &c.all, p.Messages), counted("unknown senders", &c.unknown, p.Unknown)}
	for s := range r.Standings(login, &err) {
		row, rerr := r.R.Get(serverRow(habitRows, s.Client))
		if rerr != nil {
			return nil, rerr
		}
		if h, ok := readHabit(row); ok && h.status(now) == Suspect {
			h.doubts.at(now)
			l := counted("suspect server "+s.Client.String(), &h.doubts, p.Suspect)
			l.Server = s.Client.String()
			out = append(out, l)
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	err = nil
	for u := range r.Used(login, MonthOf(now), &err) {
		if u.Out.Messages == 0 {
			continue
		}
		l := Limit{Name: LimitVolume, Of: string(u.Domain), Used: u.Out.Bytes, Most: p.volume(&u.Usage)}
		if u.Domain == "" {
			l.Of = "unknown senders"
		}
		if l.Most > 0 && l.Used >= l.Most {
			l.Until = nextMonth(now)
		}
		out = append(out, l)
	}
	return append(out, Limit{Name: LimitRecipients, Most: int64(p.To)}, Limit{Name: LimitRecipients, Of: "unknown senders", Most: int64(p.Recipients(true))}), err
}
