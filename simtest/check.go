package simtest

import (
	"bytes"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// This file is the promises of doc/reference/guarantees.md, each a function that fails the test.

// checker verifies the guarantees. It compares what the senders and peers saw with the state of the nodes.
type checker struct {
	*testRun
	config  *config.Config
	cluster *nodeSet
	peers   *peerSet
	ledger  *ledger

	watch   watch
	mu      sync.Mutex                      // guards removed
	removed map[mail.ID]time.Time           // when; the zero time: it was brought back
	binned  map[spool.Item]spool.TrashEntry // what was seen in the trash, also after its time there
}

// Check checks all promises. Every story ends with it.
func (ck *checker) Check() {
	ck.t.Helper()
	synctest.Wait()
	for _, n := range ck.cluster.nodes {
		if n.down() {
			n.Restart()
		}
	}
	if len(ck.cluster.nodes) > 1 {
		ck.cluster.Agree(5 * time.Minute)
		ck.cluster.checkReplicas()
	}
	s := ck.survey()
	ck.checkNothingIsLost(s)
	ck.checkNewServersBounceNothing()
	ck.checkSecondCopies(s)
	ck.checkToldOnce(s)
	ck.checkRemovedStaysRemoved(s)
	ck.checkTexts(s)
	ck.checkUsage()
	ck.checkOrder()
	ck.checkLoginAttempts()
	ck.checkNextEvents()
	ck.checkIdleAttempts()
	ck.checkWhoSends()
	for _, f := range ck.journal.unexcused() {
		ck.Errorf("the node complained: %s", f)
	}
}

// checkNothingIsLost: every recipient of every 250 is delivered, waits, was told
// of to the sender, or was removed by the operator.
func (ck *checker) checkNothingIsLost(s *survey) {
	ck.t.Helper()
	for _, l := range ck.ledger.all() {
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
				ck.breaks(1, "message %d to %s was accepted %d times (%v) and is accounted for %d times: %d delivered, %d queued, %d bounced, %d removed: MAIL IS LOST",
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
func (ck *checker) checkSecondCopies(s *survey) {
	ck.t.Helper()
	for p, got := range s.delivered {
		l := ck.letter(p.letter)
		if l == nil {
			ck.breaks(1, "a server received message %d, which was never sent", p.letter)
			continue
		}
		most := l.doubts()
		for _, c := range l.Copies() {
			if slices.Contains(c.To, p.to) {
				most++
			}
		}
		for _, d := range got {
			if ck.unrecorded(d) {
				most++
			}
		}
		if len(got)+s.kept[p] > most {
			ck.breaks(2, "message %d to %s was delivered %d times and is queued %d times; at most %d can be explained", p.letter, p.to, len(got), s.kept[p], most)
		}
	}
}

// checkToldOnce: a sender is told once of each recipient that failed.
func (ck *checker) checkToldOnce(s *survey) {
	ck.t.Helper()
	for p, told := range s.told {
		l := ck.letter(p.letter)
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
			ck.breaks(2, "the sender of message %d received %d bounces for %s; at most %d can be explained", p.letter, told, p.to, most)
		}
	}
}

func (ck *checker) letter(n int) *Letter {
	ck.ledger.mu.Lock()
	defer ck.ledger.mu.Unlock()
	return ck.ledger.letters[n]
}

// unrecorded reports whether the node may not know of a delivery.
func (ck *checker) unrecorded(d Delivery) bool {
	if d.denied || !d.conn.wasClean() {
		return true
	}
	n := ck.cluster.at(d.conn.from)
	if n == nil {
		return false // of another message
	}
	for _, l := range n.gone {
		if l.dead.Load() && !l.at.Before(d.At) && d.At.After(l.unsure()) {
			return true
		}
	}
	return len(ck.cluster.nodes) > 1 && ck.cluster.wasTroubled(n, d.At)
}

func (ck *checker) wasRemoved(id mail.ID) bool {
	ck.mu.Lock()
	defer ck.mu.Unlock()
	_, was := ck.removed[id]
	return was
}

// checkRemovedStaysRemoved: what an operator removed is not delivered after he was
// told so. A letter of which there may be other copies is left out.
func (ck *checker) checkRemovedStaysRemoved(s *survey) {
	ck.t.Helper()
	for _, l := range ck.ledger.all() {
		copies := l.Copies()
		if len(copies) != 1 || l.doubts() > 0 {
			continue
		}
		ck.mu.Lock()
		at, removed := ck.removed[copies[0].ID]
		ck.mu.Unlock()
		for _, to := range l.To {
			for _, d := range s.delivered[part{l.Number, to}] {
				if removed && !at.IsZero() && d.At.After(at) {
					ck.breaks(2, "message %d was delivered to %s at %s, after its removal at %s", l.Number, to, day(d.At), day(at))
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
func (ck *checker) checkTexts(s *survey) {
	ck.t.Helper()
	for p, got := range s.delivered {
		l := ck.letter(p.letter)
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
				ck.breaks(1, "message %d reached %s with different content: %.300q", l.Number, p.to, d.Data)
			}
			if d.From != l.From {
				ck.breaks(1, "message %d came from %q", l.Number, d.From)
			}
		}
	}
}

// checkUsage: what an account is charged is the sum of its messages, and not above
// its quota but for our own letters to the customer; each queue's row counts its messages.
func (ck *checker) checkUsage() {
	ck.t.Helper()
	n := ck.cluster.Node().Cluster()
	limits := n.Settings().Limits
	for login := range ck.peers.logins {
		var bytes, messages, notices int64
		for _, name := range []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)} {
			b, m, n := ck.sum(name)
			bytes, messages, notices = bytes+b, messages+m, notices+n
		}
		u, err := n.Quota().Usage(login)
		ck.ok("read the usage", err)
		if u.Bytes != bytes || u.Messages != messages {
			ck.breaks(3, "account %s is charged %d bytes in %d messages, and holds %d in %d", login, u.Bytes, u.Messages, bytes, messages)
		}
		a, err := n.Directory().Account(login)
		ck.ok("read the account", err)
		if a == nil {
			ck.breaks(1, "account %s is gone", login)
		} else if q := limits.QuotaOf(a); u.Bytes-notices > q {
			ck.breaks(3, "account %s holds %d bytes, %d of them in notices, above its quota of %d", login, u.Bytes, notices, q)
		}
	}
	var err error
	for q := range ck.cluster.rows().Queues("", &err) {
		if b, m, _ := ck.sum(q.Name); q.Bytes != b || q.Messages != m {
			ck.breaks(3, "queue %s says %d bytes in %d messages, and has %d in %d", q.Name, q.Bytes, q.Messages, b, m)
		}
	}
	ck.ok("read the queues", err)
}

// sum counts what a queue holds. notices have no sender: our own letters are among them.
func (ck *checker) sum(name spool.QueueName) (bytes, messages, notices int64) {
	var err error
	for m := range ck.cluster.rows().Messages(name, 0, &err) {
		bytes += m.Size
		messages++
		if m.From == mail.Null {
			notices += m.Size
		}
	}
	ck.ok("read queue "+string(name), err)
	return bytes, messages, notices
}

// checkOrder: within an account, letters are first tried in the order in which
// they were taken. Letters of which there may be two copies are left out, and those
// that an operator took out and perhaps brought back.
func (ck *checker) checkOrder() {
	ck.t.Helper()
	if ck.config.Delivery.ConnectionsPerAccount > 1 {
		return // then messages may pass each other
	}
	for login, c := range ck.peers.logins {
		tried := map[int]bool{}
		last, lastLetter := mail.ID(0), 0
		for _, v := range c.server.Visits() {
			for _, n := range v.letters {
				l := ck.letter(n)
				if l == nil || tried[n] {
					continue
				}
				tried[n] = true
				copies := l.Copies()
				if len(copies) != 1 || l.doubts() > 0 || ck.wasRemoved(copies[0].ID) {
					continue
				}
				if copies[0].ID < last {
					ck.breaks(4, "account %s: message %d (%s) was first tried after message %d (%s), which came later",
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
func (ck *checker) checkLoginAttempts() {
	ck.t.Helper()
	all := ck.journal.allAttempts()
	slices.SortStableFunc(all, func(a, b attempt) int { return a.began.Compare(b.began) })
	for login, c := range ck.peers.logins {
		asked, last := c.asked, time.Time{}
		for _, a := range all {
			if a.queue != string(spool.AccountQueue(login)) || a.cause != spool.CauseLogin.String() {
				continue
			}
			for len(asked) > 0 && asked[0].Before(last) && !ck.cluster.leapt(last.Add(-ck.config.Spool.LoginWindow), asked[0]) {
				asked = asked[1:]
			}
			if len(asked) == 0 || asked[0].After(a.began) {
				ck.breaks(5, "account %s was tried for a login at %s, and no login can be the reason", login, day(a.began))
				break
			}
			last = asked[0].Add(ck.config.Spool.LoginWindow - time.Second)
		}
	}
}

// checkNextEvents: every queue that holds mail has a next event (B24).
func (ck *checker) checkNextEvents() {
	ck.t.Helper()
	n, err := ck.cluster.rows().CountUnscheduled()
	ck.ok("read the schedule", err)
	if n > 0 {
		ck.breaks(6, "%d queues hold mail and have no next event", n)
	}
}

// mostIdle is how many attempts of a queue may bring nothing forward within an hour. Three
// are the timer's; new mail, logins and operators start others, and a node that stops or
// dies ends some.
const mostIdle = 60

// checkIdleAttempts: no queue is tried again and again for nothing. Each attempt costs all
// nodes two commands in the log.
func (ck *checker) checkIdleAttempts() {
	ck.t.Helper()
	idle := map[string][]attempt{}
	for _, a := range ck.journal.allAttempts() {
		if a.sent > 0 {
			continue
		}
		last := append(idle[a.queue], a)
		if len(last) > mostIdle {
			if first := last[0]; a.ended.Sub(first.ended) < time.Hour {
				ck.breaks(9, "queue %s was tried %d times for nothing between %s and %s, the last time for %q, which ended as %q",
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
func (ck *checker) look() {
	ck.t.Helper()
	if ck.watch.looks++; len(ck.cluster.nodes) > 1 && ck.watch.looks%replicasEvery == 0 {
		ck.cluster.checkReplicas()
	}
	if ck.cluster.down() || ck.watch.off || len(ck.cluster.nodes) > 1 && ck.cluster.leader() == nil {
		clear(ck.watch.attended)
		return
	}
	ck.checkNextEvents()
	ck.lookIntoTrash()
	now := time.Now()
	var err error
	for q := range ck.cluster.rows().Queues("", &err) {
		name := string(q.Name)
		busy := q.Claim != nil && q.Claim.Until > ck.cluster.Node().Cluster().Now()
		if q.Messages == 0 || !q.Name.IsAccount() || busy || q.Hold != nil {
			delete(ck.watch.attended, name)
			continue
		}
		seen, known := ck.watch.attended[name]
		if !known || q.LastAttempt != seen.last {
			seen = attention{now, q.LastAttempt}
		}
		if idle := now.Sub(seen.at); idle > ck.config.Spool.Retry+slack {
			ck.breaks(6, "queue %s holds %d messages and was not tried for %s", name, q.Messages, idle)
			seen.at = now
		}
		ck.watch.attended[name] = seen
	}
	ck.ok("read the queues", err)
}

// nextAttempt is the time between two attempts, and that of a slow one.
const nextAttempt = 25 * time.Minute
