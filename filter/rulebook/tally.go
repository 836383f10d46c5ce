package rulebook

import (
	"time"

	"bsmtpd/mail"
)

// slots are the parts of a limit's period. A message counts for up to one of them longer, so that no stretch
// of that length has more than the limit.
const slots = 30

// Tally is what a rule has done, on all nodes together.
type Tally struct {
	Matched int64     `cbor:"1,keyasint,omitempty"` // messages that it kept or let pass, or refusals
	PutOff  int64     `cbor:"2,keyasint,omitempty"` // refusals of a limit
	Last    mail.Time `cbor:"3,keyasint,omitempty"` // of either

	Slot   int64   `cbor:"4,keyasint,omitempty"` // of the first of Passed
	Passed []int64 `cbor:"5,keyasint,omitempty"` // messages in that slot, and in those before it
}

func (t *Terms) slot(now mail.Time) int64 { return int64(now) / int64(t.Period/slots/time.Microsecond) }

// Full reports whether a limit has no room for one more message.
func (t *Tally) Full(of *Terms, now mail.Time) bool {
	sum, old := int64(0), of.slot(now)-t.Slot
	for i, n := range t.Passed {
		if old+int64(i) <= slots {
			sum += n
		}
	}
	return sum >= of.Rate
}

// Pass counts a message that was taken.
func (t *Tally) Pass(of *Terms, now mail.Time) {
	t.Matched, t.Last = t.Matched+1, now
	if of.Action != Limit {
		return
	}
	if slot := of.slot(now); slot > t.Slot || len(t.Passed) == 0 {
		t.Passed = append(make([]int64, min(max(slot-t.Slot, 1), slots+1)), t.Passed...)
		t.Slot, t.Passed = slot, t.Passed[:min(len(t.Passed), slots+1)]
	}
	t.Passed[0]++
}
