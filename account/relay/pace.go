package relay

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Pace is how much a client sends, as bursts are judged by it.
type Pace struct {
	Client Client
	Last   mail.Time // the hour in which it last sent begins then
	Usual  int       // recipients in the busiest hour of the weeks before this one, or of its first week
}

// Paces gives those of an account's clients that have ever sent. A row that is damaged is left out: the
// next message begins it anew.
func (r Reader) Paces(login mail.Login, err *error) iter.Seq[Pace] {
	return func(yield func(Pace) bool) {
		prefix := ofAccount(habitRows, login)
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			h, ok := readHabit(v)
			if !ok || h.hour == 0 {
				continue
			}
			if !yield(Pace{Client: Client{login, string(k[len(prefix):])}, Last: mail.Time(int64(h.hour) * hourMicros), Usual: int(h.before())}) {
				return
			}
		}
	}
}

// before is the busiest hour of whole weeks: that of a week which runs may be the flood that somebody
// looks at.
func (h *habit) before() (most uint32) {
	for i, p := range h.peaks {
		if uint32(i) != h.week%weeks {
			most = max(most, p)
		}
	}
	if most == 0 {
		return h.usual()
	}
	return most
}
