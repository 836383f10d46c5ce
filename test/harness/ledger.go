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

// mark begins the first header field of each message; its number stands behind it.
const mark = "X-Ordeal: "

// Entry is what the outside world knows of one message.
type Entry struct {
	To   []string // recipients that were not refused
	sum  [sha256.Size]byte
	made time.Time // before anything of it was sent

	ID    string    // from the 250; empty: the sender was not told that it is queued
	Acked time.Time // when
	Reply string    // the last reply where it is not a 250

	Held    time.Time // when the operator was told that it is held; zero: it is not
	Removed time.Time // when he was told that it is gone
	Unsure  bool      // he wanted it removed and does not know whether it is
}

// Copy is one copy of a message at a customer's server.
type Copy struct {
	N     int
	At    time.Time // when the end of the message came
	Visit *Visit

	// Recorded is when the server surely had recorded that it was sent, if it worked so
	// long; known in an audit alone.
	Recorded time.Time
}

// Ledger is kept outside the server: what was promised and what came.
type Ledger struct {
	mu       sync.Mutex // guards all below
	entries  map[int]*Entry
	replies  map[string]int // how often each kind of reply came
	arrivals map[string][]Copy
	faults   []string
}

// NewLedger makes an empty one.
func NewLedger() *Ledger {
	return &Ledger{entries: map[int]*Entry{}, replies: map[string]int{}, arrivals: map[string][]Copy{}}
}

// Fault enters a promise that was broken. The lock is held.
func (l *Ledger) Fault(format string, args ...any) {
	l.faults = append(l.faults, fmt.Sprintf(format, args...))
}

// Compose makes message n and enters it.
func (l *Ledger) Compose(r *rand.Rand, n, size int, to []string) []byte {
	var b bytes.Buffer
	b.Grow(size + 8<<10)
	fmt.Fprintf(&b, "%s%d\r\nFrom: anna@pietersen.example\r\nSubject: message %d\r\n\r\n", mark, n, n)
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
	e := &Entry{To: to, sum: sha256.Sum256(b.Bytes()), made: time.Now()}
	l.With(func() { l.entries[n] = e })
	return b.Bytes()
}

// Answer enters the last reply to message n; empty: there was none.
func (l *Ledger) Answer(n int, reply string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.entries[n]
	e.Reply = reply
	kind := reply
	if words := strings.SplitN(reply, " ", 3); len(words) > 1 {
		kind = words[0] + " " + words[1]
	}
	l.replies[kind]++
	if _, id, ok := strings.Cut(reply, "250 2.0.0 queued as "); ok {
		e.ID, e.Acked = id, time.Now()
	}
}

// Arrive enters a copy that a customer's server has got to its end.
func (l *Ledger) Arrive(to []string, body []byte, v *Visit) {
	at := time.Now()
	i := bytes.Index(body, []byte("\r\n"+mark))
	if i < 0 {
		l.With(func() { l.Fault("a message came that nobody sent: %.200q", body) })
		return
	}
	body = body[i+2:]
	sum := sha256.Sum256(body)
	l.mu.Lock()
	defer l.mu.Unlock()
	var n int
	fmt.Sscanf(string(body[:min(len(body), 40)]), mark+"%d", &n)
	e := l.entries[n]
	switch {
	case e == nil:
		l.Fault("message %d came, and nobody sent it", n)
		return
	case sum != e.sum:
		l.Fault("message %d was changed on its way: it came with %d octets", n, len(body))
	}
	// Not on a connection to a server that was killed meanwhile: what it had sent
	// before can be read late.
	if !e.Removed.IsZero() && v.Began.After(e.Removed) {
		l.Fault("message %d came %s after its removal was acknowledged", n, at.Sub(e.Removed))
	}
	if !e.Held.IsZero() && v.Began.After(e.Held) {
		l.Fault("message %d came while it was held", n)
	}
	for _, a := range to {
		if !slices.Contains(e.To, a) {
			l.Fault("message %d came for %s, who is not among its recipients %v", n, a, e.To)
		}
		key := fmt.Sprintf("%d %s", n, a)
		l.arrivals[key] = append(l.arrivals[key], Copy{N: n, At: at, Visit: v})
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

// Count is how often replies of this kind came, "452 4.3.1".
func (l *Ledger) Count(kind string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.replies[kind]
}

// Moment is how long before a kill a message may have arrived whose sending was
// not yet recorded. Results are collected for 50 ms (delivery.report_every) and then
// wait for the disk and the processor: on a machine with much else to do, for seconds.
const Moment = 15 * time.Second

// enough is how many messages a server takes, from their first octet to the 250, before it
// must have recorded what became of an older one: both wait for the same disk and processor.
// So a slow machine has more than a Moment.
const enough = 30

// recorded is Copy.Recorded for a copy that came at a time. The lock is held.
func (l *Ledger) recorded(at time.Time) time.Time {
	var acks []time.Time
	for _, e := range l.entries {
		if e.ID != "" && e.made.After(at) {
			acks = append(acks, e.Acked)
		}
	}
	if len(acks) < enough {
		return time.Now() // nobody can tell
	}
	slices.SortFunc(acks, time.Time.Compare)
	if moment := at.Add(Moment); acks[enough-1].Before(moment) {
		return moment
	}
	return acks[enough-1]
}

// Audit is what a ledger says at the end.
type Audit struct {
	Acked   int            // messages
	Missing int            // recipients of them whom nothing reached
	Removed int            // recipients of messages that an operator removed, or may have
	Unacked int            // recipients who got mail of which the sender was not told that it is queued
	Extra   map[string]int // copies too many, and why
	Faults  []string
}

func (a *Audit) String() string {
	return fmt.Sprintf("%d messages acknowledged, %d recipients missed theirs; %d were removed by an operator; %d came without an acknowledgement; copies too many: %v",
		a.Acked, a.Missing, a.Removed, a.Unacked, a.Extra)
}

// Audit compares what was promised with what came, when all queues are empty. A
// copy too many is explained by the customer's server going away before the copy that came
// over that very connection was surely recorded, or by explain, which
// gives a word for the reason; empty: there is none.
func (l *Ledger) Audit(explain func(copy, next Copy) (reason string)) *Audit {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := &Audit{Extra: map[string]int{}}
	for _, n := range slices.Sorted(maps.Keys(l.entries)) {
		l.auditEntry(a, n, l.entries[n])
	}
	for key, copies := range l.arrivals {
		// In the order in which they were sent: what a server sent before its end may be read
		// after the copy that the next one sent.
		slices.SortStableFunc(copies, func(a, b Copy) int { return a.Visit.Began.Compare(b.Visit.Began) })
		for i, c := range copies[:len(copies)-1] {
			next := copies[i+1]
			c.Recorded = l.recorded(c.At)
			why := explain(c, next)
			if cut := c.Visit.Cut(); why == "" && !cut.IsZero() && cut.Before(c.Recorded) {
				why = "the customer hung up"
			}
			if why == "" {
				l.Fault("message and recipient %s (%s) came at %s and again at %s without a reason", key, l.entries[c.N].ID, c.At.Format(time.StampMilli), next.At.Format(time.StampMilli))
				why = "no reason"
			}
			a.Extra[why]++
		}
	}
	a.Faults = l.faults
	return a
}

func (l *Ledger) auditEntry(a *Audit, n int, e *Entry) {
	for _, to := range e.To {
		came := len(l.arrivals[fmt.Sprintf("%d %s", n, to)]) > 0
		switch {
		case e.ID == "" && came:
			a.Unacked++
			// 451 leaves it open: the change may have been committed later.
			if e.Reply != "" && !strings.HasPrefix(e.Reply, "451") {
				l.Fault("message %d came though it was refused with %q", n, e.Reply)
			}
		case e.ID == "":
		case !e.Removed.IsZero() || e.Unsure:
			a.Removed++
		case !came:
			a.Missing++
			l.Fault("message %d (%s) for %s was acknowledged at %s and never came", n, e.ID, to, e.Acked.Format(time.StampMilli))
		}
	}
	if e.ID != "" {
		a.Acked++
	}
}

// With lets do look at entries, or change them, alone.
func (l *Ledger) With(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

// Some gives one of the newest messages that were acknowledged; it may have been
// delivered already. Now and then it is one that is held. Nil: there is none.
func (l *Ledger) Some(r *rand.Rand) *Entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	for range 100 {
		e := l.entries[max(1, len(l.entries)-r.IntN(200))]
		if e != nil && e.ID != "" && e.Removed.IsZero() && (e.Held.IsZero() || r.IntN(10) == 0) {
			return e
		}
	}
	return nil
}

// ReleaseAll forgets every hold.
func (l *Ledger) ReleaseAll() {
	l.With(func() {
		for e := range maps.Values(l.entries) {
			e.Held = time.Time{}
		}
	})
}

// Replies is how often each kind of reply came.
func (l *Ledger) Replies() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.replies)
}

// Arrived counts the copies that came, one for each recipient.
func (l *Ledger) Arrived() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.arrivals {
		n += len(c)
	}
	return n
}
