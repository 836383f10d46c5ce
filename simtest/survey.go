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

// part is a letter's way to one recipient.
type part struct {
	letter int
	to     string
}

// survey is where everything is.
type survey struct {
	delivered map[part][]Delivery
	kept      map[part]int // in queues and mailboxes
	told      map[part]int // notifications of failure: owed, queued and delivered
	toldAgain map[part]int // those delivered whose record may have been lost
	trashed   map[part]int // in the trash, or for its whole time there
}

func (ck *checker) survey() *survey {
	s := &survey{delivered: map[part][]Delivery{}, kept: map[part]int{}, told: map[part]int{}, toldAgain: map[part]int{}, trashed: map[part]int{}}
	for _, server := range ck.peers.servers {
		for _, d := range server.Got() {
			if d.From == "" {
				s.notified(d.Data, s.told)
				if ck.unrecorded(d) {
					s.notified(d.Data, s.toldAgain)
				}
				continue
			}
			p := part{d.Letter, d.To}
			s.delivered[p] = append(s.delivered[p], d)
		}
	}
	rows := ck.cluster.rows()
	for m := range ck.cluster.messages() {
		if m.From.IsNull() {
			s.notified(ck.cluster.body(m.Body), s.told)
			continue
		}
		for _, to := range m.To {
			s.kept[part{numberOf(string(m.From)), string(to.Address)}]++
		}
	}
	owed, err := rows.PendingDSNs(spool.DSNKey{}, 1<<20)
	ck.ok("read the pending DSNs", err)
	for _, o := range owed {
		for _, to := range o.To {
			if to.Action == spool.NotifyFailed {
				s.told[part{numberOf(string(o.From)), string(to.Address)}]++
			}
		}
	}
	for _, r := range ck.discarded() {
		for _, to := range r.Message.To {
			if slices.Contains(r.Bounced, to.Address) { // its sender was told
				continue
			}
			s.trashed[part{numberOf(string(r.Message.From)), string(to.Address)}]++
		}
	}
	return s
}

// discarded is what was removed: it is in the trash, or was seen there and its time
// there has passed. What left the trash sooner is not discarded.
func (ck *checker) discarded() []spool.TrashEntry {
	ck.t.Helper()
	there := ck.lookIntoTrash()
	now := ck.cluster.Node().Cluster().Now()
	var out []spool.TrashEntry
	for item, r := range ck.binned {
		if there[item] || r.Until <= now {
			out = append(out, r)
		}
	}
	return out
}

// lookIntoTrash notes what is in the trash, and says what is there now.
func (ck *checker) lookIntoTrash() map[spool.Item]bool {
	ck.t.Helper()
	var err error
	there := map[spool.Item]bool{}
	for r := range ck.cluster.rows().Trash(spool.Item{}, &err) {
		item := spool.Item{Queue: r.Message.Queue, ID: r.Message.ID}
		there[item], ck.binned[item] = true, r
	}
	ck.ok("read the trash", err)
	return there
}

// fetched forgets that a message was in the trash.
func (ck *checker) fetched(id mail.ID) {
	maps.DeleteFunc(ck.binned, func(i spool.Item, _ spool.TrashEntry) bool { return i.ID == id })
}

// Summary is what happened, in one line.
func (w *World) Summary() string {
	taken, unsure, delivered, twice, starts, dead := 0, 0, 0, 0, len(w.cluster.nodes), 0
	for _, l := range w.ledger.all() {
		taken += len(l.Copies())
		unsure += l.doubts()
	}
	for _, got := range w.checker.survey().delivered {
		delivered += len(got)
		twice += len(got) - 1
	}
	for l := range w.cluster.gone() {
		if starts++; l.dead.Load() {
			dead++
		}
	}
	return fmt.Sprintf("seed %d, %s: %d letters, %d times 250, %d of unknown outcome, %d deliveries, %d of them again, %d push sessions, %d starts, %d power failures",
		w.Seed, w.Now(), len(w.ledger.all()), taken, unsure, delivered, twice, len(w.journal.allAttempts()), starts, dead)
}

func (ns *nodeSet) rows() spool.Reader { return ns.Node().Cluster().Spool() }

// messages gives every message in every queue.
func (ns *nodeSet) messages() func(yield func(spool.Message) bool) {
	return func(yield func(spool.Message) bool) {
		var err, qerr error
		for q := range ns.rows().Queues("", &qerr) {
			for m := range ns.rows().Messages(q.Name, 0, &err) {
				if !yield(m) {
					return
				}
			}
			ns.ok("read queue "+string(q.Name), err)
		}
		ns.ok("read the queues", qerr)
	}
}

func (ns *nodeSet) body(id spool.BodyID) []byte {
	r, err := ns.rows().OpenBody(id)
	ns.ok("open a body", err)
	defer r.Close()
	b, err := io.ReadAll(r)
	ns.ok("read a body", err)
	return b
}

var failedMatch = regexp.MustCompile(`(?s)Final-Recipient: rfc822; ?(\S+)\r\n(.*?)\r\n\r\n`)

// notified notes what a notification (RFC 3464) tells.
func (s *survey) notified(text []byte, in map[part]int) {
	n := numberIn(text)
	for _, m := range failedMatch.FindAllSubmatch(text, -1) {
		if bytes.Contains(m[0], []byte("Action: failed")) {
			in[part{n, string(m[1])}]++
		}
	}
}
