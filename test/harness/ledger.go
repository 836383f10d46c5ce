package harness

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

// numberHeader begins the first header field of each message; its number stands behind it.
const numberHeader = "X-Ordeal: "

// Entry is what the outside world knows of one message.
type Entry struct {
	To        []string // recipients that were not refused
	sum       [sha256.Size]byte
	createdAt time.Time // before anything of it was sent

	ID      string    // from the 250; empty: the sender was not told that it is queued
	AckedAt time.Time // when
	Reply   string    // the last reply where it is not a 250

	HeldAt       time.Time // when the operator was told that it is held; zero: it is not
	RemovedAt    time.Time // when he was told that it is gone
	MaybeRemoved bool      // he wanted it removed and does not know whether it is
}

// Delivery is one copy of a message at a customer's server.
type Delivery struct {
	N    int
	At   time.Time // when the end of the message came
	Conn *CustomerConn

	// RecordedAt is when the server surely had recorded that it was sent, if it worked so
	// long; known in an audit alone.
	RecordedAt time.Time
}

// Ledger is kept outside the server: what was promised and what came.
type Ledger struct {
	mu         sync.Mutex // guards all below
	entries    map[int]*Entry
	replies    map[string]int // how often each kind of reply came
	deliveries map[string][]Delivery
	violations []string
}

// NewLedger makes an empty one.
func NewLedger() *Ledger {
	return &Ledger{entries: map[int]*Entry{}, replies: map[string]int{}, deliveries: map[string][]Delivery{}}
}

// RecordViolation enters a promise that was broken. The lock is held.
func (l *Ledger) RecordViolation(format string, args ...any) {
	l.violations = append(l.violations, fmt.Sprintf(format, args...))
}

// Compose makes message n and enters it.
func (l *Ledger) Compose(r *rand.Rand, n, size int, to []string) []byte {
	var b bytes.Buffer
	b.Grow(size + 8<<10)
	fmt.Fprintf(&b, "%s%d\r\nFrom: anna@pietersen.example\r\nSubject: message %d\r\n\r\n", numberHeader, n, n)
	block := make([]byte, 0, 4096)
	for len(block) < 4000 {
		for range r.IntN(75) {
			block = append(block, ".ab cdefghijklmnopqrstuvwxyz"[r.IntN(28)])
		}
		block = append(block, "\r\n"...)
	}
	for i := 0; b.Len() < size; i++ {
		fmt.Fprintf(&b, "%d of %d\r\n", i, n)
		b.Write(block)
		for j, c := range block { // or the rows would compress it to nothing, and no disk would get full
			if c >= 'a' {
				block[j] = 'a' + (c-'a'+1)%26
			}
		}
	}
	e := &Entry{To: to, sum: sha256.Sum256(b.Bytes()), createdAt: time.Now()}
	l.WithLock(func() { l.entries[n] = e })
	return b.Bytes()
}

// RecordReply enters the last reply to message n; empty: there was none.
func (l *Ledger) RecordReply(n int, reply string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[n]
	e.Reply = reply
	kind := reply
	if fields := strings.SplitN(reply, " ", 3); len(fields) > 1 {
		kind = fields[0] + " " + fields[1]
	}
	l.replies[kind]++
	if _, id, ok := strings.Cut(reply, "250 2.0.0 queued as "); ok {
		e.ID, e.AckedAt = id, time.Now()
	}
}

// RecordDelivery enters a copy that a customer's server has got to its end.
func (l *Ledger) RecordDelivery(to []string, body []byte, conn *CustomerConn) {
	at := time.Now()
	i := bytes.Index(body, []byte("\r\n"+numberHeader))
	if i < 0 {
		l.WithLock(func() { l.RecordViolation("a message came that nobody sent: %.200q", body) })
		return
	}
	body = body[i+2:]
	sum := sha256.Sum256(body)
	l.mu.Lock()
	defer l.mu.Unlock()
	var n int
	fmt.Sscanf(string(body[:min(len(body), 40)]), numberHeader+"%d", &n)
	e := l.entries[n]
	switch {
	case e == nil:
		l.RecordViolation("message %d came, and nobody sent it", n)
		return
	case sum != e.sum:
		l.RecordViolation("message %d was changed on its way: it came with %d octets", n, len(body))
	}
	// Not on a connection to a server that was killed meanwhile: what it had sent
	// before can be read late.
	if !e.RemovedAt.IsZero() && conn.OpenedAt.After(e.RemovedAt) {
		l.RecordViolation("message %d came %s after its removal was acknowledged", n, at.Sub(e.RemovedAt))
	}
	if !e.HeldAt.IsZero() && conn.OpenedAt.After(e.HeldAt) {
		l.RecordViolation("message %d came while it was held", n)
	}
	for _, a := range to {
		if !slices.Contains(e.To, a) {
			l.RecordViolation("message %d came for %s, who is not among its recipients %v", n, a, e.To)
		}
		key := fmt.Sprintf("%d %s", n, a)
		l.deliveries[key] = append(l.deliveries[key], Delivery{N: n, At: at, Conn: conn})
	}
}

// Acked counts the messages that were acknowledged.
func (l *Ledger) Acked() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if e.ID != "" {
			n++
		}
	}
	return n
}

// ReplyCount is how often replies of this kind came, "452 4.3.1".
func (l *Ledger) ReplyCount(kind string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.replies[kind]
}

// SettleWindow is how long before a kill a message may have arrived whose sending was
// not yet recorded. Results are collected for 50 ms (delivery.report_every) and then
// wait for the disk and the processor: on a machine with much else to do, for seconds.
const SettleWindow = 15 * time.Second

// settleAcks is how many messages a server takes, from their first octet to the 250, before it
// must have recorded what became of an older one: both wait for the same disk and processor.
// So a slow machine has more than a Moment.
const settleAcks = 30

// settleDeadline is Copy.Recorded for a copy that came at a time. The lock is held.
func (l *Ledger) settleDeadline(at time.Time) time.Time {
	var acks []time.Time
	for _, e := range l.entries {
		if e.ID != "" && e.createdAt.After(at) {
			acks = append(acks, e.AckedAt)
		}
	}
	if len(acks) < settleAcks {
		return time.Now() // nobody can tell
	}
	slices.SortFunc(acks, time.Time.Compare)
	if windowEnd := at.Add(SettleWindow); acks[settleAcks-1].Before(windowEnd) {
		return windowEnd
	}
	return acks[settleAcks-1]
}

// AuditResult is what a ledger says at the end.
type AuditResult struct {
	Acked      int            // messages
	Missing    int            // recipients of them whom nothing reached
	Removed    int            // recipients of messages that an operator removed, or may have
	Unacked    int            // recipients who got mail of which the sender was not told that it is queued
	Duplicates map[string]int // copies too many, and why
	Violations []string
}

func (a *AuditResult) String() string {
	return fmt.Sprintf("%d messages acknowledged, %d recipients missed theirs; %d were removed by an operator; %d came without an acknowledgement; copies too many: %v",
		a.Acked, a.Missing, a.Removed, a.Unacked, a.Duplicates)
}

// Audit compares what was promised with what came, when all queues are empty. A
// copy too many is explained by the customer's server going away before the copy that came
// over that very connection was surely recorded, or by explain, which
// gives a word for the reason; empty: there is none.
func (l *Ledger) Audit(explain func(copy, next Delivery) (reason string)) *AuditResult {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &AuditResult{Duplicates: map[string]int{}}
	for _, n := range slices.Sorted(maps.Keys(l.entries)) {
		l.auditEntry(a, n, l.entries[n])
	}
	for key, copies := range l.deliveries {
		// In the order in which they were sent: what a server sent before its end may be read
		// after the copy that the next one sent.
		slices.SortStableFunc(copies, func(a, b Delivery) int { return a.Conn.OpenedAt.Compare(b.Conn.OpenedAt) })
		for i, c := range copies[:len(copies)-1] {
			next := copies[i+1]
			c.RecordedAt = l.settleDeadline(c.At)
			reason := explain(c, next)
			if abortedAt := c.Conn.AbortedAt(); reason == "" && !abortedAt.IsZero() && abortedAt.Before(c.RecordedAt) {
				reason = "the customer hung up"
			}
			if reason == "" {
				l.RecordViolation("message and recipient %s (%s) came at %s and again at %s without a reason", key, l.entries[c.N].ID, c.At.Format(time.StampMilli), next.At.Format(time.StampMilli))
				reason = "no reason"
			}
			a.Duplicates[reason]++
		}
	}
	a.Violations = l.violations
	return a
}

func (l *Ledger) auditEntry(a *AuditResult, n int, e *Entry) {
	for _, to := range e.To {
		delivered := len(l.deliveries[fmt.Sprintf("%d %s", n, to)]) > 0
		switch {
		case e.ID == "" && delivered:
			a.Unacked++
			// 451 leaves it open: the change may have been committed later.
			if e.Reply != "" && !strings.HasPrefix(e.Reply, "451") {
				l.RecordViolation("message %d came though it was refused with %q", n, e.Reply)
			}
		case e.ID == "":
		case !e.RemovedAt.IsZero() || e.MaybeRemoved:
			a.Removed++
		case !delivered:
			a.Missing++
			l.RecordViolation("message %d (%s) for %s was acknowledged at %s and never came", n, e.ID, to, e.AckedAt.Format(time.StampMilli))
		}
	}
	if e.ID != "" {
		a.Acked++
	}
}

// WithLock lets do look at entries, or change them, alone.
func (l *Ledger) WithLock(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

// PickRecent gives one of the newest messages that were acknowledged; it may have been
// delivered already. Now and then it is one that is held. Nil: there is none.
func (l *Ledger) PickRecent(r *rand.Rand) *Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	for range 100 {
		e := l.entries[max(1, len(l.entries)-r.IntN(200))]
		if e != nil && e.ID != "" && e.RemovedAt.IsZero() && (e.HeldAt.IsZero() || r.IntN(10) == 0) {
			return e
		}
	}
	return nil
}

// ReleaseAll forgets every hold.
func (l *Ledger) ReleaseAll() {
	l.WithLock(func() {
		for e := range maps.Values(l.entries) {
			e.HeldAt = time.Time{}
		}
	})
}

// Replies is how often each kind of reply came.
func (l *Ledger) Replies() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.replies)
}

// Delivered counts the copies that came, one for each recipient.
func (l *Ledger) Delivered() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.deliveries {
		n += len(c)
	}
	return n
}
