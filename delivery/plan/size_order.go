package plan

import (
	"math/bits"
	"time"

	"bsmtpd/mail"
)

const (
	// maxPassingAge is how much later than a large message the mail that passes it may have arrived. It bounds the wait
	// across attempts.
	maxPassingAge = 24 * time.Hour
	// minPassing is how many bytes of small mail may pass a large message, in addition to its own size.
	minPassing = 1 << 20
)

// sizeOrder lets small mail pass large mail. It gives each untried message a turn, which counts bytes as in fair
// queueing: a message waits for all earlier mail that is not much larger, and then for a limited amount of smaller mail.
// Mail with the same envelope keeps its order.
type sizeOrder struct {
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

// start returns the turn that all further mail follows.
func (o *sizeOrder) start() int64 { return max(o.reached, o.ofSmall) }

// assign returns the turn of j.
func (o *sizeOrder) assign(j *Job) int64 {
	m := j.Msg
	for len(o.arrivals) > 0 && o.arrivals[0].arrived.Add(maxPassingAge) < m.Arrived {
		o.reached = max(o.reached, o.arrivals[0].turn)
		o.arrivals = o.arrivals[1:]
	}
	turn := o.nextTurn(m.Size)
	for i := range j.To {
		turn = max(turn, o.yielding[envelope{m.From, j.To[i].Address}])
	}
	if turn == o.ofSmall {
		return turn
	}
	if o.yielding == nil {
		o.yielding = map[envelope]int64{}
	}
	for i := range j.To {
		o.yielding[envelope{m.From, j.To[i].Address}] = turn
	}
	o.arrivals = append(o.arrivals, timedTurn{m.Arrived, turn})
	return turn
}

// nextTurn returns the turn for a message of the given size, regardless of its envelope.
func (o *sizeOrder) nextTurn(size int64) int64 {
	start := o.start()
	if size < LargeMessage {
		o.ofSmall = start + size
		return o.ofSmall
	}
	start += minPassing
	class := bits.Len64(uint64(size/LargeMessage)) - 1
	for len(o.ofLarge) <= class {
		o.ofLarge = append(o.ofLarge, 0)
	}
	for _, turn := range o.ofLarge[:class+1] {
		start = max(start, turn)
	}
	o.ofLarge[class] = start + size
	return start + size
}
