package rulebook

import (
	"time"

	"bsmtpd/mail"
)

// windowSlots are the parts of a limit's period. A message counts for up to one of them longer, so that no stretch
// of that length has more than the limit.
const windowSlots = 30

// Stats is what a rule has done, on all nodes together.
type Stats struct {
	Matched  int64     `cbor:"1,keyasint,omitempty"` // messages that it kept or let pass, or refusals
	Deferred int64     `cbor:"2,keyasint,omitempty"` // refusals of a limit
	Last     mail.Time `cbor:"3,keyasint,omitempty"` // of either

	Slot       int64   `cbor:"4,keyasint,omitempty"` // of the first of Passed
	SlotCounts []int64 `cbor:"5,keyasint,omitempty"` // messages in that slot, and in those before it
}

func (s *Spec) slot(now mail.Time) int64 {
	return int64(now) / int64(s.Period/windowSlots/time.Microsecond)
}

// AtLimit reports whether a limit has no room for one more message.
func (s *Stats) AtLimit(spec *Spec, now mail.Time) bool {
	sum, age := int64(0), spec.slot(now)-s.Slot
	for i, n := range s.SlotCounts {
		if age+int64(i) <= windowSlots {
			sum += n
		}
	}
	return sum >= spec.Rate
}

// RecordAccepted counts a message that was taken.
func (s *Stats) RecordAccepted(spec *Spec, now mail.Time) {
	s.Matched, s.Last = s.Matched+1, now
	if spec.Action != Limit {
		return
	}
	if slot := spec.slot(now); slot > s.Slot || len(s.SlotCounts) == 0 {
		s.SlotCounts = append(make([]int64, min(max(slot-s.Slot, 1), windowSlots+1)), s.SlotCounts...)
		s.Slot, s.SlotCounts = slot, s.SlotCounts[:min(len(s.SlotCounts), windowSlots+1)]
	}
	s.SlotCounts[0]++
}
