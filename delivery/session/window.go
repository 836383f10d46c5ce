package session

import "time"

const (
	initialWindow     = 64 << 10 // bytes: what a line of 2.6 Mbit/s carries in 200 ms
	minWindowGain     = 1.25     // a round that is so much faster was worth its window
	windowProbeRounds = 8        // rounds until more is tried again
)

// window says how many bytes may be in flight over one connection. What the server
// has read and not answered when the line breaks is sent again, so the window is
// kept as small as the line allows: it begins small, and is doubled as long as that
// makes the answers come faster. Where it does not, the line or the server is the
// bound and more in flight would only wait in some buffer; then it is tried again
// after some rounds, for lines change.
//
// A round is one window of answers, measured after those to what was sent before
// the window was changed. It is pure; the pipe holds a lock around it.
type window struct {
	size, maxSize int64

	limited    bool      // it has held the pipe back in this round
	probing    bool      // it was doubled before this round
	skip       int64     // bytes to be answered before the round begins
	roundStart time.Time // of the round; zero: not yet
	acked      int64     // bytes answered in it
	bestRate   float64   // bytes per second of the fastest round that was held back
	rounds     int       // since it was last changed
}

func newWindow(maxSize int64) window {
	return window{size: min(initialWindow, maxSize), maxSize: maxSize}
}

// isFull reports whether n bytes of some jobs in flight are enough. Two jobs always
// may be, within the bound: while one is answered for, the next is on its way.
func (w *window) isFull(jobs int, n int64) bool {
	if jobs == 0 || n < w.size || jobs == 1 && n < w.maxSize {
		return false
	}
	w.limited = true
	return true
}

// ack takes the answer to a job of n bytes.
func (w *window) ack(now time.Time, n int64) {
	if w.roundStart.IsZero() {
		if w.skip -= n; w.skip <= 0 {
			w.roundStart = now
		}
		return
	}
	if w.acked += n; w.acked < w.size {
		return
	}
	rate := float64(w.acked) / max(now.Sub(w.roundStart), time.Microsecond).Seconds()
	limited, probing := w.limited, w.probing
	w.roundStart, w.acked, w.limited, w.probing = now, 0, false, false
	switch {
	case !limited: // it was not the bound
	case rate >= minWindowGain*w.bestRate:
		w.bestRate = rate
		w.resize(min(2*w.size, w.maxSize))
	case probing:
		w.resize(w.size / 2)
	default:
		if w.rounds++; w.rounds == windowProbeRounds {
			w.resize(min(2*w.size, w.maxSize))
		}
	}
}

// resize sets the size for the next round.
func (w *window) resize(size int64) {
	w.probing = size > w.size
	w.skip, w.roundStart, w.rounds = w.size, time.Time{}, 0
	w.size = size
}
