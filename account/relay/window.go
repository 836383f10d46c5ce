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
	slots      = int64(Span/(30*time.Second)) + 1
)

// window is what was counted: in the slot last, and in those before it.
type window struct {
	last   int64
	counts [slots]uint16 // by slot number modulo slots
}

func slotOf(now mail.Time) int64 { return int64(now) / slotMicros }

// at forgets what is too old.
func (w *window) at(now mail.Time) {
	slot := slotOf(now)
	if slot-w.last >= slots {
		*w = window{last: slot}
	}
	for ; w.last < slot; w.last++ {
		w.counts[(w.last+1)%slots] = 0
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
	if c := &w.counts[w.last%slots]; *c < 1<<16-1 {
		*c++
	}
}

// room is when there is room for one more below a limit that is reached now.
func (w *window) room(limit int) mail.Time {
	n := w.sum()
	for slot := w.last - slots + 1; slot <= w.last; slot++ {
		if n -= int(w.counts[((slot%slots)+slots)%slots]); n < limit {
			return mail.Time((slot + slots) * slotMicros)
		}
	}
	return mail.Time((w.last + slots) * slotMicros)
}

// windowBytes is the size of a window in a row. Rows that are written with each message are plain
// numbers, which cost a tenth of what CBOR does.
const windowBytes = 8 + 2*int(slots)

func (w *window) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(w.last))
	for _, c := range w.counts {
		b = binary.BigEndian.AppendUint16(b, c)
	}
	return b
}

// readWindow takes one off the front of a row.
func readWindow(b []byte) (w window, rest []byte) {
	w.last = int64(binary.BigEndian.Uint64(b) & (1<<63 - 1))
	for i := range w.counts {
		w.counts[i] = binary.BigEndian.Uint16(b[8+2*i:])
	}
	return w, b[windowBytes:]
}
