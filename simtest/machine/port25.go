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

// This file generates and models port 25 exceptions and abuse cases. The model records the cause of each block, and
// the only conditions under which it may be lifted.

// accessTypes gives the access type of the dial-up accounts.
var accessTypes = map[mail.Login]directory.Access{"anna": directory.AccessDialup}

// caseKey identifies a case, or a notice, by account and number.
type caseKey struct {
	login  mail.Login
	number int
}

// blockCause is the reason why a case blocks an account.
type blockCause struct {
	address      netip.Addr
	hasComplaint bool
	relayedForms []int // the forms of the relay test whose messages arrived
}

// accountAddr is one IP address of an account.
type accountAddr struct {
	login   mail.Login
	address netip.Addr
}

// relayTest is an open relay test that has started.
type relayTest struct {
	accountAddr
	queueEmptied bool // the requester confirmed that the server's queue was emptied
	reportedAt   mail.Time
	report       port25.ReportTest
	confirmed    bool
}

// port25Model predicts the port 25 exceptions, relay tests and blocks.
type port25Model struct {
	*baseModel
	spool *spoolModel

	causes       map[caseKey]*blockCause
	granted      map[accountAddr]bool
	queueEmptied map[accountAddr]bool  // for requested tests that have not started
	tests        map[string]*relayTest // by token; only the latest test of each address
	notified     map[caseKey]bool      // notices sent, by notice number
}

func newPort25Model(base *baseModel, spoolState *spoolModel) *port25Model {
	return &port25Model{
		baseModel:    base,
		spool:        spoolState,
		causes:       map[caseKey]*blockCause{},
		granted:      map[accountAddr]bool{},
		queueEmptied: map[accountAddr]bool{},
		tests:        map[string]*relayTest{},
		notified:     map[caseKey]bool{},
	}
}

func (m *port25Model) removeAccount(login mail.Login) {
	maps.DeleteFunc(m.causes, func(k caseKey, _ *blockCause) bool { return k.login == login })
	maps.DeleteFunc(m.granted, func(k accountAddr, _ bool) bool { return k.login == login })
	maps.DeleteFunc(m.queueEmptied, func(k accountAddr, _ bool) bool { return k.login == login })
	maps.DeleteFunc(m.tests, func(_ string, p *relayTest) bool { return p.login == login })
	maps.DeleteFunc(m.notified, func(k caseKey, _ bool) bool { return k.login == login })
}

// stepPort25 submits several port 25 commands in a row.
func (sim *simulation) stepPort25() {
	for range 6 {
		sim.submit(sim.port25Gen.next())
		sim.checkPort25() // check now, because the next test replaces a test that has lifted a block
	}
}

// port25Generator generates commands for port 25 exceptions and open-relay cases.
type port25Generator struct {
	*environment
	node *replica

	// usesNewer selects the commands of protocol version 19. Only some simulations use them.
	usesNewer bool
}

// nextNewer generates a command about a question, a reply by mail, a listing or the closing of a line.
func (g *port25Generator) nextNewer(login mail.Login, a netip.Addr, number int) proposal {
	replyTo, lists := mail.Address(fmt.Sprintf("case-%s-%d@provider.example", login, number)), []string{"relays.example"}
	return proposal{payload: pick[any](g.rng,
		port25.AskQuestion{Login: login, Address: a, Text: "who runs it?", By: "op"},
		port25.AnswerQuestion{Login: login, Address: a, Text: "we do", By: "op"},
		port25.SetReplyAddress{Login: login, Case: number, Address: replyTo},
		port25.AddMailReply{To: replyTo, Text: "fixed", Digest: g.rng.Uint64N(3), Testable: true, By: "mail"},
		port25.RecordListings{Login: login, Address: a, Listed: lists, Testable: true},
		port25.RecordListings{Login: login, Address: a, Unlisted: lists},
		port25.CloseLine{Login: login, Case: number, Reason: "overdue", Force: true, By: "op"},
		port25.CloseOverdueLine{Login: login, Case: number},
		port25.ReopenLine{Login: login, Reason: "fixed", By: "op"},
	)}
}

// next generates a port 25 command. It usually continues the account's current workflow, because reaching a block
// takes many steps.
func (g *port25Generator) next() proposal {
	login := pick(g.rng, logins[0], logins[0], logins[0], pick(g.rng, logins...))
	a := netip.AddrFrom4([4]byte{203, 0, 113, login[0]})
	rec, err := port25.Reader{R: g.node.store}.Record(login)
	if err != nil {
		rec = &port25.Record{}
	}
	test, number := port25.RelayTest{}, 1
	if latest := rec.LatestTest(a); latest != nil {
		test = *latest
	}
	if n := len(rec.Cases); n > 0 {
		number = rec.Cases[n-1].Number
	}
	if g.usesNewer && g.rng.IntN(4) == 0 {
		return g.nextNewer(login, a, number)
	}
	report := port25.ReportTest{Token: test.Token, AcceptedForms: pick(g.rng, nil, nil, []int{1}, []int{3}), Inconclusive: pick(g.rng, "", "", "", port25.Unreachable)}
	start := port25.StartTest{Login: login, Address: a, Token: fmt.Sprint("t", g.seq, "-", g.rng.Uint32()), RoutineInterval: pick(g.rng, time.Hour, time.Hour, 0)}
	request := port25.RequestTest{Login: login, Address: a, QueueEmptied: g.rng.IntN(4) > 0, By: "op"}
	switch x, n := rec.Exception(a), g.rng.IntN(6); {
	case n == 0 && x != nil && x.State == port25.Requested:
		return proposal{payload: port25.DecideException{Login: login, Address: a, To: port25.Granted, Reason: "so", By: "op"}}
	case n < 2:
	case test.Stage == port25.StageQueued, test.Stage == "":
		return proposal{payload: start}
	case test.Token != "" && test.RelayedForm == 0 && len(rec.Cases) == 0:
		return proposal{payload: port25.ConfirmRelay{Token: test.Token, Form: pick(g.rng, 1, 3)}}
	case test.InSession:
		return proposal{payload: report}
	case test.IsActive():
		return proposal{payload: port25.ProcessDeadlines{Login: login}}
	default:
		return proposal{payload: request}
	}
	if len(rec.PendingNotices) > 0 && g.rng.IntN(6) == 0 {
		return g.notice(login, pick(g.rng, rec.PendingNotices[0].Number, 1))
	}
	return proposal{payload: pick[any](g.rng, start, report, request, port25.ProcessDeadlines{Login: login}, port25.ConfirmRelay{Token: test.Token, Form: pick(g.rng, 1, 3)},
		port25.RequestException{Login: login, Address: a, Category: port25.Colocation, Justification: "a rack", By: "op"},
		port25.DecideException{Login: login, Address: a, To: pick(g.rng, port25.Granted, port25.Granted, port25.Refused, port25.Withdrawn), Reason: "so", By: "op"},
		port25.SetHomeOffice{Login: login, HomeOffice: g.rng.IntN(3) == 0, By: "op"},
		port25.AddComplaint{Login: login, Address: pick(g.rng, a, a, netip.Addr{}), Text: "spam", Testable: true, By: "op"},
		port25.AddComment{Login: login, Case: number, Text: "mended", ByCustomer: true, By: "op"},
		port25.CloseCase{Login: login, Case: number, Reason: "done", Force: g.rng.IntN(2) == 0, By: "op"},
		port25.RecordCoA{Login: login, On: rec.Filter.On, Since: rec.Filter.Since, CoA: port25.CoAResult{NAS: "nas", Session: "1"}},
		port25.AuditDisconnect{Login: login, NAS: "nas", Session: "1", Reason: "stuck", By: "op"},
		port25.SetBaseline{Count: g.rng.IntN(3), By: "op"},
	)}
}

func (g *port25Generator) notice(login mail.Login, number int) proposal {
	body := []byte(fmt.Sprintf("about port 25 %d", g.seq))
	return proposal{machine.SendPort25Notice{Mark: port25.MarkNotified{Login: login, Number: number}, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.MailboxQueue(login), To: []mail.Recipient{{Address: mail.Address(login) + "@provider.example"}}}}}}, body}
}

// applyNotice checks that no port 25 notice is sent twice.
func (m *port25Model) applyNotice(index uint64, c machine.SendPort25Notice, body []byte, r machine.Reply) {
	if r.Err != nil {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	key := caseKey{c.Mark.Login, c.Mark.Number}
	if m.notified[key] {
		fail(0, "%s gets port 25 notification %d twice", key.login, key.number)
	}
	m.notified[key], m.spool.ignoreQuota = true, true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}

// apply updates the exceptions, tests and block causes after a successful command.
func (m *port25Model) apply(command port25.Command, r machine.Reply) {
	if r.Err != nil {
		return
	}
	b, result := m, r.Value.(port25.Result)
	openCase := func(a netip.Addr) *blockCause {
		k := caseKey{result.Login, result.Case}
		if b.causes[k] == nil {
			b.causes[k] = &blockCause{address: a}
		}
		return b.causes[k]
	}
	switch c := command.(type) {
	case port25.DecideException:
		b.granted[accountAddr{c.Login, c.Address}] = c.To == port25.Granted
	case port25.AddComplaint:
		openCase(c.Address).hasComplaint = true
	case port25.RecordListings:
		if result.Case != 0 {
			openCase(c.Address)
		}
	case port25.AddMailReply:
		if cause := b.causes[caseKey{result.Login, result.Case}]; cause != nil {
			b.queueEmptied[accountAddr{result.Login, cause.address}] = true
		}
	case port25.CloseCase:
		delete(b.causes, caseKey{c.Login, c.Case})
	case port25.RequestTest:
		l := accountAddr{c.Login, c.Address}
		b.queueEmptied[l] = b.queueEmptied[l] || c.QueueEmptied
	case port25.StartTest:
		l := accountAddr{c.Login, c.Address}
		maps.DeleteFunc(b.tests, func(_ string, p *relayTest) bool { return p.accountAddr == l })
		b.tests[c.Token] = &relayTest{accountAddr: l, queueEmptied: b.queueEmptied[l]}
		delete(b.queueEmptied, l)
	case port25.ReportTest:
		b.tests[c.Token].report, b.tests[c.Token].reportedAt = c, m.now
	case port25.ConfirmRelay:
		p := b.tests[c.Token]
		p.confirmed = true
		cause := openCase(p.address)
		cause.relayedForms = append(cause.relayedForms, c.Form)
	}
}

// isResolved reports whether the cause of a block is gone. There must be no complaint, and the queue must have been
// emptied for the latest test. In that test, either the server refused every form, or no accepted message arrived
// within an hour. A server that accepts the plain form, or a form that it relayed before, does not pass.
func (m *port25Model) isResolved(k caseKey, cause *blockCause) bool {
	for _, p := range m.tests { // at most one test is for this address
		if p.accountAddr == (accountAddr{k.login, cause.address}) {
			accepts := slices.ContainsFunc(p.report.AcceptedForms, func(form int) bool { return form == 1 || slices.Contains(cause.relayedForms, form) })
			return !cause.hasComplaint && p.queueEmptied && !p.confirmed && !accepts && p.reportedAt != 0 && p.report.Inconclusive == "" &&
				(len(p.report.AcceptedForms) == 0 || m.now.Sub(p.reportedAt) >= time.Hour)
		}
	}
	return false
}

// checkPort25 checks that no block is lifted automatically while its cause remains, and that the export lists only
// addresses that are granted and not blocked (invariant 12).
func (sim *simulation) checkPort25() {
	b, reader := sim.model.port25, port25.Reader{R: sim.node.store}
	var liftedEarly []string
	for k, cause := range b.causes {
		rec, err := reader.Record(k.login)
		must(err)
		switch c := rec.Case(k.number); {
		case c != nil && c.IsOpen() && (!cause.hasComplaint || rec.Blocks(c).Relay):
		case sim.model.port25.isResolved(k, cause):
			sim.countFault("a test lifts a block")
			delete(b.causes, k)
		default:
			liftedEarly = append(liftedEarly, fmt.Sprintf("case %d of %s", k.number, k.login))
		}
	}
	if len(liftedEarly) > 0 {
		fail(12, "the block of %s is lifted, and its reason is still there", slices.Min(liftedEarly))
	}
	if len(b.granted) == 0 {
		return
	}
	x, err := reader.Export()
	must(err)
	for _, o := range x.Open {
		allowed := b.granted[accountAddr{o.Login, o.Address}]
		for k, cause := range b.causes {
			allowed = allowed && (k.login != o.Login || cause.address.IsValid() && cause.address != o.Address)
		}
		if !allowed {
			fail(12, "port 25 of %s is open, and must not be", o.Address)
		}
	}
}
