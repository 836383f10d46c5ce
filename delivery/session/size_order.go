package session

import (
	"math/bits"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxPassingAge is how much later than a large message the mail that passes it may have arrived. It bounds the wait
// across attempts.
const maxPassingAge = 24 * time.Hour

// minPassing is how many bytes of small mail may pass a large message, in addition to its own size.
const minPassing = 1 << 20

// sizeOrder lets small mail pass large mail. It gives each untried message a turn, which counts bytes as in fair
// queueing: a message waits for all earlier mail that is not much larger, and then for a limited amount of smaller mail.
// Mail with the same envelope keeps its order. Only the feeder's goroutine uses a sizeOrder.
type sizeOrder struct {
	isEnabled bool

	current  int64   // the turn of the message that is being emitted
	reached  int64   // no new message gets an earlier turn
	ofSmall  int64   // the turn of the last small message
	ofLarge  []int64 // the same for each doubling of the size
	yielding map[envelope]int64
	arrivals []timedTurn // of the yielding mail, oldest first
}

type timedTurn struct {
	arrived mail.Time
	turn    int64
}

// assign returns the turn of m, and whether later mail may pass it.
func (o *sizeOrder) assign(m *spool.Message, to []spool.Recipient) (turn int64, yields bool) {
	if !o.isEnabled {
		return 0, false
	}
	for len(o.arrivals) > 0 && o.arrivals[0].arrived.Add(maxPassingAge) < m.Arrived {
		o.reached = max(o.reached, o.arrivals[0].turn)
		o.arrivals = o.arrivals[1:]
	}
	turn = o.nextTurn(m.Size)
	for _, r := range to {
		turn = max(turn, o.yielding[envelope{m.From, r.Address}])
	}
	if turn == o.ofSmall {
		return turn, false
	}
	if o.yielding == nil {
		o.yielding = map[envelope]int64{}
	}
	for _, r := range to {
		o.yielding[envelope{m.From, r.Address}] = turn
	}
	o.arrivals = append(o.arrivals, timedTurn{m.Arrived, turn})
	return turn, true
}

// nextTurn returns the turn for a message of the given size, regardless of its envelope.
func (o *sizeOrder) nextTurn(size int64) int64 {
	start := max(o.reached, o.ofSmall)
	if size < largeMessage {
		o.ofSmall = start + size
		return o.ofSmall
	}
	start += minPassing
	class := bits.Len64(uint64(size/largeMessage)) - 1
	for len(o.ofLarge) <= class {
		o.ofLarge = append(o.ofLarge, 0)
	}
	for _, turn := range o.ofLarge[:class+1] {
		start = max(start, turn)
	}
	o.ofLarge[class] = start + size
	return start + size
}

// begin records that the message with the given turn is emitted.
func (o *sizeOrder) begin(turn int64) {
	o.current = turn
	o.reached = max(o.reached, turn)
}

// forgetYielding frees the records of yielding mail, all of which must have been emitted or left to another attempt.
func (o *sizeOrder) forgetYielding() {
	for _, a := range o.arrivals {
		o.reached = max(o.reached, a.turn)
	}
	o.yielding, o.arrivals = nil, nil
}

// classOf returns 1 for a message that yields because of its size, and otherwise 0.
func (o *sizeOrder) classOf(size int64) int {
	if o.isEnabled && size >= largeMessage {
		return 1
	}
	return 0
}
