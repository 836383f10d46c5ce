package relay

import (
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// A window counts messages in slots of half a minute. It looks back over the slots that Span can
// touch, so that no stretch of that length has more than the limit; what it costs is that a
// message counts for up to one slot longer.
const (
	slotMicros = int64(30 * time.Second / time.Microsecond)
	numSlots   = int64(RateWindow/(30*time.Second)) + 1
)

// window is what was counted: in the slot last, and in those before it.
type window struct {
	lastSlot int64
	counts   [numSlots]uint16 // by slot number modulo slots
}

func slotOf(now mail.Time) int64 { return int64(now) / slotMicros }

// advance forgets what is too old.
func (w *window) advance(now mail.Time) {
	slot := slotOf(now)
	if slot-w.lastSlot >= numSlots {
		*w = window{lastSlot: slot}
	}
	for ; w.lastSlot < slot; w.lastSlot++ {
		w.counts[(w.lastSlot+1)%numSlots] = 0
	}
}

// sum is how many there are; at comes first.
func (w *window) sum() (n int) {
	for _, c := range w.counts {
		n += int(c)
	}
	return n
}

// add counts one more.
func (w *window) add() {
	if c := &w.counts[w.lastSlot%numSlots]; *c < 1<<16-1 {
		*c++
	}
}

// availableAt is when there is room for one more below a limit that is reached now.
func (w *window) availableAt(limit int) mail.Time {
	n := w.sum()
	for slot := w.lastSlot - numSlots + 1; slot <= w.lastSlot; slot++ {
		if n -= int(w.counts[((slot%numSlots)+numSlots)%numSlots]); n < limit {
			return mail.Time((slot + numSlots) * slotMicros)
		}
	}
	return mail.Time((w.lastSlot + numSlots) * slotMicros)
}

// windowBytes is the size of a window in a row. Rows that are written with each message are plain
// numbers, which cost a tenth of what CBOR does.
const windowBytes = 8 + 2*int(numSlots)

func (w *window) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(w.lastSlot))
	for _, c := range w.counts {
		b = binary.BigEndian.AppendUint16(b, c)
	}
	return b
}

// decodeWindow takes one off the front of a row.
func decodeWindow(b []byte) (w window, rest []byte) {
	w.lastSlot = int64(binary.BigEndian.Uint64(b) & (1<<63 - 1))
	for i := range w.counts {
		w.counts[i] = binary.BigEndian.Uint16(b[8+2*i:])
	}
	return w, b[windowBytes:]
}
