package machine

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/outage"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// This file generates and models the reports of customers' outages.

// stepOutage changes the defaults for outage notices and full accounts, or proposes a report as the leader does. Some
// reports are repeated or not due.
func (sim *simulation) stepOutage() {
	s := sim.model.settings
	if s.Limits.OutageDelay == 0 || sim.rng.IntN(20) == 0 {
		s.Limits.OutageDelay = pick(sim.rng, 0, time.Second, time.Second, time.Minute)
		s.Limits.DeferWhenFull = sim.rng.IntN(2) == 0
		sim.submit(proposal{payload: s})
		return
	}
	if sim.rng.IntN(2) == 0 {
		sim.failAttempt(spool.AccountQueue(pick(sim.rng, logins[:3]...)))
	}
	scanner := outage.NewScanner(outage.NewReader(sim.node.store))
	due, err := scanner.Due(outage.Env{Now: sim.model.now, Spool: s.Spool, Limits: s.Limits}, 1)
	must(err)
	report := outage.Report{Login: pick(sim.rng, logins...), Change: pick(sim.rng, outage.Began, outage.Resumed), Since: sim.clock}
	if len(due.Findings) > 0 {
		report = due.Findings[0].Report
	} else if sim.rng.IntN(10) > 0 {
		return
	}
	sim.seq++
	body := fmt.Appendf(nil, "about your server %d", sim.seq)
	contact := spool.Target{Queue: "out/x.example", To: []mail.Recipient{{Address: "contact@x.example", Notify: mail.NotifyNever}}}
	p := proposal{machine.ReportOutage{Report: report, Notice: spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{contact}}}, body}
	sim.submit(slices.Repeat([]proposal{p}, 1+sim.rng.IntN(2))...)
}

// failAttempt records a refused connection. The failures of simulated sessions are too far apart to count as downtime.
func (sim *simulation) failAttempt(q spool.QueueName) {
	queue, _, err := sim.node.spool().Queue(q)
	must(err)
	if queue.Cause == spool.CauseLogin || queue.PendingCause == spool.CauseLogin { // the scheduler also serves that login
		return
	}
	sim.clock = sim.clock.Add(time.Minute)
	session := sim.rng.Uint64()
	replies, ok := sim.submit(proposal{payload: spool.Claim{Queue: q, Node: "n1", Session: session, TTL: time.Minute, Cause: spool.CauseTimer}})
	if !ok || mustResult[spool.ClaimResult](replies[0]).Denial != spool.Granted {
		return
	}
	c := spool.Finish{Queue: q, Session: session, Outcome: spool.OutcomeFailed, Began: sim.clock, Fault: fault.Info{Cause: fault.Closed}}
	c.Cause = mustResult[spool.ClaimResult](replies[0]).Cause
	sim.submit(proposal{payload: c})
}

// outageModel checks that each outage is reported once, and ends once.
type outageModel struct {
	spool *spoolModel
	open  map[mail.Login][]mail.Time // when each reported outage began
}

// report applies a report unless the state machine has found that it is not due.
func (m *outageModel) report(index uint64, c machine.ReportOutage, body []byte, r machine.Reply) {
	if r.Err != nil {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	login := c.Report.Login
	i := slices.Index(m.open[login], c.Report.Since)
	isBeginning := c.Report.Change == outage.Began
	switch {
	case isBeginning == (i >= 0):
		fail(0, "the report %+v was applied to the outages %v", c.Report, m.open[login])
	case isBeginning:
		m.open[login] = append(m.open[login], c.Report.Since)
	default:
		m.open[login] = slices.Delete(m.open[login], i, i+1)
	}
	mayBeCovered := isBeginning && mustResult[spool.EnqueueResult](r).ID == 0 // by the notice of a delivery problem
	if c.Report.Change != outage.Abandoned && !mayBeCovered {
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	}
}

// checkOutages compares the stored outages with the model, in which a removed account has none.
func (m *outageModel) checkOutages(node *replica) {
	for _, login := range logins {
		open, err := outage.NewReader(node.store).Open(login)
		must(err)
		if !slices.EqualFunc(open, m.open[login], func(o outage.Outage, since mail.Time) bool { return o.Since == since }) {
			fail(0, "%s has the outages %+v, and in the model %v", login, open, m.open[login])
		}
	}
}
