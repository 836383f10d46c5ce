package simtest

import (
	"bytes"
	"maps"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// This file checks the simulation invariants of doc/reference/guarantees.md. A violation fails the test.

// checker verifies the guarantees. It compares what the senders and peers saw with the state of the nodes.
type checker struct {
	*testRun
	config  *config.Config
	cluster *nodeSet
	peers   *peerSet
	ledger  *ledger

	forwards map[string][]finalCopy // by forwarded address

	objects     objectChecker
	monitor     livenessMonitor
	mu          sync.Mutex                      // guards removed
	removed     map[mail.ID]time.Time           // time of removal by the operator; zero if requeued
	seenInTrash map[spool.Item]spool.TrashEntry // entries seen in the trash, including expired ones
}

// Check restarts any nodes that are down and verifies the invariants. It runs at the end of every scenario.
func (ck *checker) Check() {
	ck.t.Helper()
	synctest.Wait()
	for _, n := range ck.cluster.nodes {
		if n.isDown() {
			n.Restart()
		}
	}
	if len(ck.cluster.nodes) > 1 {
		ck.cluster.WaitConverged(5 * time.Minute)
		ck.cluster.checkReplicas()
	}
	ck.cluster.checkDeclared()
	ck.checkBodies()
	ck.checkStoreBouncesNothing()
	s := ck.takeInventory()
	ck.checkNothingIsLost(s)
	ck.checkNewServersBounceNothing()
	ck.checkDuplicates(s)
	ck.checkBouncedOnce(s)
	ck.checkRemovedStaysRemoved(s)
	ck.checkContent(s)
	ck.checkForwardedContent()
	ck.checkDestinationsArePrivate(s)
	ck.checkUsage()
	ck.checkOrder()
	ck.checkLoginAttempts()
	ck.checkNextEvents()
	ck.checkIdleAttempts()
	ck.checkNoOpenRelay()
	for _, f := range ck.journal.unexpectedErrors() {
		ck.Errorf("unexpected log record: %s", f)
	}
}

// checkNothingIsLost verifies that every accepted message was, for each recipient, delivered, bounced or removed by
// the operator, or is still queued. Only a copy that is not forwarded may fail without a DSN, at its sender's request.
func (ck *checker) checkNothingIsLost(s *inventory) {
	ck.t.Helper()
	for _, msg := range ck.ledger.all() {
		if msg.isLossAllowed() {
			continue
		}
		for _, to := range msg.To {
			accepted := 0
			for _, c := range msg.Acceptances() {
				if slices.Contains(c.To, to) {
					accepted++
				}
			}
			key := recipientKey{msg.Number, to}
			if ck.forwards[to] != nil && accepted > 0 {
				ck.checkForwarded(s, msg, to)
				continue
			}
			accounted := len(s.delivered[key]) + s.queued[key] + s.bounced[key] + s.trashed[key]
			if !msg.requestsDSN() {
				accounted += s.failed[key]
			}
			if accounted < accepted {
				ck.reportViolation(1, "message %d to %s was accepted %d times (%v) and is accounted for %d times: %d delivered, %d queued, %d bounced, %d removed: MAIL IS LOST",
					msg.Number, to, accepted, msg.Acceptances(), accounted, len(s.delivered[key]), s.queued[key], s.bounced[key], s.trashed[key])
			}
		}
	}
}

// commitWindow is how long a node may take to record a delivery. A crash within this time can cause a duplicate.
const commitWindow = 5 * time.Second

// checkDuplicates verifies that every duplicate is explained by a connection or node that failed before the outcome
// was recorded.
func (ck *checker) checkDuplicates(s *inventory) {
	ck.t.Helper()
	for key, deliveries := range s.delivered {
		msg := ck.message(key.message)
		if msg == nil {
			ck.reportViolation(1, "a server received message %d, which was never sent", key.message)
			continue
		}
		limit := msg.numUnknownOutcomes()
		for _, c := range msg.Acceptances() {
			if slices.Contains(c.To, key.to) || ck.isForwardedTo(msg, key.to) {
				limit++
			}
		}
		for _, d := range deliveries {
			if ck.isPossiblyUnrecorded(d) {
				limit++
			}
		}
		if len(deliveries)+s.queued[key] > limit {
			ck.reportViolation(2, "message %d to %s was delivered %d times and is queued %d times; at most %d can be explained", key.message, key.to, len(deliveries), s.queued[key], limit)
		}
	}
}

// checkBouncedOnce verifies that a sender receives no unexplained duplicate bounce for a failed recipient.
func (ck *checker) checkBouncedOnce(s *inventory) {
	ck.t.Helper()
	for key, bounces := range s.bounced {
		msg := ck.message(key.message)
		if msg == nil {
			continue // sent from a customer's address
		}
		limit := msg.numUnknownOutcomes() + s.unrecordedBounces[key]
		for _, c := range msg.Acceptances() {
			if slices.Contains(c.To, key.to) {
				limit++
			}
		}
		if copies := ck.forwards[key.to]; copies != nil { // they can fail at different times
			limit *= len(copies)
		}
		if msg.NotifyNever {
			limit = 0
		}
		if bounces > limit {
			ck.reportViolation(2, "the sender of message %d received %d bounces for %s; at most %d can be explained", key.message, bounces, key.to, limit)
		}
	}
}

func (ck *checker) message(n int) *Message {
	ck.ledger.mu.Lock()
	defer ck.ledger.mu.Unlock()
	return ck.ledger.messages[n]
}

// isPossiblyUnrecorded reports whether the delivering node may have failed to record d.
func (ck *checker) isPossiblyUnrecorded(d Delivery) bool {
	if d.unacknowledged || !d.conn.wasClean() {
		return true
	}
	n := ck.cluster.byAddr(d.conn.from)
	if n == nil {
		return false // not delivered by one of the nodes
	}
	for _, proc := range n.pastProcs {
		if proc.crashed.Load() && !proc.endedAt.Before(d.At) && d.At.After(proc.unrecordedSince()) {
			return true
		}
	}
	return len(ck.cluster.nodes) > 1 && ck.cluster.wasDisrupted(n, d.At)
}

func (ck *checker) wasRemoved(id mail.ID) bool {
	ck.mu.Lock()
	defer ck.mu.Unlock()
	_, ok := ck.removed[id]
	return ok
}

// checkRemovedStaysRemoved verifies that no message is delivered after its removal was acknowledged to the
// operator. It skips messages that may have been accepted more than once.
func (ck *checker) checkRemovedStaysRemoved(s *inventory) {
	ck.t.Helper()
	for _, msg := range ck.ledger.all() {
		copies := msg.Acceptances()
		if len(copies) != 1 || msg.numUnknownOutcomes() > 0 {
			continue
		}
		ck.mu.Lock()
		at, removed := ck.removed[copies[0].ID]
		ck.mu.Unlock()
		for _, to := range msg.To {
			for _, d := range s.delivered[recipientKey{msg.Number, to}] {
				if removed && !at.IsZero() && d.At.After(at) {
					ck.reportViolation(2, "message %d was delivered to %s at %s, after its removal at %s", msg.Number, to, formatSimTime(d.At), formatSimTime(at))
				}
			}
		}
	}
}

// addedHeaders lists the header fields that the server may prepend to filtered and outbound mail, in order.
var addedHeaders = []string{"X-Bsmtpd-Filter: ", "X-Spam-Flag: ", "Authentication-Results: ", "DKIM-Signature: ", "Date: ", "Message-ID: "}

// stripAddedHeaders removes addedHeaders, with their continuation lines, from the start of header.
func stripAddedHeaders(header []byte) []byte {
	for _, name := range addedHeaders {
		if !bytes.HasPrefix(header, []byte(name)) {
			continue
		}
		for more := true; more; more = len(header) > 0 && (header[0] == '\t' || header[0] == ' ') {
			_, header, _ = bytes.Cut(header, []byte("\r\n"))
		}
	}
	return header
}

// checkContent verifies that messages are delivered unchanged, apart from addedHeaders and one Received field.
func (ck *checker) checkContent(s *inventory) {
	ck.t.Helper()
	for key, deliveries := range s.delivered {
		msg := ck.message(key.message)
		for _, d := range deliveries {
			if msg == nil {
				continue
			}
			want := msg.Data
			if msg.Converted != nil {
				want = msg.Converted
			}
			header, intact := bytes.CutSuffix(d.Data, want)
			if intact && ck.isForwardedTo(msg, key.to) { // a forward adds further fields, and rewrites the sender
				continue
			}
			header = stripAddedHeaders(header)
			if !intact || !bytes.HasPrefix(header, []byte("Received: ")) || bytes.Count(header, []byte("\r\n")) > 4 {
				ck.reportViolation(1, "message %d reached %s with different content: %.300q", msg.Number, key.to, d.Data)
			}
			if d.From != msg.From {
				ck.reportViolation(1, "message %d came from %q", msg.Number, d.From)
			}
		}
	}
}

// checkUsage verifies that each account's usage is the sum of its messages, and that only the server's own
// notifications and returned mail exceed the quota. It also verifies the totals in each queue record.
func (ck *checker) checkUsage() {
	ck.t.Helper()
	n := ck.cluster.Instance().Cluster()
	limits := n.Settings().Limits
	for _, login := range slices.AppendSeq(slices.Clone(ck.peers.users), maps.Keys(ck.peers.customers)) {
		var bytes, messages, notices int64
		for _, name := range []spool.QueueName{spool.AccountQueue(login), spool.MailboxQueue(login)} {
			b, m, n := ck.queueTotals(name)
			bytes, messages, notices = bytes+b, messages+m, notices+n
		}
		u, err := n.Quota().Usage(login)
		ck.must("read the usage", err)
		if u.Bytes != bytes || u.Messages != messages {
			ck.reportViolation(3, "account %s is charged %d bytes in %d messages, and holds %d in %d", login, u.Bytes, u.Messages, bytes, messages)
		}
		a, err := n.Directory().Account(login)
		ck.must("read the account", err)
		if a == nil {
			ck.reportViolation(1, "account %s is gone", login)
		} else if q := limits.QuotaOf(a); u.Bytes-notices > q {
			ck.reportViolation(3, "account %s holds %d bytes, %d of them in notices, above its quota of %d", login, u.Bytes, notices, q)
		} else {
			ck.checkExcessIsBounded(login, q)
		}
	}
	var err error
	for q := range ck.cluster.spoolState().Queues("", &err) {
		if b, m, _ := ck.queueTotals(q.Name); q.Bytes != b || q.Messages != m {
			ck.reportViolation(3, "queue %s says %d bytes in %d messages, and has %d in %d", q.Name, q.Bytes, q.Messages, b, m)
		}
	}
	ck.must("read the queues", err)
}

// queueTotals returns the total size and the number of a queue's messages. notices is the size in bytes of the
// server's own notifications and of returned mail.
func (ck *checker) queueTotals(name spool.QueueName) (bytes, messages, noticeBytes int64) {
	var err error
	for m := range ck.cluster.spoolState().Messages(name, 0, &err) {
		bytes += m.Size
		messages++
		isNotice := m.From.IsNull() && ck.numberOf(m.From, m.Body) == 0
		if isNotice || ck.returnedMessage(&m) != nil {
			noticeBytes += m.Size
		}
	}
	ck.must("read queue "+string(name), err)
	return bytes, messages, noticeBytes
}

// checkLoginAttempts verifies that logins trigger at most one attempt per account in each login window (guarantee
// B6). An attempt may start some time after its login, so each attempt is matched to a separate login, and those
// logins must be a window apart. If the session limit interrupts the attempt, another route may still be due for that login.
func (ck *checker) checkLoginAttempts() {
	ck.t.Helper()
	attempts := map[string][]attempt{} // by queue
	cutOff := map[string]time.Time{}   // when the session limit last ended a session that serves a login
	for _, a := range ck.journal.allAttempts() {
		isLogin := a.cause == spool.CauseLogin.String()
		continues := a.start.Sub(cutOff[a.queue]) < time.Second
		if isLogin && !continues {
			attempts[a.queue] = append(attempts[a.queue], a)
		}
		servesLogin := isLogin || continues
		if servesLogin && a.end.Sub(a.start) >= ck.config.Delivery.SessionLimit {
			cutOff[a.queue] = a.end
		}
	}
	for login, c := range ck.peers.customers {
		logins, last := c.loginTimes, time.Time{}
		for _, a := range slices.SortedStableFunc(slices.Values(attempts[string(spool.AccountQueue(login))]), func(a, b attempt) int { return a.start.Compare(b.start) }) {
			for len(logins) > 0 && logins[0].Before(last) && !ck.cluster.hadClockJump(last.Add(-ck.config.Spool.LoginWindow), logins[0]) {
				logins = logins[1:]
			}
			if len(logins) == 0 || logins[0].After(a.start) {
				ck.reportViolation(5, "account %s was tried for a login at %s, and no login can be the reason", login, formatSimTime(a.start))
				break
			}
			last = logins[0].Add(ck.config.Spool.LoginWindow - time.Second)
		}
	}
}

// checkNextEvents verifies that every queue with mail has its next event scheduled (guarantee B24).
func (ck *checker) checkNextEvents() {
	ck.t.Helper()
	n, err := ck.cluster.spoolState().CountUnscheduled()
	ck.must("read the schedule", err)
	if n > 0 {
		ck.reportViolation(6, "%d queues hold mail and have no next event", n)
	}
}

// maxIdleAttempts is the number of attempts per queue and hour that may deliver nothing. The retry timer accounts
// for three. New mail, logins and operators trigger others, and a node that stops or crashes aborts some.
const maxIdleAttempts = 60

// checkIdleAttempts verifies that no queue is retried in a loop without progress. Each attempt adds two commands to
// the Raft log of every node.
func (ck *checker) checkIdleAttempts() {
	ck.t.Helper()
	idle := map[string][]attempt{}
	failing := ck.countFailingCopies()
	for _, a := range ck.journal.allAttempts() {
		if a.sent > 0 {
			continue
		}
		if a.cause == spool.CauseNew.String() && failing[a.queue] > 0 { // each needs its first attempt
			failing[a.queue]--
			continue
		}
		recent := append(idle[a.queue], a)
		if len(recent) > maxIdleAttempts {
			if first := recent[0]; a.end.Sub(first.end) < time.Hour {
				ck.reportViolation(9, "queue %s was tried %d times for nothing between %s and %s, the last time for %q, which ended as %q",
					a.queue, len(recent), formatSimTime(first.end), formatSimTime(a.end), a.cause, a.outcome)
				return
			}
			recent = recent[1:]
		}
		idle[a.queue] = recent
	}
}

// livenessMonitor holds the state with which checker.tick detects queues that are no longer retried.
type livenessMonitor struct {
	disabled bool
	ticks    int
	activity map[string]queueActivity

	working mail.Address          // an address of the default account whose route has no faults; may be empty
	untried map[mail.ID]time.Time // since when its messages could have been tried
}

// queueActivity records when a queue was last seen to be active, in simulation time, and its LastAttempt at that
// moment, by the node's clock. The two clocks may differ.
type queueActivity struct {
	at          time.Time
	lastAttempt mail.Time
}

// attemptSlack is how late an attempt may be. It may have to wait for another session to end, or for the claim of a
// dead session to expire.
const attemptSlack = 2 * time.Minute

// replicaCheckTicks is the number of ticks between comparisons of the replicas.
const replicaCheckTicks = 15

// tick runs the periodic checks, once per simulated minute. In particular, it verifies that no account queue with
// mail goes longer than the retry interval (20 minutes) without an attempt (guarantee B3).
func (ck *checker) tick() {
	ck.t.Helper()
	if ck.monitor.ticks++; len(ck.cluster.nodes) > 1 && ck.monitor.ticks%replicaCheckTicks == 0 {
		ck.cluster.checkReplicas()
	}
	ck.checkBodies()
	if ck.cluster.isDown() || ck.monitor.disabled || len(ck.cluster.nodes) > 1 && ck.cluster.leader() == nil {
		clear(ck.monitor.activity)
		clear(ck.monitor.untried)
		return
	}
	ck.checkNextEvents()
	ck.checkWorkingRoute()
	ck.scanTrash()
	now := time.Now()
	var err error
	for q := range ck.cluster.spoolState().Queues("", &err) {
		name := string(q.Name)
		busy := q.Claim != nil && q.Claim.Until > ck.cluster.Instance().Cluster().Now()
		if q.Messages == 0 || !q.Name.IsAccount() || busy || q.Hold != nil {
			delete(ck.monitor.activity, name)
			continue
		}
		seen, known := ck.monitor.activity[name]
		if !known || q.LastAttempt != seen.lastAttempt {
			seen = queueActivity{now, q.LastAttempt}
		}
		if idle := now.Sub(seen.at); idle > ck.config.Spool.Retry+attemptSlack {
			ck.reportViolation(6, "queue %s holds %d messages and was not tried for %s", name, q.Messages, idle)
			seen.at = now
		}
		ck.monitor.activity[name] = seen
	}
	ck.must("read the queues", err)
}

// retryAllowance is the retry interval plus the duration of a slow attempt.
const retryAllowance = 25 * time.Minute
