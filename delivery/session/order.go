package session

import (
	"cmp"
	"container/heap"
	"math/bits"
	"strings"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxPostponed limits the messages in a mailOrder. Further ones wait for a later attempt.
const maxPostponed = 200_000

// mailOrder sorts the mail that does not go in order of arrival, so that mail that fails cannot block the rest. Untried
// mail goes first, beginning with the senders, recipients and accounts that have had the fewest failures.
//
// Jobs that were emitted before a failure are stale. They are taken back unless they have started, and the feeder
// waits for that before it continues.
type mailOrder struct {
	settled chan struct{} // signals that pop may succeed

	isParallel bool // emitted jobs can pass each other, so failed mail waits for the results of untried mail

	mu          sync.Mutex // guards what follows
	postponed   postponedHeap
	failures    map[party]int
	largeFailed bool                       // the transfer of a large message has failed
	retriedAt   map[mail.Address]mail.Time // when a rejected address was last retried
	transfers   map[mail.ID]int32          // job.transfers of the returned jobs
	open        int                        // emitted jobs without a result
	long        int                        // those of them that the feeder does not wait for; see markLong
	openUntried int                        // those of them whose mail has not failed before
	isReordered bool                       // untried mail was postponed for another reason than its size
	epoch       int                        // increases when the emitted jobs become stale
	feederEpoch int                        // the epoch of the jobs that the feeder emits
}

// orderEntry is the state of an emitted job in its mailOrder.
type orderEntry struct {
	isOpen    bool
	isUntried bool
	isLong    bool // see mailOrder.markLong
	epoch     int
}

// party is a possible cause of a failure that several messages share. One field is set.
type party struct {
	sender, recipient mail.Address
	account           mail.Login
}

// senderOf returns a sender without the part that VERP varies, so that a newsletter counts as one sender.
func senderOf(from mail.Address) mail.Address {
	local := from.Local()
	if i := strings.IndexAny(local, "+-="); i > 0 {
		return mail.Address(local[:i] + "@" + string(from.Domain()))
	}
	return from
}

// accountOf returns the customer who has sent an outbound message, or "".
func accountOf(m *spool.Message) mail.Login {
	if m.Sender == nil {
		return ""
	}
	return m.Sender.Login
}

// postponedMessage is a message with those of its recipients that go on the same condition.
type postponedMessage struct {
	messageRef
	condition
	placement
	triedAt mail.Time
	rank    int64 // see mailOrder.rank; it may have risen since
}

// placement is the place of a message in the sizeOrder.
type placement struct {
	turn       int64
	isYielding bool // that is the only reason for postponing it
}

// condition decides whether a postponed message is sent when its turn comes.
type condition struct {
	readiness  readiness
	isCutOff   bool // its last transfer was cut off
	isRejected bool
	isRationed bool // its recipients were rejected at RCPT; see addressRation
	isExpected bool // something suggests that those recipients are now accepted
	isCostly   bool // the message is large, and has failed after DATA
}

type postponedHeap []postponedMessage

func (h postponedHeap) Len() int      { return len(h) }
func (h postponedHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *postponedHeap) Push(m any)   { *h = append(*h, m.(postponedMessage)) }

func (h postponedHeap) Less(i, j int) bool {
	a, b := &h[i], &h[j]
	return cmp.Or(cmp.Compare(a.group(), b.group()), cmp.Compare(a.rank, b.rank), cmp.Compare(a.triedAt, b.triedAt),
		cmp.Compare(a.turn, b.turn), cmp.Compare(a.id, b.id)) < 0
}

func (h *postponedHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// group returns the first sort key. Within a readiness, deferred mail is followed by mail that was cut off, and then by
// rejected mail.
func (c *condition) group() int {
	group := 3 * int(c.readiness)
	switch {
	case c.isRejected:
		group += 2
	case c.isCutOff:
		group++
	}
	return group
}

// rank returns the second sort key of m, which never falls. It is logarithmic in the number of failures, so that a
// long queue is sorted again only a few times. The caller must hold o.mu.
func (o *mailOrder) rank(m *postponedMessage) int64 {
	if m.isRationed {
		return max(m.rank, int64(o.retriedAt[m.to[0]]))
	}
	rank := 0
	if o.largeFailed {
		rank = bits.Len64(uint64(m.size / largeMessage))
	}
	if m.readiness != untried {
		return int64(rank)
	}
	level := func(p party) int { return bits.Len(uint(o.failures[p])) }
	ofRecipients := level(party{recipient: m.to[0]})
	for _, to := range m.to[1:] {
		ofRecipients = min(ofRecipients, level(party{recipient: to}))
	}
	if m.account != "" {
		rank += level(party{account: m.account})
	}
	return int64(rank + ofRecipients + level(party{sender: senderOf(m.from)}))
}

// blame counts a failure of m for some recipients. It reports whether that has changed the rank of m's account.
func (o *mailOrder) blame(m *spool.Message, to []mail.Address, afterData bool) (movesAccount bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.failures == nil {
		o.failures = map[party]int{}
	}
	count := func(p party) {
		if len(o.failures) < maxRemembered || o.failures[p] > 0 {
			o.failures[p]++
		}
	}
	if afterData && m.Size >= largeMessage {
		o.largeFailed = true
	}
	account := party{account: accountOf(m)}
	if account.account != "" {
		count(account)
	}
	count(party{sender: senderOf(m.From)})
	for _, addr := range to {
		count(party{recipient: addr})
	}
	return account.account != "" && bits.OnesCount(uint(o.failures[account])) == 1
}

// recordRetry lets other rejected addresses go before one that was retried at the given time.
func (o *mailOrder) recordRetry(to mail.Address, at mail.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.retriedAt == nil {
		o.retriedAt = map[mail.Address]mail.Time{}
	}
	if len(o.retriedAt) < maxRemembered {
		o.retriedAt[to] = max(o.retriedAt[to], at)
	}
}

// invalidate makes the emitted jobs stale.
func (o *mailOrder) invalidate() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.epoch++
}

// isNext reports whether no other mail must go before an untried message, except that of popYielding.
func (o *mailOrder) isNext(m *spool.Message, to []spool.Recipient) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	hasUntried := len(o.postponed) > 0 && o.postponed[0].readiness == untried
	o.isReordered = o.isReordered && hasUntried
	if o.isReordered || o.epoch > 0 {
		return false
	}
	return o.failures == nil || o.rank(&postponedMessage{messageRef: refTo(m, to)}) == 0
}

// push adds a message, and reports whether there was room.
func (o *mailOrder) push(m postponedMessage) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	isFull := len(o.postponed) == maxPostponed
	if m.readiness == untried && (isFull || !m.isYielding) {
		o.isReordered = true
	}
	if isFull {
		return false
	}
	m.rank = o.rank(&m)
	heap.Push(&o.postponed, m)
	return true
}

// promote makes a message optional if it has a stricter condition.
func (o *mailOrder) promote(id mail.ID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range o.postponed {
		if m := &o.postponed[i]; m.id == id {
			m.readiness = min(m.readiness, optional)
		}
	}
	heap.Init(&o.postponed)
}

// popYielding removes the first message if it only waits for a turn up to the given one.
func (o *mailOrder) popYielding(turn int64) (_ postponedMessage, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.postponed) == 0 || !o.postponed[0].isYielding || o.postponed[0].turn > turn {
		return postponedMessage{}, false
	}
	return heap.Pop(&o.postponed).(postponedMessage), true
}

// pop removes the first message. It fails if there is none, or if open jobs must settle first, which mustWait can demand.
func (o *mailOrder) pop(mustWait func(*postponedMessage) bool) (_ postponedMessage, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.open == o.long {
		o.feederEpoch = o.epoch
	}
	for len(o.postponed) > 0 && o.feederEpoch == o.epoch {
		first := &o.postponed[0]
		if rank := o.rank(first); rank != first.rank {
			first.rank = rank
			heap.Fix(&o.postponed, 0)
			continue
		}
		wouldPass := o.isParallel && o.openUntried > 0 && first.readiness != untried
		if o.open > o.long && (wouldPass || mustWait(first)) {
			break
		}
		return heap.Pop(&o.postponed).(postponedMessage), true
	}
	return postponedMessage{}, false
}

// count returns the numbers of postponed messages and of open jobs.
func (o *mailOrder) count() (postponed, open int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.postponed), o.open
}

// openJob records that the feeder emits j.
func (o *mailOrder) openJob(j *job) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.open++
	j.isOpen = true
	j.isUntried = !wasTried(j.to[0])
	if j.isUntried {
		o.openUntried++
	}
	j.epoch = o.feederEpoch
	j.transfers.Store(o.transfers[j.msg.ID])
	delete(o.transfers, j.msg.ID)
}

// closeJob records that j has a result, waits for another server, or was abandoned. Only the first call counts.
func (o *mailOrder) closeJob(j *job) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !j.isOpen {
		return
	}
	j.isOpen = false
	o.open--
	if j.isLong {
		o.long--
	}
	if j.isUntried {
		o.openUntried--
	}
	if o.open == o.long || j.isUntried && o.openUntried == 0 {
		signal(o.settled)
	}
}

// markLong records that the transfer of j takes so long that other mail does not wait for its result.
func (o *mailOrder) markLong(j *job) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if j.isOpen && !j.isLong {
		j.isLong = true
		o.long++
		signal(o.settled)
	}
}

// recall reports whether j is stale, and if so keeps its number of transfers for the job that replaces it.
func (o *mailOrder) recall(j *job) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !j.isOpen || j.epoch == o.epoch {
		return false
	}
	if j.isLong && o.feederEpoch == o.epoch { // mail that must follow it may have been emitted again
		o.epoch++
	}
	if n := j.transfers.Load(); n > 0 {
		if o.transfers == nil {
			o.transfers = map[mail.ID]int32{}
		}
		o.transfers[j.msg.ID] = n
	}
	return true
}
