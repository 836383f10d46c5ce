package rulebook

import (
	"time"

	"bsmtpd/mail"
)

// windowSlots is the number of slots in a rate limit's sliding window. A message counts for up to one slot longer
// than the period, so that no interval of the period's length exceeds the limit.
const windowSlots = 30

// Stats holds the cluster-wide counters of a rule.
type Stats struct {
	Matched  int64     `cbor:"1,keyasint,omitempty"` // messages held, suspended, refused or accepted within a limit
	Deferred int64     `cbor:"2,keyasint,omitempty"` // deferrals by a limit rule
	Last     mail.Time `cbor:"3,keyasint,omitempty"` // time of the last match or deferral

	Slot       int64   `cbor:"4,keyasint,omitempty"` // the slot number of SlotCounts[0]
	SlotCounts []int64 `cbor:"5,keyasint,omitempty"` // accepted messages per slot, newest first
}

func (s *Spec) slot(now mail.Time) int64 {
	return int64(now) / int64(s.Period/windowSlots/time.Microsecond)
}

// AtLimit reports whether another message would exceed the rate limit of spec.
func (s *Stats) AtLimit(spec *Spec, now mail.Time) bool {
	sum, age := int64(0), spec.slot(now)-s.Slot
	for i, n := range s.SlotCounts {
		if age+int64(i) <= windowSlots {
			sum += n
		}
	}
	return sum >= spec.Rate
}

// RecordAccepted counts an accepted message that matched the rule.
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
