package simtest

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file is the promises of doc/reference/guarantees.md, each a function that fails the test.

// Check checks all promises. Every story ends with it.
func (w *World) Check() {
	w.t.Helper()
	synctest.Wait()
	for _, n := range w.nodes {
		if n.down() {
			n.Restart()
		}
	}
	if len(w.nodes) > 1 {
		w.Agree(5 * time.Minute)
		w.checkReplicas()
	}
	s := w.survey()
	w.checkNothingIsLost(s)
	w.checkNewServersBounceNothing()
	w.checkSecondCopies(s)
	w.checkToldOnce(s)
	w.checkRemovedStaysRemoved(s)
	w.checkTexts(s)
	w.checkUsage()
	w.checkOrder()
	w.checkLoginAttempts()
	w.checkNextEvents()
	w.checkIdleAttempts()
	w.checkWhoSends()
	for _, f := range w.journal.unexcused() {
		w.Errorf("the node complained: %s", f)
	}
}

// breaks fails the story for a promise of doc/reference/guarantees.md.
func (w *World) breaks(promise int, format string, args ...any) {
	w.t.Helper()
	w.Errorf("promise %d: %s", promise, fmt.Sprintf(format, args...))
}

// checkNothingIsLost: every recipient of every 250 is delivered, waits, was told
// of to the sender, or was removed by the operator.
func (w *World) checkNothingIsLost(s *survey) {
	w.t.Helper()
	for _, l := range w.ledger.all() {
		if l.forgiven() {
			continue
		}
		for _, to := range l.To {
			taken := 0
			for _, c := range l.Copies() {
				if slices.Contains(c.To, to) {
					taken++
				}
			}
			p := part{l.Number, to}
			if have := len(s.delivered[p]) + s.kept[p] + s.told[p] + s.trashed[p]; have < taken {
				w.breaks(1, "message %d to %s was accepted %d times (%v) and is accounted for %d times: %d delivered, %d queued, %d bounced, %d removed: MAIL IS LOST",
					l.Number, to, taken, l.Copies(), have, len(s.delivered[p]), s.kept[p], s.told[p], s.trashed[p])
			}
		}
	}
}

// afterwards is how long after a delivery the node may have lost its power before
// it had recorded it.
const afterwards = 5 * time.Second

// checkSecondCopies: a copy too many has its reason in a connection or a node that
// was lost before the delivery was recorded.
func (w *World) checkSecondCopies(s *survey) {
	w.t.Helper()
	for p, got := range s.delivered {
		l := w.letter(p.letter)
		if l == nil {
			w.breaks(1, "a server received message %d, which was never sent", p.letter)
			continue
		}
		most := l.doubts()
		for _, c := range l.Copies() {
			if slices.Contains(c.To, p.to) {
				most++
			}
		}
		for _, d := range got {
			if w.unrecorded(d) {
				most++
			}
		}
		if len(got)+s.kept[p] > most {
			w.breaks(2, "message %d to %s was delivered %d times and is queued %d times; at most %d can be explained", p.letter, p.to, len(got), s.kept[p], most)
		}
	}
}

// checkToldOnce: a sender is told once of each recipient that failed.
func (w *World) checkToldOnce(s *survey) {
	w.t.Helper()
	for p, told := range s.told {
		l := w.letter(p.letter)
		if l == nil {
			continue // of an account of ours
		}
		most := l.doubts() + s.toldAgain[p]
		for _, c := range l.Copies() {
			if slices.Contains(c.To, p.to) {
				most++
			}
		}
		if told > most {
			w.breaks(2, "the sender of message %d received %d bounces for %s; at most %d can be explained", p.letter, told, p.to, most)
		}
	}
}

func (w *World) letter(n int) *Letter {
	w.ledger.mu.Lock()
	defer w.ledger.mu.Unlock()
	return w.ledger.letters[n]
}

// unrecorded reports whether the node may not know of a delivery.
func (w *World) unrecorded(d Delivery) bool {
	if d.denied || !d.conn.wasClean() {
		return true
	}
	n := w.at(d.conn.from)
	if n == nil {
		return false // of another message
	}
	for _, l := range n.gone {
		if l.dead.Load() && !l.at.Before(d.At) && d.At.After(l.unsure()) {
			return true
		}
	}
	return len(w.nodes) > 1 && w.wasTroubled(n, d.At)
}

func (w *World) wasRemoved(id mail.ID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, was := w.removed[id]
	return was
}

// checkRemovedStaysRemoved: what an operator removed is not delivered after he was
// told so. A letter of which there may be other copies is left out.
func (w *World) checkRemovedStaysRemoved(s *survey) {
	w.t.Helper()
	for _, l := range w.ledger.all() {
		copies := l.Copies()
		if len(copies) != 1 || l.doubts() > 0 {
			continue
		}
		w.mu.Lock()
		at, removed := w.removed[copies[0].ID]
		w.mu.Unlock()
		for _, to := range l.To {
			for _, d := range s.delivered[part{l.Number, to}] {
				if removed && !at.IsZero() && d.At.After(at) {
					w.breaks(2, "message %d was delivered to %s at %s, after its removal at %s", l.Number, to, day(d.At), day(at))
				}
			}
		}
	}
}

// filterFields may stand in front of what the filter has let in, and of what a customer sends.
var filterFields = []string{"X-Bsmtpd-Filter: ", "X-Spam-Flag: ", "Authentication-Results: ", "DKIM-Signature: ", "Date: ", "Message-ID: "}

// unfiltered is a header without them.
func unfiltered(head []byte) []byte {
	for _, name := range filterFields {
		if !bytes.HasPrefix(head, []byte(name)) {
			continue
		}
		for more := true; more; more = len(head) > 0 && (head[0] == '\t' || head[0] == ' ') {
			_, head, _ = bytes.Cut(head, []byte("\r\n"))
		}
	}
	return head
}

// checkTexts: what is delivered is what was written, below one Received field.
func (w *World) checkTexts(s *survey) {
	w.t.Helper()
	for p, got := range s.delivered {
		l := w.letter(p.letter)
		for _, d := range got {
			if l == nil {
				continue
			}
			want := l.Text
			if l.Converted != nil {
				want = l.Converted
			}
			head, whole := bytes.CutSuffix(d.Data, want)
			head = unfiltered(head)
			if !whole || !bytes.HasPrefix(head, []byte("Received: ")) || bytes.Count(head, []byte("\r\n")) > 4 {
				w.breaks(1, "message %d reached %s with different content: %.300q", l.Number, p.to, d.Data)
			}
			if d.From != l.From {
				w.breaks(1, "message %d came from %q", l.Number, d.From)
			}
		}
	}
}

// checkUsage: what an account is charged is the sum of its messages, and not above
// its quota but for our own letters to the customer; each queue's row counts its messages.
func (w *World) checkUsage() {
	w.t.Helper()
	n := w.Node().Cluster()
	limits := n.Settings().Limits
	for login := range w.logins {
		var bytes, messages, notices int64
		for _, name := range []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)} {
			b, m, n := w.sum(name)
			bytes, messages, notices = bytes+b, messages+m, notices+n
		}
		u, err := n.Quota().Of(login)
		w.ok("read the usage", err)
		if u.Bytes != bytes || u.Messages != messages {
			w.breaks(3, "account %s is charged %d bytes in %d messages, and holds %d in %d", login, u.Bytes, u.Messages, bytes, messages)
		}
		a, err := n.Directory().Account(login)
		w.ok("read the account", err)
		if a == nil {
			w.breaks(1, "account %s is gone", login)
		} else if q := limits.QuotaOf(a); u.Bytes-notices > q {
			w.breaks(3, "account %s holds %d bytes, %d of them in notices, above its quota of %d", login, u.Bytes, notices, q)
		}
	}
	var err error
	for q := range w.rows().Queues("", &err) {
		if b, m, _ := w.sum(q.Name); q.Bytes != b || q.Messages != m {
			w.breaks(3, "queue %s says %d bytes in %d messages, and has %d in %d", q.Name, q.Bytes, q.Messages, b, m)
		}
	}
	w.ok("read the queues", err)
}

// sum counts what a queue holds. notices have no sender: our own letters are among them.
func (w *World) sum(name spool.QueueName) (bytes, messages, notices int64) {
	var err error
	for m := range w.rows().Messages(name, 0, &err) {
		bytes += m.Size
		messages++
		if m.From == mail.Null {
			notices += m.Size
		}
	}
	w.ok("read queue "+string(name), err)
	return bytes, messages, notices
}

// checkOrder: within an account, letters are first tried in the order in which
// they were taken. Letters of which there may be two copies are left out, and those
// that an operator took out and perhaps brought back.
func (w *World) checkOrder() {
	w.t.Helper()
	if w.Config.Delivery.ConnectionsPerAccount > 1 {
		return // then messages may pass each other
	}
	for login, c := range w.logins {
		tried := map[int]bool{}
		last, lastLetter := mail.ID(0), 0
		for _, v := range c.server.Visits() {
			for _, n := range v.letters {
				l := w.letter(n)
				if l == nil || tried[n] {
					continue
				}
				tried[n] = true
				copies := l.Copies()
				if len(copies) != 1 || l.doubts() > 0 || w.wasRemoved(copies[0].ID) {
					continue
				}
				if copies[0].ID < last {
					w.breaks(4, "account %s: message %d (%s) was first tried after message %d (%s), which came later",
						login, n, copies[0].ID, lastLetter, last)
				}
				last, lastLetter = copies[0].ID, n
			}
		}
	}
}

// checkLoginAttempts: at most one attempt for a login per account and window (B6).
// An attempt may come later than its login, so each is given a login of its own,
// and these must lie a window apart.
func (w *World) checkLoginAttempts() {
	w.t.Helper()
	all := w.journal.allAttempts()
	slices.SortStableFunc(all, func(a, b attempt) int { return a.began.Compare(b.began) })
	for login, c := range w.logins {
		asked, last := c.asked, time.Time{}
		for _, a := range all {
			if a.queue != string(spool.AccountQueue(login)) || a.cause != spool.CauseLogin.String() {
				continue
			}
			for len(asked) > 0 && asked[0].Before(last) && !w.leapt(last.Add(-w.Config.Spool.LoginWindow), asked[0]) {
				asked = asked[1:]
			}
			if len(asked) == 0 || asked[0].After(a.began) {
				w.breaks(5, "account %s was tried for a login at %s, and no login can be the reason", login, day(a.began))
				break
			}
			last = asked[0].Add(w.Config.Spool.LoginWindow - time.Second)
		}
	}
}

// checkNextEvents: every queue that holds mail has a next event (B24).
func (w *World) checkNextEvents() {
	w.t.Helper()
	n, err := w.rows().WithoutNext()
	w.ok("read the schedule", err)
	if n > 0 {
		w.breaks(6, "%d queues hold mail and have no next event", n)
	}
}

// mostIdle is how many attempts of a queue may bring nothing forward within an hour. Three
// are the timer's; new mail, logins and operators start others, and a node that stops or
// dies ends some.
const mostIdle = 60

// checkIdleAttempts: no queue is tried again and again for nothing. Each attempt costs all
// nodes two commands in the log.
func (w *World) checkIdleAttempts() {
	w.t.Helper()
	idle := map[string][]attempt{}
	for _, a := range w.journal.allAttempts() {
		if a.sent > 0 {
			continue
		}
		last := append(idle[a.queue], a)
		if len(last) > mostIdle {
			if first := last[0]; a.ended.Sub(first.ended) < time.Hour {
				w.breaks(9, "queue %s was tried %d times for nothing between %s and %s, the last time for %q, which ended as %q",
					a.queue, len(last), day(first.ended), day(a.ended), a.cause, a.outcome)
				return
			}
			last = last[1:]
		}
		idle[a.queue] = last
	}
}

// watch notices queues that nobody looks after.
type watch struct {
	off      bool
	looks    int
	attended map[string]attention
}

// attention is when a queue was last known to be looked after, in the world's time,
// and its last attempt then, in the node's: the two need not be the same.
type attention struct {
	at   time.Time
	last mail.Time
}

// slack is what an attempt may be late: the end of another session, or of the
// claim of one that has died, comes before it.
const slack = 2 * time.Minute

// replicasEvery is how many times it is looked, until replicas are compared again.
const replicasEvery = 15

// look checks, every minute of a story, that no queue that holds mail goes 20
// minutes without an attempt (B3).
func (w *World) look() {
	w.t.Helper()
	if w.watch.looks++; len(w.nodes) > 1 && w.watch.looks%replicasEvery == 0 {
		w.checkReplicas()
	}
	if w.down() || w.watch.off || len(w.nodes) > 1 && w.leader() == nil {
		clear(w.watch.attended)
		return
	}
	w.checkNextEvents()
	w.lookIntoTrash()
	now := time.Now()
	var err error
	for q := range w.rows().Queues("", &err) {
		name := string(q.Name)
		busy := q.Claim != nil && q.Claim.Until > w.Node().Cluster().Now()
		if q.Messages == 0 || !q.Name.IsAccount() || busy || q.Hold != nil {
			delete(w.watch.attended, name)
			continue
		}
		seen, known := w.watch.attended[name]
		if !known || q.LastAttempt != seen.last {
			seen = attention{now, q.LastAttempt}
		}
		if idle := now.Sub(seen.at); idle > w.Config.Spool.Retry+slack {
			w.breaks(6, "queue %s holds %d messages and was not tried for %s", name, q.Messages, idle)
			seen.at = now
		}
		w.watch.attended[name] = seen
	}
	w.ok("read the queues", err)
}

// Queue is an account's row.
func (w *World) Queue(name string) spool.Queue {
	w.t.Helper()
	q, _, err := w.rows().Queue(spool.AccountQueue(mail.Login(name)))
	w.ok("read a queue", err)
	return q
}

// Waiting is how many messages wait in a queue.
func (w *World) Waiting(queue string) int64 {
	w.t.Helper()
	q, _, err := w.rows().Queue(spool.QueueName(queue))
	w.ok("read a queue", err)
	return q.Messages
}

// Delivered expects that exactly these letters, in this order, have come to an
// account's server.
func (w *World) Delivered(name string, letters ...*Letter) {
	w.t.Helper()
	var want []int
	for _, l := range letters {
		want = append(want, l.Number)
	}
	if got := w.Server(name).Letters(); !slices.Equal(got, want) {
		w.Errorf("%s has messages %v; expected %v; the queue's last reply: %q", name, got, want, w.Queue(name).LastWords)
	}
}

// Drains waits until every queue is empty that leads to a server, and fails if
// that takes too long. Mail that was refused for good, and kept for the server was
// in doubt, has the time of one more attempt (doc/design/delivery.md).
func (w *World) Drains(limit time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(limit); ; {
		w.Sleep(time.Minute)
		full := w.full()
		if len(full) == 0 {
			return
		}
		if late := time.Since(end); late >= 0 && (late >= nextAttempt || !w.allInDoubt()) {
			w.breaks(8, "not drained within %s though all is well: %s", limit, strings.Join(full, "; "))
			return
		}
	}
}

// nextAttempt is the time between two attempts, and that of a slow one.
const nextAttempt = 25 * time.Minute

// allInDoubt reports that the last word to each recipient who waits was a refusal for good.
func (w *World) allInDoubt() bool {
	var err error
	for q := range w.rows().Queues("", &err) {
		if !q.Name.Pushed() || q.Hold != nil {
			continue
		}
		for m := range w.rows().Messages(q.Name, 0, &err) {
			if slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return !r.Last.Permanent() }) {
				return false
			}
		}
	}
	w.ok("read the queues", err)
	return true
}

func (w *World) full() []string {
	var out []string
	var err error
	for q := range w.rows().Queues("", &err) {
		if q.Messages > 0 && q.Name.Pushed() && q.Hold == nil {
			out = append(out, fmt.Sprintf("%s: %d messages, last %s %q, next at %s", q.Name, q.Messages, q.LastOutcome, q.LastWords, day(q.Next.Std())))
		}
	}
	w.ok("read the queues", err)
	return out
}
