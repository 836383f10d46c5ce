package machine

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// How much customers may send, and how far their servers are trusted, as lists and maps that
// nobody has to keep small.

// sent is what is said of a message that leaves, by plans that are soon full.
func (g *relayGenerator) sent(a *spool.EnqueueFiltered) *relay.Submission {
	login := pick(g.rng, logins...)
	s := &relay.Submission{Client: relay.Client{Login: login, Server: pick(g.rng, "", "198.51.100.1")}, Bounce: g.rng.IntN(8) == 0, HoldUnsafe: g.rng.IntN(2) == 0, AllKnown: g.rng.IntN(3) == 0,
		AccountDomain: pick(g.rng, "", mail.Domain(login)+".example"), Correspondents: pick(g.rng, nil, []relay.CorrespondentID{1, 2, 65}),
		Plan: relay.Plan{Volume: pick[int64](g.rng, 0, 1500), InboundMultiplier: 2, Messages: pick(g.rng, 0, 4), UnknownSenderMessages: pick(g.rng, 0, 2), SuspectMessages: pick(g.rng, 0, 1), MaxRecipients: pick(g.rng, 0, 4), MaxUnknownSenderRecipients: pick(g.rng, 0, 2)}}
	for _, target := range a.Enqueue.Targets {
		if target.Queue.IsOutbound() {
			s.Recipients += len(target.To)
		}
	}
	if s.Recipients == 0 {
		return nil
	}
	return s
}

var thresholds = []relay.Threshold{
	{Kind: relay.SentSpam, Count: 2, Within: 24 * time.Hour, Status: relay.Suspect}, {Kind: relay.SentSpam, Count: 4, Within: 24 * time.Hour, Status: relay.Unsafe},
	{Kind: relay.SentVirus, Count: 1, Within: time.Hour, Status: relay.Suspect}}

// trial is what speaks against a server, or what an operator says of it.
func (g *relayGenerator) trial() proposal {
	who := relay.Client{Login: pick(g.rng, logins...), Server: pick(g.rng, "", "198.51.100.1")}
	if g.rng.IntN(4) == 0 {
		return g.accuse(who)
	}
	if g.rng.IntN(3) == 0 {
		return proposal{fields: relay.SetStatus{Client: who, Status: pick(g.rng, relay.Safe, relay.Safe, relay.Suspect, relay.Unsafe), Reason: "he said so", By: "op"}}
	}
	return proposal{fields: relay.RecordAbuse{Thresholds: thresholds, Rejections: []relay.Rejection{{Client: who, Reply: mail.Reply{Code: 450}, Count: 1}},
		Observations: []relay.Observation{{Evidence: relay.Evidence{Client: who, Kind: pick(g.rng, relay.SentSpam, relay.SentVirus), Detail: pick(g.rng, "", "Eicar")}, Count: 1 + g.rng.IntN(2)}}}}
}

// accuse tells people of a server that is trusted less, or was.
func (g *relayGenerator) accuse(who relay.Client) proposal {
	g.number++
	body := []byte(fmt.Sprintf("your server sends spam %d", g.number))
	c := machine.SendAbuseNotice{Client: who, Since: 1, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}}
	if s, err := (relay.Reader{R: g.node.store}).Reputation(who); err == nil && s != nil {
		c.Since = s.Since
	}
	return proposal{c, body}
}

// limits is what the model knows of them.
type limits struct {
	*baseModel
	spool   *spoolModel
	history *historyModel

	sent  []sending
	used  map[usedBy]relay.Usage
	trust map[relay.Client]*repute
}

func newLimits(base *baseModel, spoolState *spoolModel, history *historyModel) *limits {
	return &limits{
		baseModel: base,
		spool:     spoolState,
		history:   history,
		used:      map[usedBy]relay.Usage{},
		trust:     map[relay.Client]*repute{},
	}
}

type sending struct {
	relay.Client
	at               mail.Time
	unknown, doubted bool
}

type usedBy struct {
	login  mail.Login
	month  relay.Month
	domain mail.Domain
}

type repute struct {
	news   bool // and nobody has heard
	since  mail.Time
	status relay.Status
	last   mail.Time // evidence
	seen   map[relay.AbuseKind][]mail.Time
}

// forget is for an account that begins.
func (m *limits) forget(login mail.Login) {
	m.leave(login)
	for u := range m.used {
		if u.login == login {
			delete(m.used, u)
		}
	}
}

// leave is for one that has gone, and whose usage is still to be billed.
func (m *limits) leave(login mail.Login) {
	m.sent = slices.DeleteFunc(m.sent, func(s sending) bool { return s.Login == login })
	for c := range m.trust {
		if c.Login == login {
			delete(m.trust, c)
		}
	}
}

func (m *limits) of(c relay.Client) *repute {
	if m.trust[c] == nil {
		m.trust[c] = &repute{seen: map[relay.AbuseKind][]mail.Time{}}
	}
	return m.trust[c]
}

func (t *repute) at(now mail.Time) relay.Status {
	if t.status == relay.Suspect && now.Sub(t.last) >= 48*time.Hour {
		return relay.Safe
	}
	return t.status
}

// lately counts messages of the half minute that it is, and of the five minutes before.
func (m *limits) lately(now mail.Time, which func(*sending) bool) (n int) {
	const half = mail.Time(30_000_000)
	for i := range m.sent {
		if now/half-m.sent[i].at/half <= 10 && which(&m.sent[i]) {
			n++
		}
	}
	return n
}

// carry is a message that counts. What does not leave, stays with its sender.
func (m *limits) carry(index uint64, c machine.EnqueueRelayed, body []byte, r machine.Reply) {
	if c.Submission != nil {
		if code := m.refuses(m.now, c.Submission, c.Message.Enqueue.Size); code != 0 {
			m.spool.turnedAway(&c.Message.Enqueue, code, r)
			return
		}
	}
	m.spool.arrive(index, c.Message, body, r)
	m.history.arrived(c.Message, r)
	if out, ok := r.Value.(spool.EnqueueResult); r.Err == nil && ok && out.ID != 0 {
		m.count(&c, &out)
	}
}

func (m *spoolModel) turnedAway(e *spool.Enqueue, code int, r machine.Reply) {
	if e.Staged != 0 && m.staged[e.Staged] == nil {
		if r.Err == nil {
			fail(0, "a body that is not there was dropped")
		}
		return
	}
	if out := answer[spool.EnqueueResult](r); out.ID != 0 || out.Deferral == nil || out.Deferral.Code != code {
		fail(0, "a message over a limit was answered with %+v; expected %d", out, code)
	}
	delete(m.staged, e.Staged)
}

// refuses gives the code of the reply to a message that may not leave now; 0: it may.
func (m *limits) refuses(now mail.Time, s *relay.Submission, size int64) int {
	status, p := m.of(s.Client).at(now), s.Plan
	mine := func(o *sending) bool { return o.Login == s.Client.Login }
	reached := func(most int, which func(*sending) bool) bool { return most > 0 && m.lately(now, which) >= most }
	to := p.MaxRecipients
	if s.AccountDomain == "" && p.MaxUnknownSenderRecipients > 0 {
		to = p.MaxUnknownSenderRecipients
	}
	u := m.used[usedBy{s.Client.Login, relay.MonthOf(now), s.AccountDomain}]
	switch {
	case status == relay.Unsafe && !s.HoldUnsafe:
		return 554
	case s.Bounce:
		return 0
	case to > 0 && s.Recipients > to,
		reached(p.Messages, mine),
		s.AccountDomain == "" && reached(p.UnknownSenderMessages, func(o *sending) bool { return mine(o) && o.unknown }),
		p.Volume > 0 && u.Out.Bytes+size > p.Volume+2*u.In.Bytes,
		status == relay.Suspect && !s.AllKnown && reached(p.SuspectMessages, func(o *sending) bool { return o.Client == s.Client && o.doubted }):
		return 450
	}
	return 0
}

// count: a message that was kept counts for who has sent it, and for whose domains it is.
func (m *limits) count(c *machine.EnqueueRelayed, out *spool.EnqueueResult) {
	l, size, month := m, c.Message.Enqueue.Size, relay.MonthOf(m.now)
	if s := c.Submission; s != nil {
		status := l.of(s.Client).at(m.now)
		for i, t := range c.Message.Enqueue.Targets {
			if msg := m.spool.queues[spool.Item{Queue: t.Queue, ID: out.ID}]; msg != nil && status == relay.Unsafe && t.Queue.IsOutbound() {
				msg.held = true
			} else if msg == nil && out.Targets[i].Refusal == spool.Accepted {
				fail(0, "%s has no message for %s", t.Queue, out.ID)
			}
		}
		if !s.Bounce {
			l.sent = append(l.sent, sending{s.Client, m.now, s.AccountDomain == "", status == relay.Suspect && !s.AllKnown})
			k := usedBy{s.Client.Login, month, s.AccountDomain}
			u := l.used[k]
			u.Out = relay.Traffic{Messages: u.Out.Messages + 1, Bytes: u.Out.Bytes + size}
			l.used[k] = u
		}
	}
	for i, t := range c.Message.Enqueue.Targets {
		if login := t.Queue.Login(); login != "" && !t.Queue.IsQuarantine() && out.Targets[i].Refusal == spool.Accepted {
			k := usedBy{login, month, t.To[0].Address.Domain()} // all recipients of a target share one domain
			u := l.used[k]
			u.In = relay.Traffic{Messages: u.In.Messages + 1, Bytes: u.In.Bytes + size}
			l.used[k] = u
		}
	}
}

// expireRelay names rows that are past their life, and others, which have to stay: see checkLimits.
func (g *relayGenerator) expireRelay() proposal {
	due, _, err := relay.Reader{R: g.node}.ExpiredKeys(nil, g.clock, 1+g.rng.IntN(100))
	must(err)
	for k := range g.node.Scan([]byte("R"), []byte("S"), &err) {
		if g.rng.IntN(4) == 0 && len(due) < relay.MaxExpire {
			due = append(due, slices.Clone(k))
		}
	}
	must(err)
	return proposal{fields: relay.Expire{Keys: due}}
}

func (m *limits) testify(c relay.RecordAbuse, r machine.Reply) {
	changes := answer[[]relay.StatusChange](r)
	for _, seen := range c.Observations {
		who, what := seen.Evidence.Client, seen.Evidence.Kind
		if _, there := m.accounts[who.Login]; !there {
			continue
		}
		t := m.of(who)
		was := t.at(m.now)
		if was != t.status {
			*t = repute{seen: map[relay.AbuseKind][]mail.Time{}}
		}
		if all := t.seen[what]; len(all) > 0 && m.now.Sub(all[0]) > 24*time.Hour {
			t.seen[what] = nil
		}
		for range seen.Count {
			t.seen[what] = append(t.seen[what], m.now)
		}
		t.last = m.now
		for _, b := range c.Thresholds {
			if all := t.seen[what]; b.Kind == what && len(all) >= b.Count && m.now.Sub(all[0]) <= b.Within {
				t.status = max(t.status, b.Status)
			}
		}
		if was != t.at(m.now) {
			t.news, t.since = true, m.now
		}
		if (was != t.at(m.now)) != (len(changes) > 0) {
			fail(0, "server %s was %s and is %s, and the reply is %+v", who, was, t.at(m.now), changes)
		}
	}
}

// accuse: people hear once of each change by evidence.
func (m *limits) accuse(index uint64, c machine.SendAbuseNotice, body []byte, r machine.Reply) {
	t := m.of(c.Client)
	if !t.news || t.since != c.Since {
		want(r.Err, true, mail.NotFound)
		return
	}
	t.news, m.spool.anyway = false, true
	m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.anyway = false
}

func (m *limits) setStatus(c relay.SetStatus, err error) {
	_, there := m.accounts[c.Client.Login]
	want(err, !there, mail.NotFound)
	if !there {
		return
	}
	t := m.of(c.Client)
	t.status, t.last, t.since, t.news = c.Status, m.now, m.now, false
	if c.Status == relay.Safe {
		clear(t.seen)
	}
	m.sent = slices.Clone(m.sent)
	for i := range m.sent { // its messages while it was suspect are forgotten
		if m.sent[i].Client == c.Client {
			m.sent[i].doubted = false
		}
	}
}

// checkLimits: what accounts have sent and got is counted to the byte, and each server is what it
// must be.
func (m *limits) checkLimits(node *replica) {
	rows, l := relay.Reader{R: node.store}, m
	var err error
	n := 0
	for u := range rows.AllUsage(&err) {
		if n++; u.Usage != l.used[usedBy{u.Login, u.Month, u.Domain}] {
			fail(0, "account %s has counted %+v for %q in %s, and did %+v", u.Login, u.Usage, u.Domain, u.Month, l.used[usedBy{u.Login, u.Month, u.Domain}])
		}
	}
	must(err)
	if n != len(l.used) {
		fail(0, "usage has %d rows; expected %d", n, len(l.used))
	}
	for c, trust := range l.trust {
		s, err := rows.Reputation(c)
		must(err)
		if s == nil {
			s = &relay.Reputation{}
		}
		if s.StatusAt(m.now) != trust.at(m.now) {
			fail(0, "server %s is %s; expected %s", c, s.StatusAt(m.now), trust.at(m.now))
		}
	}
}
