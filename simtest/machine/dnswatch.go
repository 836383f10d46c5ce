package machine

import (
	"fmt"
	"maps"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/directory"
	watched "bsmtpd/dnswatch/rows"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The DNS of customers' domains is watched.

// watches are the versions of its rows, and how far its round is.
type watches struct {
	written map[watched.Key]mail.Time
	round   watched.Round
}

func newWatches() watches { return watches{written: map[watched.Key]mail.Time{}} }

// leave drops the row of a domain.
func (w *watches) leave(login mail.Login, d mail.Domain) {
	delete(w.written, watched.Key{Login: login, Domain: d})
}

// forget drops the rows of an account.
func (w *watches) forget(login mail.Login) {
	maps.DeleteFunc(w.written, func(k watched.Key, _ mail.Time) bool { return k.Login == login })
}

// watchDNS is a command of the watch, now and then of a leader who is behind.
func (t *town) watchDNS() proposal {
	login := pick(t, logins...)
	k := watched.Key{Login: login, Domain: mail.Domain(pick(t, login, login, login, logins[0])) + ".example"}
	known := &t.model.watches
	switch t.rng.IntN(10) {
	case 0:
		return proposal{fields: machine.RemoveWatched{Remove: directory.RemoveDomain{Name: k.Domain, By: "op"}}}
	case 1:
		return proposal{fields: watched.Decide{Deed: pick(t, watched.Send, watched.Skip, watched.Anew, "burn"), By: "op"}}
	case 2:
		return proposal{fields: watched.Advance{From: pick(t, known.round, known.round, watched.Round{}), To: watched.Round{Began: t.clock, Domains: 3, After: k.Domain}}}
	}
	c := machine.Looked{Note: watched.Note{Watch: watched.Watch{Login: k.Login, Domain: k.Domain, Written: pick(t, known.written[k], known.written[k], 0)}}}
	c.Note.Letter = pick(t, watched.NoLetter, watched.Change, watched.Change, watched.Mended, watched.Removal)
	if c.Note.Letter == watched.NoLetter || c.Note.Letter == watched.Change {
		c.Note.Watch.Told = watched.Findings{{Topic: pick(t, watched.MX, watched.SPF), Name: string(k.Domain), Verdict: watched.Gone}}
	}
	if c.Note.Letter == watched.NoLetter {
		return proposal{fields: c}
	}
	body := []byte(fmt.Sprintf("about your domain %d", t.number))
	c.Note.Counted = c.Note.Letter != watched.Mended
	c.Letter = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(login),
		To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}
	return proposal{c, body}
}

func (m *model) watchedDNS(index uint64, p proposal, r machine.Reply) {
	w := &m.watches
	switch c := p.fields.(type) {
	case machine.Looked:
		m.looked(index, c, p.beside, r)
	case machine.RemoveWatched:
		k := watched.Key{Login: m.domains[c.Remove.Name], Domain: c.Remove.Name}
		if want(r.Err, k.Login == "", mail.NotFound); k.Login != "" {
			m.leaveDomain(k.Domain)
			delete(m.domains, k.Domain)
			w.written[k] = m.now
		}
	case watched.Advance:
		if want(r.Err, c.From != w.round, mail.Conflict); r.Err == nil {
			w.round = c.To
		}
	case watched.Decide:
		if want(r.Err, c.Deed == "burn", mail.Invalid); c.Deed == watched.Anew {
			w.round = watched.Round{Domains: w.round.Domains}
		}
	}
}

// looked: of two who have read the same row one writes, and only about a domain that is the customer's, or
// that was and is nobody's.
func (m *model) looked(index uint64, c machine.Looked, body []byte, r machine.Reply) {
	row, written := &c.Note.Watch, m.watches.written
	k, his := row.Key(), m.domains[row.Domain] == row.Login
	if row.Written != written[k] || m.domains[row.Domain] != "" && c.Note.Letter == watched.Removal || !his && len(row.Told) > 0 {
		want(r.Err, true, mail.Conflict)
		return
	}
	if written[k] = max(m.now, written[k]+1); len(row.Told) == 0 {
		delete(written, k)
	}
	who := signer{k.Login, k.Domain} // who was told of his SPF record gets no letter about it alone
	switch was := m.wrong[who]; {
	case !his || (len(was.lists) > 0) == row.Told.Has(watched.SPF):
	case len(was.lists) > 0:
		m.wrong[who] = listing{told: was.told}
	case was.told == 0 || m.now.Sub(was.told) >= 7*24*time.Hour:
		m.wrong[who] = listing{[]string{"wrong"}, m.now}
	default:
		m.wrong[who] = listing{[]string{"wrong"}, was.told}
	}
	if len(c.Letter.Targets) == 0 {
		want(r.Err, false, 0)
		return
	}
	m.anyway = true
	m.arrive(index, spool.Arrive{Enqueue: c.Letter}, body, r)
	m.anyway = false
}
