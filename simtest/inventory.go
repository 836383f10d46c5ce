package simtest

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// recipientKey identifies one recipient of one message.
type recipientKey struct {
	message int
	to      string
}

// inventory records what has become of each recipient of each message.
type inventory struct {
	delivered         map[recipientKey][]Delivery
	queued            map[recipientKey]int  // in queues and mailboxes
	bounced           map[recipientKey]int  // failure DSNs, whether pending, queued or delivered
	unrecordedBounces map[recipientKey]int  // failure DSNs whose delivery may not have been recorded
	trashed           map[recipientKey]int  // in the trash, or expired from it
	failed            map[recipientKey]int  // likewise, but after a permanent failure
	dsns              map[*Message][][]byte // the queued and delivered DSNs for each message's sender
}

func (ck *checker) takeInventory() *inventory {
	inv := &inventory{
		delivered:         map[recipientKey][]Delivery{},
		queued:            map[recipientKey]int{},
		bounced:           map[recipientKey]int{},
		unrecordedBounces: map[recipientKey]int{},
		trashed:           map[recipientKey]int{},
		failed:            map[recipientKey]int{},
		dsns:              map[*Message][][]byte{},
	}
	for _, server := range ck.peers.servers {
		for _, d := range server.Deliveries() {
			if d.From != "" || numberFromHeader(d.Data) != 0 {
				key := recipientKey{d.Number, d.To}
				inv.delivered[key] = append(inv.delivered[key], d)
			} else if ck.countDSN(inv, d.To, d.Data) && ck.isPossiblyUnrecorded(d) {
				inv.countBounces(d.Data, inv.unrecordedBounces)
			}
		}
	}
	for m := range ck.cluster.messages() {
		number := ck.numberOf(m.From, m.Body)
		for _, to := range m.To {
			if number == 0 {
				ck.countDSN(inv, string(to.Address), ck.cluster.body(m.Body))
			} else {
				inv.queued[recipientKey{number, string(to.Address)}]++
			}
		}
	}
	for _, dsn := range ck.pendingDSNs() {
		for _, to := range dsn.To {
			if to.Action == spool.NotifyFailed && to.Forwarding == nil {
				inv.bounced[recipientKey{ck.numberOf(dsn.From, dsn.Body), string(to.Address)}]++
			}
		}
	}
	ck.countTrash(inv)
	return inv
}

// numberOf returns the number of a stored test message, or 0 if it is a notification.
func (ck *checker) numberOf(from mail.Address, body spool.BodyID) int {
	if n := numberFromSender(string(from)); n != 0 {
		return n
	}
	return numberFromHeader(ck.cluster.body(body))
}

// countDSN adds a notification to the inventory if it is for the sender of a test message, and reports whether it is.
func (ck *checker) countDSN(inv *inventory, to string, data []byte) bool {
	msg := ck.message(numberFromData(data))
	if msg == nil || msg.From != to {
		return false
	}
	inv.dsns[msg] = append(inv.dsns[msg], data)
	inv.countBounces(data, inv.bounced)
	return true
}

func (ck *checker) countTrash(inv *inventory) {
	for _, r := range ck.removedMessages() {
		number := numberFromSender(string(r.Message.From))
		if r.Until > ck.cluster.Instance().Cluster().Now() { // the body still exists
			number = ck.numberOf(r.Message.From, r.Message.Body)
		}
		for _, to := range r.Message.To {
			if key := (recipientKey{number, string(to.Address)}); slices.Contains(r.Bounced, to.Address) {
				inv.failed[key]++
			} else {
				inv.trashed[key]++
			}
		}
	}
}

func (ck *checker) pendingDSNs() []spool.PendingDSN {
	pending, err := ck.cluster.spoolState().PendingDSNs(spool.DSNKey{}, 1<<20)
	ck.must("read the pending DSNs", err)
	return pending
}

// removedMessages returns the entries that are in the trash, or that were seen there and have since expired. An
// entry that left the trash before its expiry does not count as removed.
func (ck *checker) removedMessages() []spool.TrashEntry {
	ck.t.Helper()
	inTrash := ck.scanTrash()
	now := ck.cluster.Instance().Cluster().Now()
	var out []spool.TrashEntry
	for item, r := range ck.seenInTrash {
		if inTrash[item] || r.Until <= now {
			out = append(out, r)
		}
	}
	return out
}

// scanTrash adds the contents of the trash to seenInTrash and returns the items that are in it now.
func (ck *checker) scanTrash() map[spool.Item]bool {
	ck.t.Helper()
	var err error
	inTrash := map[spool.Item]bool{}
	for r := range ck.cluster.spoolState().Trash(spool.Item{}, &err) {
		item := spool.Item{Queue: r.Message.Queue, ID: r.Message.ID}
		inTrash[item], ck.seenInTrash[item] = true, r
	}
	ck.must("read the trash", err)
	return inTrash
}

// forgetTrashed deletes a message from seenInTrash.
func (ck *checker) forgetTrashed(id mail.ID) {
	maps.DeleteFunc(ck.seenInTrash, func(i spool.Item, _ spool.TrashEntry) bool { return i.ID == id })
}

// Summary returns one line of statistics about the run.
func (w *World) Summary() string {
	accepted, unknown, delivered, duplicates, starts, crashes := 0, 0, 0, 0, len(w.cluster.nodes), 0
	for _, l := range w.ledger.all() {
		accepted += len(l.Acceptances())
		unknown += l.numUnknownOutcomes()
	}
	for _, deliveries := range w.checker.takeInventory().delivered {
		delivered += len(deliveries)
		duplicates += len(deliveries) - 1
	}
	for l := range w.cluster.pastProcs() {
		if starts++; l.crashed.Load() {
			crashes++
		}
	}
	return fmt.Sprintf("seed %d, %s: %d messages, %d accepted, %d of unknown outcome, %d deliveries, %d duplicates, %d push sessions, %d starts, %d power failures",
		w.Seed, w.Now(), len(w.ledger.all()), accepted, unknown, delivered, duplicates, len(w.journal.allAttempts()), starts, crashes)
}

func (ns *nodeSet) spoolState() spool.Reader { return ns.Instance().Cluster().Spool() }

// messages returns an iterator over all messages in all queues.
func (ns *nodeSet) messages() func(yield func(spool.Message) bool) {
	return func(yield func(spool.Message) bool) {
		var err, qerr error
		for q := range ns.spoolState().Queues("", &qerr) {
			for m := range ns.spoolState().Messages(q.Name, 0, &err) {
				if !yield(m) {
					return
				}
			}
			ns.must("read queue "+string(q.Name), err)
		}
		ns.must("read the queues", qerr)
	}
}

func (ns *nodeSet) body(id spool.BodyID) []byte {
	r, err := ns.spoolState().OpenBody(id)
	ns.must("open a body", err)
	defer r.Close()
	b, err := io.ReadAll(r)
	ns.must("read a body", err)
	return b
}

var dsnRecipientPattern = regexp.MustCompile(`(?s)Final-Recipient: rfc822; ?(\S+)\r\n(.*?)\r\n\r\n`)

// countBounces increments counts for each recipient that a DSN (RFC 3464) reports as failed.
func (inv *inventory) countBounces(dsn []byte, counts map[recipientKey]int) {
	n := numberFromData(dsn)
	for _, m := range dsnRecipientPattern.FindAllSubmatch(dsn, -1) {
		if bytes.Contains(m[0], []byte("Action: failed")) {
			counts[recipientKey{n, string(m[1])}]++
		}
	}
}
