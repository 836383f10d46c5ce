package harness

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

// numberHeader starts the first header field of each test message. The field's value is the message number.
const numberHeader = "X-Ordeal: "

// Entry is the ledger's record of one message, as observed from outside the server.
type Entry struct {
	To        []string // recipients that were not rejected or deferred
	sum       [sha256.Size]byte
	createdAt time.Time // when the message was composed, before sending began

	ID      string    // queue ID from the 250 reply; empty if not acknowledged
	AckedAt time.Time // when the 250 reply arrived
	Reply   string    // final SMTP reply; empty if there was none

	HeldAt       time.Time // when a hold was acknowledged; zero if the message is not held
	RemovedAt    time.Time // when a removal was acknowledged
	MaybeRemoved bool      // a removal was requested, but its outcome is unknown
}

// Delivery is one copy of a message received by a customer's server.
type Delivery struct {
	N    int
	At   time.Time // when the end of the message arrived
	Conn *CustomerConn

	// SettleDeadline is the time by which bsmtpd must have recorded the delivery, provided that it kept running. It is
	// set only during Audit.
	SettleDeadline time.Time
}

// Ledger records, independently of the server, which messages were acknowledged and which were delivered.
type Ledger struct {
	mu         sync.Mutex // guards the fields below
	entries    map[int]*Entry
	replies    map[string]int // reply counts, by reply code and enhanced status code
	deliveries map[string][]Delivery
	forwards   map[string]string // the forwarded address of each destination
	violations []string
}

// NewLedger returns an empty ledger.
func NewLedger() *Ledger {
	return &Ledger{entries: map[int]*Entry{}, replies: map[string]int{}, deliveries: map[string][]Delivery{}, forwards: map[string]string{}}
}

// AddForward makes a delivery to the address to count as one to the forwarded address from.
func (l *Ledger) AddForward(from, to string) {
	l.WithLock(func() { l.forwards[to] = from })
}

// IsMissingMail reports whether an acknowledged message for the address has been neither delivered nor removed.
func (l *Ledger) IsMissingMail(to string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for n, e := range l.entries {
		isExpected := e.ID != "" && e.RemovedAt.IsZero() && !e.MaybeRemoved && slices.Contains(e.To, to)
		if isExpected && len(l.deliveries[fmt.Sprintf("%d %s", n, to)]) == 0 {
			return true
		}
	}
	return false
}

// RecordViolation records a violation of a delivery guarantee. The caller must hold the ledger's lock; see
// WithLock.
func (l *Ledger) RecordViolation(format string, args ...any) {
	l.violations = append(l.violations, fmt.Sprintf(format, args...))
}

// Compose generates message number n with at least size bytes, adds it to the ledger and returns its data.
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
		for j, c := range block { // vary the block, or the state store would compress it and no disk would fill up
			if c >= 'a' {
				block[j] = 'a' + (c-'a'+1)%26
			}
		}
	}
	e := &Entry{To: to, sum: sha256.Sum256(b.Bytes()), createdAt: time.Now()}
	l.WithLock(func() { l.entries[n] = e })
	return b.Bytes()
}

// RecordReply records the final reply to message n. An empty reply means that none was received.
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

// RecordDelivery records a complete message received by a customer's server, and checks it against the message that
// was sent.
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
	// Only connections opened after the removal or hold count. On an older connection, data that a killed server
	// sent earlier may be read late.
	if !e.RemovedAt.IsZero() && conn.OpenedAt.After(e.RemovedAt) {
		l.RecordViolation("message %d came %s after its removal was acknowledged", n, at.Sub(e.RemovedAt))
	}
	if !e.HeldAt.IsZero() && conn.OpenedAt.After(e.HeldAt) {
		l.RecordViolation("message %d came while it was held", n)
	}
	for _, a := range to {
		a = cmp.Or(l.forwards[a], a)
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

// ReplyCount returns the number of replies with the given codes, such as "452 4.3.1".
func (l *Ledger) ReplyCount(kind string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.replies[kind]
}

// SettleWindow is how long a delivery may remain unrecorded, so that killing the server causes a duplicate. Results
// are batched for 50 ms (delivery.report_interval) and then wait for the disk and CPU, which can take seconds on a
// busy machine.
const SettleWindow = 15 * time.Second

// settleAcks is the number of newer messages that a server may receive and acknowledge before it must have recorded
// a delivery. Both operations wait for the same disk and CPU, so this gives a slow machine more time than
// SettleWindow.
const settleAcks = 30

// settleDeadline returns Delivery.SettleDeadline for a copy with the given arrival time. The caller must hold l.mu.
func (l *Ledger) settleDeadline(at time.Time) time.Time {
	var acks []time.Time
	for _, e := range l.entries {
		if e.ID != "" && e.createdAt.After(at) {
			acks = append(acks, e.AckedAt)
		}
	}
	if len(acks) < settleAcks {
		return time.Now() // too few later messages to derive a deadline
	}
	slices.SortFunc(acks, time.Time.Compare)
	if windowEnd := at.Add(SettleWindow); acks[settleAcks-1].Before(windowEnd) {
		return windowEnd
	}
	return acks[settleAcks-1]
}

// AuditResult is the result of Ledger.Audit.
type AuditResult struct {
	Acked      int            // acknowledged messages
	Missing    int            // recipients of acknowledged messages that received no copy
	Removed    int            // recipients of messages that an operator removed or may have removed
	Unacked    int            // recipients that received an unacknowledged message
	Duplicates map[string]int // duplicate deliveries, by reason
	Violations []string
}

// String returns a one-line summary of the counts.
func (a *AuditResult) String() string {
	return fmt.Sprintf("%d messages acknowledged, %d recipients missed theirs; %d were removed by an operator; %d came without an acknowledgement; copies too many: %v",
		a.Acked, a.Missing, a.Removed, a.Unacked, a.Duplicates)
}

// Audit compares the acknowledged messages with the delivered ones. Call it when all queues are empty.
//
// For each duplicate, Audit calls explain with the earlier and the later copy. explain returns a short reason, or
// "" if it has none. A duplicate without a reason is a violation, unless the customer's server aborted the earlier
// copy's connection before that copy's SettleDeadline.
func (l *Ledger) Audit(explain func(copy, next Delivery) (reason string)) *AuditResult {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &AuditResult{Duplicates: map[string]int{}}
	for _, n := range slices.Sorted(maps.Keys(l.entries)) {
		l.auditEntry(a, n, l.entries[n])
	}
	for key, copies := range l.deliveries {
		// Sort the copies in the order in which they were sent. A copy sent just before a server died may be read
		// after the copy that its successor sent.
		slices.SortStableFunc(copies, func(a, b Delivery) int { return a.Conn.OpenedAt.Compare(b.Conn.OpenedAt) })
		for i, c := range copies[:len(copies)-1] {
			next := copies[i+1]
			c.SettleDeadline = l.settleDeadline(c.At)
			reason := explain(c, next)
			if abortedAt := c.Conn.AbortedAt(); reason == "" && !abortedAt.IsZero() && abortedAt.Before(c.SettleDeadline) {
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
			// After 451 the outcome is unknown: the message may have been committed later.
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

// WithLock calls fn with the ledger's lock held, so that fn can read or modify entries.
func (l *Ledger) WithLock(fn func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fn()
}

// PickRecent returns a random recent message that was acknowledged and not removed, or nil if it finds none. The
// message may already have been delivered. Held messages are picked only occasionally.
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

// ReleaseAll marks all messages in the ledger as not held.
func (l *Ledger) ReleaseAll() {
	l.WithLock(func() {
		for e := range maps.Values(l.entries) {
			e.HeldAt = time.Time{}
		}
	})
}

// Replies returns the reply counts, by reply code and enhanced status code.
func (l *Ledger) Replies() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.replies)
}

// Delivered returns the number of delivered copies, counting each recipient separately.
func (l *Ledger) Delivered() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.deliveries {
		n += len(c)
	}
	return n
}
