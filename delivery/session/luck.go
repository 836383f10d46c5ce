package session

// How many connections in a row a lane makes that bring little.
const (
	MaxInVain = 2  // lost without an answer for any message
	maxPutOff = 20 // on which messages were only deferred
)

// luck says whether a lane makes another connection when the server has ended one. A
// connection that took something of the queue away is followed by the next at once, however
// often that happens: some servers take one message on each. A message at which the server
// hangs up without a word must not keep the others from a try; but a server that does so with
// all of them is left alone until the queue is due again. It is pure.
type luck struct {
	inVain int
	putOff int
}

// goesOn takes what the last connection brought: messages that were answered for, and of them
// those of which a recipient has left the queue. hung: the server did not hang up, it was
// silent, and another connection may cost as long.
func (l *luck) goesOn(answered, moved int64, hung bool) bool {
	switch {
	case moved > 0:
		*l = luck{}
		return true
	case answered > 0:
		l.inVain = 0
		l.putOff++
	default:
		l.inVain++
		if hung {
			return false
		}
	}
	return l.inVain < MaxInVain && l.putOff < maxPutOff
}
