package relay

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// SendRate is how much a client sends, as bursts are judged by it.
type SendRate struct {
	Client     Client
	LastActive mail.Time // the hour in which it last sent begins then
	HourlyPeak int       // recipients in the busiest hour of the weeks before this one, or of its first week
}

// SendRates gives those of an account's clients that have ever sent. A row that is damaged is left out: the
// next message begins it anew.
func (r Reader) SendRates(login mail.Login, err *error) iter.Seq[SendRate] {
	return func(yield func(SendRate) bool) {
		prefix := accountKey(profilePrefix, login)
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			p, ok := decodeProfile(v)
			if !ok || p.hour == 0 {
				continue
			}
			if !yield(SendRate{Client: Client{login, string(k[len(prefix):])}, LastActive: mail.Time(int64(p.hour) * hourMicros), HourlyPeak: int(p.baseline())}) {
				return
			}
		}
	}
}

// baseline is the busiest hour of whole weeks: that of a week which runs may be the flood that somebody
// looks at.
func (p *sendProfile) baseline() (peak uint32) {
	for i, n := range p.peaks {
		if uint32(i) != p.week%historyWeeks {
			peak = max(peak, n)
		}
	}
	if peak == 0 {
		return p.peak()
	}
	return peak
}
