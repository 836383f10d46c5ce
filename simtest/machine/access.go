package machine

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Port 25 and its cases. The model knows of each block why it is there, and what alone may end it.

// lines are those of the accounts that dial in.
var lines = map[mail.Login]directory.Access{"anna": directory.AccessDialup}

// blocked is a case.
type blocked struct {
	login  mail.Login
	number int
}

// cause is why it blocks.
type cause struct {
	address netip.Addr
	abused  bool
	relayed []int // the forms whose messages have arrived
}

// line is an address of an account.
type line struct {
	login   mail.Login
	address netip.Addr
}

// probe is a test that has begun.
type probe struct {
	line
	emptied  bool // who asked for it had emptied the queue
	reported mail.Time
	report   port25.ReportTest
	proved   bool
}

type blocks struct {
	*baseModel
	spool *spoolModel

	why     map[blocked]*cause
	granted map[line]bool
	emptied map[line]bool     // of the test that is wanted
	probes  map[string]*probe // by token; the latest of each line
	told    map[blocked]bool  // letters, by their numbers
}

func newBlocks(base *baseModel, spoolState *spoolModel) *blocks {
	return &blocks{
		baseModel: base,
		spool:     spoolState,
		why:       map[blocked]*cause{},
		granted:   map[line]bool{},
		emptied:   map[line]bool{},
		probes:    map[string]*probe{},
		told:      map[blocked]bool{},
	}
}

func (m *blocks) leaves(login mail.Login) {
	maps.DeleteFunc(m.why, func(k blocked, _ *cause) bool { return k.login == login })
	maps.DeleteFunc(m.granted, func(k line, _ bool) bool { return k.login == login })
	maps.DeleteFunc(m.emptied, func(k line, _ bool) bool { return k.login == login })
	maps.DeleteFunc(m.probes, func(_ string, p *probe) bool { return p.login == login })
	maps.DeleteFunc(m.told, func(k blocked, _ bool) bool { return k.login == login })
}

// guard takes some steps in a row.
func (t *town) guard() {
	for range 6 {
		t.submit(t.port25Gen.access())
		t.checkBlocks() // the next test takes the place of the one that has lifted a block
	}
}

// port25Generator generates commands for port 25 exceptions and open-relay cases.
type port25Generator struct {
	*environment
	node *replica
}

// access is mostly the next step of what an account is in the middle of, for a block is far from the beginning.
func (g *port25Generator) access() proposal {
	login := pick(g.rng, logins[0], logins[0], logins[0], pick(g.rng, logins...))
	a := netip.AddrFrom4([4]byte{203, 0, 113, login[0]})
	d, err := port25.Reader{R: g.node.store}.Record(login)
	if err != nil {
		d = &port25.Record{}
	}
	trial, number := port25.RelayTest{}, 1
	if one := d.LatestTest(a); one != nil {
		trial = *one
	}
	if n := len(d.Cases); n > 0 {
		number = d.Cases[n-1].Number
	}
	report := port25.ReportTest{Token: trial.Token, AcceptedForms: pick(g.rng, nil, nil, []int{1}, []int{3}), Inconclusive: pick(g.rng, "", "", "", port25.Unreachable)}
	begin := port25.StartTest{Login: login, Address: a, Token: fmt.Sprint("t", g.number, "-", g.rng.Uint32()), RoutineInterval: pick(g.rng, time.Hour, time.Hour, 0)}
	ask := port25.RequestTest{Login: login, Address: a, QueueEmptied: g.rng.IntN(4) > 0, By: "op"}
	switch x, n := d.Exception(a), g.rng.IntN(6); {
	case n == 0 && x != nil && x.State == port25.Requested:
		return proposal{fields: port25.DecideException{Login: login, Address: a, To: port25.Granted, Reason: "so", By: "op"}}
	case n < 2:
	case trial.Stage == port25.StageQueued, trial.Stage == "":
		return proposal{fields: begin}
	case trial.Token != "" && trial.RelayedForm == 0 && len(d.Cases) == 0:
		return proposal{fields: port25.ConfirmRelay{Token: trial.Token, Form: pick(g.rng, 1, 3)}}
	case trial.InSession:
		return proposal{fields: report}
	case trial.IsActive():
		return proposal{fields: port25.ProcessDeadlines{Login: login}}
	default:
		return proposal{fields: ask}
	}
	if len(d.PendingNotices) > 0 && g.rng.IntN(6) == 0 {
		return g.notify(login, pick(g.rng, d.PendingNotices[0].Number, 1))
	}
	return proposal{fields: pick[any](g.rng, begin, report, ask, port25.ProcessDeadlines{Login: login}, port25.ConfirmRelay{Token: trial.Token, Form: pick(g.rng, 1, 3)},
		port25.RequestException{Login: login, Address: a, Category: port25.Colocation, Justification: "a rack", By: "op"},
		port25.DecideException{Login: login, Address: a, To: pick(g.rng, port25.Granted, port25.Granted, port25.Refused, port25.Withdrawn), Reason: "so", By: "op"},
		port25.SetHomeOffice{Login: login, HomeOffice: g.rng.IntN(3) == 0, By: "op"},
		port25.AddComplaint{Login: login, Address: pick(g.rng, a, a, netip.Addr{}), Text: "spam", Testable: true, By: "op"},
		port25.AddComment{Login: login, Case: number, Text: "mended", ByCustomer: true, By: "op"},
		port25.CloseCase{Login: login, Case: number, Reason: "done", Force: g.rng.IntN(2) == 0, By: "op"},
		port25.RecordCoA{Login: login, On: d.Filter.On, Since: d.Filter.Since, CoA: port25.CoAResult{NAS: "nas", Session: "1"}},
		port25.AuditDisconnect{Login: login, NAS: "nas", Session: "1", Reason: "stuck", By: "op"},
		port25.SetBaseline{Count: g.rng.IntN(3), By: "op"},
	)}
}

func (g *port25Generator) notify(login mail.Login, number int) proposal {
	body := []byte(fmt.Sprintf("about port 25 %d", g.number))
	return proposal{machine.SendPort25Notice{Mark: port25.MarkNotified{Login: login, Number: number}, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.MailboxQueue(login), To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}}, body}
}

// notified: no letter is written twice.
func (m *blocks) notified(index uint64, c machine.SendPort25Notice, body []byte, r machine.Reply) {
	if r.Err != nil {
		want(r.Err, true, mail.NotFound)
		return
	}
	letter := blocked{c.Mark.Login, c.Mark.Number}
	if m.told[letter] {
		fail(0, "%s gets port 25 notification %d twice", letter.login, letter.number)
	}
	m.told[letter], m.spool.anyway = true, true
	m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.anyway = false
}

// accessed takes what a command that was not refused means for blocks.
func (m *blocks) accessed(command port25.Command, r machine.Reply) {
	if r.Err != nil {
		return
	}
	b, done := m, r.Value.(port25.Result)
	open := func(a netip.Addr) *cause {
		k := blocked{done.Login, done.Case}
		if b.why[k] == nil {
			b.why[k] = &cause{address: a}
		}
		return b.why[k]
	}
	switch c := command.(type) {
	case port25.DecideException:
		b.granted[line{c.Login, c.Address}] = c.To == port25.Granted
	case port25.AddComplaint:
		open(c.Address).abused = true
	case port25.CloseCase:
		delete(b.why, blocked{c.Login, c.Case})
	case port25.RequestTest:
		l := line{c.Login, c.Address}
		b.emptied[l] = b.emptied[l] || c.QueueEmptied
	case port25.StartTest:
		l := line{c.Login, c.Address}
		maps.DeleteFunc(b.probes, func(_ string, p *probe) bool { return p.line == l })
		b.probes[c.Token] = &probe{line: l, emptied: b.emptied[l]}
		delete(b.emptied, l)
	case port25.ReportTest:
		b.probes[c.Token].report, b.probes[c.Token].reported = c, m.now
	case port25.ConfirmRelay:
		p := b.probes[c.Token]
		p.proved = true
		why := open(p.address)
		why.relayed = append(why.relayed, c.Form)
	}
}

// mended reports whether the reason of a block has gone: nobody has complained, and the latest test, for which the
// queue was emptied, has met a server that refuses, or of which nothing has arrived in an hour. One that takes the
// plain form, or one that it has relayed, does not refuse.
func (m *blocks) mended(k blocked, why *cause) bool {
	for _, p := range m.probes { // one at most is of that line
		if p.line == (line{k.login, why.address}) {
			takes := slices.ContainsFunc(p.report.AcceptedForms, func(form int) bool { return form == 1 || slices.Contains(why.relayed, form) })
			return !why.abused && p.emptied && !p.proved && !takes && p.reported != 0 && p.report.Inconclusive == "" &&
				(len(p.report.AcceptedForms) == 0 || m.now.Sub(p.reported) >= time.Hour)
		}
	}
	return false
}

// checkBlocks: a block is never lifted by itself before its reason has gone, and the export has nothing else than
// what is granted and not blocked.
func (t *town) checkBlocks() {
	b, rows := t.model.blocks, port25.Reader{R: t.node.store}
	var early []string
	for k, why := range b.why {
		d, err := rows.Record(k.login)
		must(err)
		switch c := d.Case(k.number); {
		case c != nil && c.IsOpen() && (!why.abused || d.Blocks(c).Relay):
		case t.model.blocks.mended(k, why):
			t.fault("a test lifts a block")
			delete(b.why, k)
		default:
			early = append(early, fmt.Sprintf("case %d of %s", k.number, k.login))
		}
	}
	if len(early) > 0 {
		fail(12, "the block of %s is lifted, and its reason is still there", slices.Min(early))
	}
	if len(b.granted) == 0 {
		return
	}
	x, err := rows.Export()
	must(err)
	for _, o := range x.Open {
		is := b.granted[line{o.Login, o.Address}]
		for k, why := range b.why {
			is = is && (k.login != o.Login || why.address.IsValid() && why.address != o.Address)
		}
		if !is {
			fail(12, "port 25 of %s is open, and must not be", o.Address)
		}
	}
}
