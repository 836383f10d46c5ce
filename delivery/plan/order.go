package plan

import (
	"cmp"
	"math/bits"
	"strings"

	"bsmtpd/internal/heap"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxOrdered limits the recipients in an order. Further deferred ones wait for a later attempt.
const maxOrdered = 100_000

// order sorts the mail of an attempt, so that mail that fails cannot block the rest. Untried mail goes first, beginning with
// the senders, recipients and accounts that have had the fewest failures.
type order struct {
	jobs       heap.Heap[*Job]
	recipients int
	sizes      sizeOrder

	failures    memo[party, int]
	refused     memo[party, bool]             // those with a failure in this attempt
	largeFailed bool                          // the transfer of a large message has failed
	retriedAt   memo[mail.Address, mail.Time] // when a rejected address was last retried
	isStoreLate bool                          // local mail no longer waits for the object store
}

// place holds the sort keys of a job, and the condition on which it is sent.
type place struct {
	condition
	group   int
	rank    int64 // it may have risen since it was computed
	triedAt mail.Time
	turn    int64 // see sizeOrder
}

// condition decides whether a job is sent when its turn comes.
type condition struct {
	readiness  readiness
	isCutOff   bool // its last transfer was cut off
	isRejected bool
	isRationed bool // its recipients were rejected at RCPT; see ration
	isExpected bool // something suggests that those recipients are now accepted
	isCostly   bool // the message is large, and has failed after DATA
}

// party is a possible cause of a failure that several messages share. One field is set.
type party struct {
	sender, recipient mail.Address
	account           mail.Login
}

// senderOf returns a message's sender without the part that VERP varies, so that a newsletter counts as one sender.
func senderOf(m *spool.Message) party {
	local := m.From.Local()
	if i := strings.IndexAny(local, "+-="); i > 0 {
		local = local[:i]
	}
	return party{sender: mail.Address(local + "@" + string(m.From.Domain()))}
}

// accountOf returns the customer who has sent an outbound message. It is zero for other mail.
func accountOf(m *spool.Message) party {
	if m.Sender == nil {
		return party{}
	}
	return party{account: m.Sender.Login}
}

func byPlace(a, b *Job) int {
	return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.rank, b.rank), cmp.Compare(a.triedAt, b.triedAt),
		cmp.Compare(a.turn, b.turn), cmp.Compare(a.Msg.ID, b.Msg.ID))
}

// groupOf returns the first sort key. Within a readiness, deferred mail is followed by mail that was cut off, and then by
// rejected mail.
func (o *order) groupOf(j *Job) int {
	const perReadiness, afterAll = 3, 100
	group := perReadiness * int(j.readiness)
	switch {
	case j.isRejected:
		group += 2
	case j.isCutOff:
		group++
	}
	if j.IsRemote && o.isStoreLate {
		group += afterAll
	}
	return group
}

// rankOf returns the second sort key, which never falls. It is logarithmic in the number of failures, so that a long queue
// is sorted again only a few times.
func (o *order) rankOf(j *Job) int64 {
	if j.isRationed {
		return max(j.rank, int64(o.retriedAt[j.To[0].Address]))
	}
	rank := 0
	if o.largeFailed {
		rank = bits.Len64(uint64(j.Msg.Size / LargeMessage))
	}
	if j.readiness == optional { // the few tries of a fast retry go to different senders and recipients
		for _, p := range []party{senderOf(j.Msg), {recipient: j.To[0].Address}} {
			if o.refused[p] {
				rank++
			}
		}
	}
	if j.readiness != untried || o.failures == nil {
		return int64(rank)
	}
	level := func(p party) int { return bits.Len(uint(o.failures[p])) }
	ofRecipients := level(party{recipient: j.To[0].Address})
	for i := range j.To {
		ofRecipients = min(ofRecipients, level(party{recipient: j.To[i].Address}))
	}
	return int64(rank + ofRecipients + level(senderOf(j.Msg)) + level(accountOf(j.Msg)))
}

// blame counts a failure of m for some recipients.
func (o *order) blame(m *spool.Message, to []mail.Address, afterData bool) {
	count := func(p party) {
		hasRoom := len(o.failures) < maxRemembered-1 || o.failures[p] > 0 // a rank must not fall
		if hasRoom && p != (party{}) {
			o.failures.put(p, o.failures[p]+1)
		}
	}
	if afterData && m.Size >= LargeMessage {
		o.largeFailed = true
	}
	count(accountOf(m))
	count(senderOf(m))
	for _, address := range to {
		count(party{recipient: address})
	}
}

func (o *order) isEmpty() bool { return o.jobs.Len() == 0 }

func (o *order) isFull() bool { return o.recipients >= maxOrdered }

func (o *order) push(j *Job) {
	j.group, j.rank = o.groupOf(j), o.rankOf(j)
	o.recipients += len(j.To)
	o.jobs.Push(j)
}

// first returns the job that goes next, or nil.
func (o *order) first() *Job {
	for !o.isEmpty() {
		j := o.jobs.Top()
		if j.group == o.groupOf(j) && j.rank == o.rankOf(j) {
			return j
		}
		o.recipients -= len(j.To)
		o.push(o.jobs.Pop())
	}
	return nil
}

// pop removes the result of first.
func (o *order) pop() {
	j := o.jobs.Pop()
	o.recipients -= len(j.To)
	o.sizes.reached = max(o.sizes.reached, j.turn)
}

// precedesUnread reports whether j goes before all mail that is not read yet.
func (o *order) precedesUnread(j *Job) bool {
	if j.readiness != untried {
		return false
	}
	isNext := j.group == 0 && j.rank == 0 && j.turn <= o.sizes.start()
	return isNext || o.isFull()
}

// promote makes a job optional if it has a stricter condition.
func (o *order) promote(j *Job) {
	j.readiness = min(j.readiness, optional)
	j.group = o.groupOf(j)
	o.jobs.Init()
}
