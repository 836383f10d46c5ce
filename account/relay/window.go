package relay

import (
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// A window counts messages in 30-second slots. It covers every slot that an interval of length RateWindow can
// overlap, so no such interval exceeds the limit. In exchange, a message may count for up to one slot too long.
const (
	slotMicros = int64(30 * time.Second / time.Microsecond)
	numSlots   = int64(RateWindow/(30*time.Second)) + 1
)

// window is a sliding-window counter over the numSlots slots that end with lastSlot.
type window struct {
	lastSlot int64
	counts   [numSlots]uint16 // indexed by slot number % numSlots
}

func slotOf(now mail.Time) int64 { return int64(now) / slotMicros }

// advance moves the window to now and clears the expired slots.
func (w *window) advance(now mail.Time) {
	slot := slotOf(now)
	if slot-w.lastSlot >= numSlots {
		*w = window{lastSlot: slot}
	}
	for ; w.lastSlot < slot; w.lastSlot++ {
		w.counts[(w.lastSlot+1)%numSlots] = 0
	}
}

// sum returns the number of messages in the window. Call advance first.
func (w *window) sum() (n int) {
	for _, c := range w.counts {
		n += int(c)
	}
	return n
}

// add counts a message in the current slot.
func (w *window) add() {
	if c := &w.counts[w.lastSlot%numSlots]; *c < 1<<16-1 {
		*c++
	}
}

// availableAt returns the time at which the count, which has reached limit, falls below it again.
func (w *window) availableAt(limit int) mail.Time {
	n := w.sum()
	for slot := w.lastSlot - numSlots + 1; slot <= w.lastSlot; slot++ {
		if n -= int(w.counts[((slot%numSlots)+numSlots)%numSlots]); n < limit {
			return mail.Time((slot + numSlots) * slotMicros)
		}
	}
	return mail.Time((w.lastSlot + numSlots) * slotMicros)
}

// windowBytes is the encoded size of a window. Records that are written for every message use fixed-width integers,
// which cost a tenth as much as CBOR.
const windowBytes = 8 + 2*int(numSlots)

func (w *window) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(w.lastSlot))
	for _, c := range w.counts {
		b = binary.BigEndian.AppendUint16(b, c)
	}
	return b
}

// decodeWindow decodes a window from the start of b and returns the remaining bytes.
func decodeWindow(b []byte) (w window, rest []byte) {
	w.lastSlot = int64(binary.BigEndian.Uint64(b) & (1<<63 - 1))
	for i := range w.counts {
		w.counts[i] = binary.BigEndian.Uint16(b[8+2*i:])
	}
	return w, b[windowBytes:]
}
