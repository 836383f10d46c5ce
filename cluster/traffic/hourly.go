package traffic

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

const (
	windowHours = 30 * 24 // the number of hours for which counts are kept
	hourMinutes = 60
	hoursKey    = spool.TrafficPrefix + "/hours"
)

// hourly holds a Counter's sums by hour. An hour is written once, when a later one gets its first mail. Until then, a
// restart recomputes it from the minutes.
//
//	own/flow/hours           as varints: -open, since
//	own/flow/hours<slot, 2>  one hour, as varints: -minute, in, out, quarantined, rejected
//
// The first number is negative, because builds that keep only minutes skip such records.
type hourly struct {
	buckets [windowHours]bucket
	since   int64 // the minute before which the sums are incomplete, in addition to Counter.since
	open    int64 // first minute of the latest hour with mail
	dirty   []int // indexes of the buckets that need to be written
}

func hourSlot(unixMinute int64) int { return int(unixMinute / hourMinutes % windowHours) }

func hourStart(unixMinute int64) int64 { return unixMinute - unixMinute%hourMinutes }

func (h *hourly) add(unixMinute int64, flow spool.Flow) {
	start, b := hourStart(unixMinute), &h.buckets[hourSlot(unixMinute)]
	if b.minute != start {
		*b = bucket{minute: start}
	}
	b.Add(flow)
	if start == h.open {
		return
	}
	if slot := hourSlot(min(start, h.open)); !slices.Contains(h.dirty, slot) {
		h.dirty = append(h.dirty, slot)
	}
	h.open = max(start, h.open)
}

// load reads one stored record.
func (h *hourly) load(key []byte, n [5]int64) {
	if start := -n[0]; string(key) == hoursKey {
		h.open, h.since = start, n[1]
	} else if start > 0 {
		h.buckets[hourSlot(start)] = bucket{start, spool.Flow{In: n[1], Out: n[2], Quarantined: n[3], Rejected: n[4]}}
	}
}

// resume adds the stored minutes that the stored hours lack. A build that keeps only minutes may have run for more
// than a day, and the sums then restart with its last day.
func (h *hourly) resume(minutes []bucket) {
	var newest int64
	for _, b := range minutes {
		newest = max(newest, b.minute)
	}
	from := max(h.open, newest-windowMinutes+1)
	if from > h.open {
		h.since = from
	}
	for i, b := range h.buckets {
		if b.minute >= hourStart(from) {
			h.buckets[i] = bucket{}
		}
	}
	for _, b := range minutes {
		if b.minute >= from {
			h.add(b.minute, b.Flow)
		}
	}
}

// write stores the hours that have ended since the last call.
func (h *hourly) write(tx kv.Tx) error {
	if len(h.dirty) == 0 {
		return nil
	}
	for _, slot := range h.dirty {
		b := &h.buckets[slot]
		if b.minute == 0 { // no hour was open before the first mail
			continue
		}
		if err := tx.Set(slotKey(hoursKey, slot), encode(-b.minute, b.In, b.Out, b.Quarantined, b.Rejected)); err != nil {
			return err
		}
	}
	h.dirty = h.dirty[:0]
	return tx.Set([]byte(hoursKey), encode(-h.open, h.since))
}
