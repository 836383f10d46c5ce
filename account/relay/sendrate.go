package relay

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// SendRate summarizes the sending history of a client, as recorded for burst detection.
type SendRate struct {
	Client     Client
	LastActive mail.Time // start of the hour in which it last sent mail
	HourlyPeak int       // recipients in the busiest hour of previous weeks, or else of this week
}

// SendRates iterates over the rates of an account's clients that have ever sent mail. It skips damaged records,
// which the client's next message overwrites.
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

// baseline returns the hourly peak of the completed weeks. The current week is used only if they have none, because
// it may contain the very flood that is being investigated.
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
