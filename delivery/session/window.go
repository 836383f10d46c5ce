package session

import "time"

const (
	initialWindow     = 64 << 10 // bytes; the bandwidth-delay product of 2.6 Mbit/s and 200 ms
	minWindowGain     = 1.25     // throughput ratio that justifies a larger window
	windowProbeRounds = 8        // rounds before a larger window is tried again
)

// window limits the unacknowledged bytes on one connection. Unacknowledged messages are sent again if the
// connection is lost, so the window is kept as small as full throughput allows. It starts small and doubles as long
// as throughput improves. Once it stops improving, the link or the server is the bottleneck and more data would
// only fill buffers. A larger window is tried again after windowProbeRounds, because links change.
//
// Throughput is measured in rounds of one window of acknowledged bytes, excluding data sent before the last resize.
// A window does no I/O or locking; pipeline.mu guards it.
type window struct {
	size, maxSize int64

	limited    bool      // the window blocked the pipeline during this round
	probing    bool      // the window was enlarged just before this round
	skip       int64     // bytes to be acknowledged before the round starts
	roundStart time.Time // zero if the round has not started
	acked      int64     // bytes acknowledged in this round
	bestRate   float64   // bytes per second in the fastest window-limited round
	rounds     int       // rounds since the last resize
}

func newWindow(maxSize int64) window {
	return window{size: min(initialWindow, maxSize), maxSize: maxSize}
}

// isFull reports whether the jobs in flight, totaling n bytes, fill the window. A second job is always allowed
// below maxSize, so that it can be sent while the first awaits its reply.
func (w *window) isFull(jobs int, n int64) bool {
	if jobs == 0 || n < w.size || jobs == 1 && n < w.maxSize {
		return false
	}
	w.limited = true
	return true
}

// ack records the final reply to a job of n bytes, and adjusts the window at the end of a round.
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
	case !limited: // the window was not the bottleneck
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
