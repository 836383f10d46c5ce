package machine

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models sending limits and the reputation of customers' servers. The model uses plain
// lists and maps, because it need not bound their size.

// submission generates the Submission for a message, with limits that are quickly reached. It returns nil if there
// are no outbound recipients.
func (g *relayGenerator) submission(a *spool.EnqueueFiltered) *relay.Submission {
	login := pick(g.rng, logins...)
	s := &relay.Submission{Client: relay.Client{Login: login, Server: pick(g.rng, "", "198.51.100.1")}, Bounce: g.rng.IntN(8) == 0, HoldUnsafe: g.rng.IntN(2) == 0, AllKnown: g.rng.IntN(3) == 0,
		AccountDomain: pick(g.rng, "", mail.Domain(login)+".example"), Correspondents: pick(g.rng, nil, []relay.CorrespondentID{1, 2, 65}), BurstPolicy: relay.BurstPolicy{MinRecipients: burstRecipients},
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

// burstRecipients is the number of recipients per hour above which a server raises a burst alarm.
const burstRecipients = 1

var thresholds = []relay.Threshold{
	{Kind: relay.SentSpam, Count: 2, Within: 24 * time.Hour, Status: relay.Suspect}, {Kind: relay.SentSpam, Count: 4, Within: 24 * time.Hour, Status: relay.Unsafe},
	{Kind: relay.SentVirus, Count: 1, Within: time.Hour, Status: relay.Suspect}, {Kind: relay.UnknownRecipients, Count: 1, Within: 24 * time.Hour, Status: relay.Suspect}}

// reputationCommand generates abuse evidence against a server, an abuse notice, or an operator's status change.
func (g *relayGenerator) reputationCommand() proposal {
	client := relay.Client{Login: pick(g.rng, logins...), Server: pick(g.rng, "", "198.51.100.1")}
	if g.rng.IntN(4) == 0 {
		return g.abuseNotice(client)
	}
	if g.rng.IntN(3) == 0 {
		return proposal{payload: relay.SetStatus{Client: client, Status: pick(g.rng, relay.Safe, relay.Safe, relay.Suspect, relay.Unsafe), Reason: "he said so", By: "op"}}
	}
	rejection := relay.RejectionCount{Client: client, Reply: mail.Reply{Code: 450}, Count: 1, StoredCause: relay.RejectedOpenCase}
	return proposal{payload: relay.RecordAbuse{Thresholds: thresholds, Rejections: []relay.RejectionCount{rejection},
		Observations: []relay.Observation{{Evidence: relay.Evidence{Client: client, Kind: pick(g.rng, relay.SentSpam, relay.SentVirus), Detail: pick(g.rng, "", "Eicar")}, Count: 1 + g.rng.IntN(2)}}}}
}

// failureCommand generates the rejection of a recipient.
func (g *relayGenerator) failureCommand() proposal {
	failure := relay.Failure{Client: relay.Client{Login: pick(g.rng, logins...), Server: pick(g.rng, "", "198.51.100.1")},
		Kind: pick(g.rng, relay.UnknownRecipients, relay.UnknownRecipients, relay.RejectedAsSpam), Recipient: pick[relay.CorrespondentID](g.rng, 1, 2, 65), Arrived: g.clock.Add(pick(g.rng, 0, -24*time.Hour))}
	return proposal{payload: relay.RecordFailures{Failures: []relay.Failure{failure}, Thresholds: thresholds, MinUnknown: 1 + g.rng.IntN(2), MinUnknownPercent: pick(g.rng, 0, 50)}}
}

// burstAlarm generates the notice for a pending burst alarm or for one that does not exist, or a list of expired spam.
func (g *relayGenerator) burstAlarm() proposal {
	g.seq++
	body := fmt.Appendf(nil, "your server sends a lot %d", g.seq)
	c := machine.SendBurstAlarm{Client: relay.Client{Login: pick(g.rng, logins...)}, At: 1, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}}
	if g.spool.protocol >= relay.SpamRunVersion && g.rng.IntN(3) == 0 {
		step := relay.SpamRunStep{Listed: g.clock.Add(pick(g.rng, 0, -100*time.Hour))}
		return proposal{machine.AdvanceSpamRun{Step: step, Notice: c.Notice}, body}
	}
	var err error
	for alarm := range (relay.Reader{R: g.node.store}).BurstAlarms(&err) {
		c.Client, c.At = alarm.Client, alarm.At
	}
	must(err)
	return proposal{c, body}
}

// abuseNotice generates the notice about a server whose reputation is or was lowered.
func (g *relayGenerator) abuseNotice(client relay.Client) proposal {
	g.seq++
	body := []byte(fmt.Sprintf("your server sends spam %d", g.seq))
	c := machine.SendAbuseNotice{Client: client, Since: 1, Notice: spool.Enqueue{Size: int64(len(body)),
		Targets: []spool.Target{{Queue: "mailbox/anna", To: []mail.Recipient{{Address: "anna@provider.example"}}}}}}
	if s, err := (relay.Reader{R: g.node.store}).Reputation(client); err == nil && s != nil {
		c.Since = s.Since
	}
	return proposal{c, body}
}

// limitsModel predicts the sending limits, the usage counters and the reputations.
type limitsModel struct {
	*baseModel
	spool   *spoolModel
	history *historyModel

	sent        []sentMessage
	usage       map[usageKey]relay.Usage
	reputations map[relay.Client]*reputation
	volumes     map[relay.Client]*volume
	spamListed  mail.Time // relay.SpamRun.ListedUntil for former accounts
}

func newLimitsModel(base *baseModel, spoolState *spoolModel, history *historyModel) *limitsModel {
	return &limitsModel{
		baseModel:   base,
		spool:       spoolState,
		history:     history,
		usage:       map[usageKey]relay.Usage{},
		reputations: map[relay.Client]*reputation{},
		volumes:     map[relay.Client]*volume{},
	}
}

// sentMessage is an outbound message that counts toward the rate limits.
type sentMessage struct {
	relay.Client
	at                     mail.Time
	unknownSender, suspect bool
}

// usageKey identifies the usage counters of one account, month and domain.
type usageKey struct {
	login  mail.Login
	month  relay.Month
	domain mail.Domain
}

// reputation is the model of one sending server's reputation.
type reputation struct {
	noticePending bool // the status has changed, and no notice has been sent
	since         mail.Time
	status        relay.Status
	lastEvidence  mail.Time
	evidence      map[relay.AbuseKind][]mail.Time
}

// volume is the model of the recipients to which one server has sent mail. Hours and days are counted from 1970.
type volume struct {
	byHour, byDay map[int64]int
	unknownByDay  map[int64][]relay.CorrespondentID
	complaints    []relay.FeedbackID
	alarmAt       mail.Time // 0 if no burst alarm is pending
}

func hourOf(t mail.Time) int64 { return int64(t) / time.Hour.Microseconds() }

func (m *limitsModel) volumeOf(c relay.Client) *volume {
	if m.volumes[c] == nil {
		m.volumes[c] = &volume{byHour: map[int64]int{}, byDay: map[int64]int{}, unknownByDay: map[int64][]relay.CorrespondentID{}}
	}
	return m.volumes[c]
}

func (v *volume) add(now mail.Time, recipients int, status relay.Status) {
	hour := hourOf(now)
	if status == relay.Safe && v.byHour[hour] <= burstRecipients && v.byHour[hour]+recipients > burstRecipients {
		v.alarmAt = now
	}
	v.byHour[hour] += recipients
	v.byDay[hour/24] += recipients
}

// resetAccount clears all of an account's state, including its usage, as for a new account.
func (m *limitsModel) resetAccount(login mail.Login) {
	m.removeAccount(login)
	for u := range m.usage {
		if u.login == login {
			delete(m.usage, u)
		}
	}
}

// removeAccount clears the state of a removed account, but keeps its usage for billing.
func (m *limitsModel) removeAccount(login mail.Login) {
	m.sent = slices.DeleteFunc(m.sent, func(s sentMessage) bool { return s.Login == login })
	for c := range m.reputations {
		if c.Login == login {
			delete(m.reputations, c)
		}
	}
	maps.DeleteFunc(m.volumes, func(c relay.Client, _ *volume) bool { return c.Login == login })
}

func (m *limitsModel) reputationOf(c relay.Client) *reputation {
	if m.reputations[c] == nil {
		m.reputations[c] = &reputation{evidence: map[relay.AbuseKind][]mail.Time{}}
	}
	return m.reputations[c]
}

func (rep *reputation) statusAt(now mail.Time) relay.Status {
	if rep.status == relay.Suspect && now.Sub(rep.lastEvidence) >= 48*time.Hour {
		return relay.Safe
	}
	return rep.status
}

// countRecent counts the matching messages in the current 30-second bucket and the five minutes before it.
func (m *limitsModel) countRecent(now mail.Time, match func(*sentMessage) bool) (n int) {
	const bucket = mail.Time(30_000_000)
	for i := range m.sent {
		if now/bucket-m.sent[i].at/bucket <= 10 && match(&m.sent[i]) {
			n++
		}
	}
	return n
}

// enqueueRelayed models a message that counts toward limits and usage. A message over a limit is refused and not
// stored.
func (m *limitsModel) enqueueRelayed(index uint64, c machine.EnqueueRelayed, body []byte, r machine.Reply) {
	if c.Submission != nil {
		if code := m.rejectCode(m.now, c.Submission, c.Message.Enqueue.Size); code != 0 {
			m.spool.expectOverLimit(&c.Message.Enqueue, code, r)
			return
		}
	}
	m.spool.enqueue(index, c.Message, body, r)
	m.history.recordEnqueue(c.Message, r)
	if out, ok := r.Value.(spool.EnqueueResult); r.Err == nil && ok && out.ID != 0 {
		m.recordUsage(&c, &out)
	}
}

func (m *spoolModel) expectOverLimit(e *spool.Enqueue, code int, r machine.Reply) {
	if e.Staged != 0 && m.staged[e.Staged] == nil {
		if r.Err == nil {
			fail(0, "a body that is not there was dropped")
		}
		return
	}
	if out := mustResult[spool.EnqueueResult](r); out.ID != 0 || out.Deferral == nil || out.Deferral.Code != code {
		fail(0, "a message over a limit was answered with %+v; expected %d", out, code)
	}
	delete(m.staged, e.Staged)
}

// rejectCode returns the SMTP code with which a submission must be refused at now, or 0 if it is allowed.
func (m *limitsModel) rejectCode(now mail.Time, s *relay.Submission, size int64) int {
	status, p := m.reputationOf(s.Client).statusAt(now), s.Plan
	sameAccount := func(o *sentMessage) bool { return o.Login == s.Client.Login }
	reached := func(limit int, match func(*sentMessage) bool) bool {
		return limit > 0 && m.countRecent(now, match) >= limit
	}
	maxRecipients := p.MaxRecipients
	if s.AccountDomain == "" && p.MaxUnknownSenderRecipients > 0 {
		maxRecipients = p.MaxUnknownSenderRecipients
	}
	u := m.usage[usageKey{s.Client.Login, relay.MonthOf(now), s.AccountDomain}]
	switch {
	case status == relay.Unsafe && !s.HoldUnsafe:
		return 554
	case s.Bounce:
		return 0
	case maxRecipients > 0 && s.Recipients > maxRecipients,
		reached(p.Messages, sameAccount),
		s.AccountDomain == "" && reached(p.UnknownSenderMessages, func(o *sentMessage) bool { return sameAccount(o) && o.unknownSender }),
		p.Volume > 0 && u.Out.Bytes+size > p.Volume+2*u.In.Bytes,
		status == relay.Suspect && !s.AllKnown && reached(p.SuspectMessages, func(o *sentMessage) bool { return o.Client == s.Client && o.suspect }):
		return 450
	}
	return 0
}

// recordUsage counts a stored message as outbound traffic of its sender and as inbound traffic of its recipients'
// domains.
func (m *limitsModel) recordUsage(c *machine.EnqueueRelayed, out *spool.EnqueueResult) {
	l, size, month := m, c.Message.Enqueue.Size, relay.MonthOf(m.now)
	if s := c.Submission; s != nil {
		status := l.reputationOf(s.Client).statusAt(m.now)
		for i, target := range c.Message.Enqueue.Targets {
			if msg := m.spool.queues[spool.Item{Queue: target.Queue, ID: out.ID}]; msg != nil && status == relay.Unsafe && target.Queue.IsOutbound() {
				msg.held = true
				msg.suspended = true
			} else if msg == nil && out.Targets[i].Refusal == spool.Accepted {
				fail(0, "%s has no message for %s", target.Queue, out.ID)
			}
		}
		if !s.Bounce {
			l.sent = append(l.sent, sentMessage{s.Client, m.now, s.AccountDomain == "", status == relay.Suspect && !s.AllKnown})
			l.volumeOf(s.Client).add(m.now, s.Recipients, status)
			k := usageKey{s.Client.Login, month, s.AccountDomain}
			u := l.usage[k]
			u.Out = relay.Traffic{Messages: u.Out.Messages + 1, Bytes: u.Out.Bytes + size}
			l.usage[k] = u
		}
	}
	counted := map[usageKey]bool{} // a message counts once, even if it goes to both the queue and the mailbox
	for i, target := range c.Message.Enqueue.Targets {
		if login := target.Queue.Login(); login != "" && !target.Queue.IsQuarantine() && out.Targets[i].Refusal == spool.Accepted {
			k := usageKey{login, month, target.To[0].Address.Domain()} // all recipients of a target share one domain
			if counted[k] {
				continue
			}
			counted[k] = true
			u := l.usage[k]
			u.In = relay.Traffic{Messages: u.In.Messages + 1, Bytes: u.In.Bytes + size}
			l.usage[k] = u
		}
	}
}

// expireRelay generates a relay.Expire with expired keys and some live ones. checkLimits verifies that the live
// records are kept.
func (g *relayGenerator) expireRelay() proposal {
	expired, _, err := relay.Reader{R: g.node}.ExpiredKeys(nil, g.clock, 1+g.rng.IntN(100))
	must(err)
	for k := range g.node.Scan([]byte("R"), []byte("S"), &err) {
		if g.rng.IntN(4) == 0 && len(expired) < relay.MaxExpire {
			expired = append(expired, slices.Clone(k))
		}
	}
	must(err)
	return proposal{payload: relay.Expire{Keys: expired}}
}

func (m *limitsModel) recordAbuse(c relay.RecordAbuse, r machine.Reply) {
	c.Observations = slices.DeleteFunc(slices.Clone(c.Observations), func(obs relay.Observation) bool {
		_, exists := m.accounts[obs.Evidence.Client.Login]
		return !exists
	})
	m.applyEvidence(c, r)
}

// applyEvidence is like recordAbuse, but does not check that the accounts exist.
func (m *limitsModel) applyEvidence(c relay.RecordAbuse, r machine.Reply) {
	changes := mustResult[[]relay.StatusChange](r)
	for _, obs := range c.Observations {
		client, kind := obs.Evidence.Client, obs.Evidence.Kind
		rep := m.reputationOf(client)
		prev := rep.statusAt(m.now)
		if prev != rep.status {
			*rep = reputation{evidence: map[relay.AbuseKind][]mail.Time{}}
		}
		if times := rep.evidence[kind]; len(times) > 0 && m.now.Sub(times[0]) > 24*time.Hour {
			rep.evidence[kind] = nil
		}
		for range obs.Count {
			rep.evidence[kind] = append(rep.evidence[kind], m.now)
		}
		rep.lastEvidence = m.now
		for _, threshold := range c.Thresholds {
			if times := rep.evidence[kind]; threshold.Kind == kind && len(times) >= threshold.Count && m.now.Sub(times[0]) <= threshold.Within {
				rep.status = max(rep.status, threshold.Status)
			}
		}
		if prev != rep.statusAt(m.now) {
			rep.noticePending, rep.since = true, m.now
		}
		if (prev != rep.statusAt(m.now)) != (len(changes) > 0) {
			fail(0, "server %s was %s and is %s, and the reply is %+v", client, prev, rep.statusAt(m.now), changes)
		}
	}
}

// recordFailures models a command with one failure. An unknown recipient is evidence once there are enough of them.
func (m *limitsModel) recordFailures(c relay.RecordFailures, r machine.Reply) {
	f := c.Failures[0]
	v, day := m.volumeOf(f.Client), hourOf(f.Arrived)/24
	if f.Kind == relay.UnknownRecipients && v.byDay[day] > 0 && day >= hourOf(m.now)/24-1 && !slices.Contains(v.unknownByDay[day], f.Recipient) {
		v.unknownByDay[day] = append(v.unknownByDay[day], f.Recipient)
		if n := len(v.unknownByDay[day]); n >= c.MinUnknown && n*100 >= v.byDay[day]*c.MinUnknownPercent {
			m.applyEvidence(relay.RecordAbuse{Thresholds: c.Thresholds, Observations: []relay.Observation{{Evidence: relay.Evidence{Client: f.Client, Kind: f.Kind}, Count: 1}}}, r)
			return
		}
	}
	if changes := mustResult[[]relay.StatusChange](r); len(changes) > 0 {
		fail(0, "%+v changed a status: %+v", f, changes)
	}
}

// complaintCommand generates a complaint, which may be repeated or too late.
func (g *relayGenerator) complaintCommand() proposal {
	id := relay.FeedbackID{Client: relay.Client{Login: pick(g.rng, logins...), Server: pick(g.rng, "", "198.51.100.1")},
		Submitted: g.clock.Add(pick(g.rng, 0, 0, -24*time.Hour, -200*time.Hour)), Recipients: pick[relay.CorrespondentID](g.rng, 1, 2, 3)}
	return proposal{payload: relay.RecordComplaint{Message: id, Detail: "isp.example", Min: 1 + g.rng.IntN(2), MinPerMille: pick(g.rng, 3, 600)}}
}

// recordComplaint models a complaint, which affects the status once there are enough of them.
func (m *limitsModel) recordComplaint(c relay.RecordComplaint, r machine.Reply) {
	id, day := c.Message, hourOf(c.Message.Submitted)/24
	isExpired := func(o relay.FeedbackID) bool { return m.now.Sub(o.Submitted) > 7*24*time.Hour }
	if _, exists := m.accounts[id.Client.Login]; !exists || m.createdAt[id.Client.Login] > id.Submitted || isExpired(id) {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	v, rep := m.volumeOf(id.Client), m.reputationOf(id.Client)
	if slices.ContainsFunc(v.complaints, func(o relay.FeedbackID) bool { return o.Recipients == id.Recipients && hourOf(o.Submitted)/24 == day }) {
		expectErr(r.Err, true, mail.Exists)
		return
	}
	v.complaints = append(slices.DeleteFunc(v.complaints, isExpired), id)
	n := 0
	for _, o := range v.complaints {
		if hourOf(o.Submitted)/24 == day && (rep.status != relay.Safe || o.Submitted > rep.since) {
			n++
		}
	}
	if v.byDay[day] > 0 && day >= hourOf(m.now)/24-1 && n >= c.Min && n*1000 >= v.byDay[day]*c.MinPerMille {
		m.recordAbuse(relay.RecordAbuse{Thresholds: []relay.Threshold{{Kind: relay.Complaint, Count: 1, Within: 24 * time.Hour, Status: relay.Suspect}},
			Observations: []relay.Observation{{Evidence: relay.Evidence{Client: id.Client, Kind: relay.Complaint}, Count: 1}}}, r)
	} else if changes := mustResult[[]relay.StatusChange](r); len(changes) > 0 {
		fail(0, "%+v changed a status: %+v", id, changes)
	}
}

// sendBurstAlarm checks that each alarm is sent at most once.
func (m *limitsModel) sendBurstAlarm(index uint64, c machine.SendBurstAlarm, body []byte, r machine.Reply) {
	v := m.volumeOf(c.Client)
	if v.alarmAt != c.At {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	v.alarmAt, m.spool.ignoreQuota = 0, true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}

// listSpam checks that expired spam is listed at most once.
func (m *limitsModel) listSpam(index uint64, c machine.AdvanceSpamRun, body []byte, r machine.Reply) {
	if c.Step.Listed <= m.spamListed {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	m.spamListed, m.spool.ignoreQuota = c.Step.Listed, true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}

// sendAbuseNotice checks that each status change caused by evidence is notified at most once.
func (m *limitsModel) sendAbuseNotice(index uint64, c machine.SendAbuseNotice, body []byte, r machine.Reply) {
	rep := m.reputationOf(c.Client)
	if !rep.noticePending || rep.since != c.Since {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	rep.noticePending, m.spool.ignoreQuota = false, true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}

func (m *limitsModel) setStatus(c relay.SetStatus, err error) {
	_, exists := m.accounts[c.Client.Login]
	expectErr(err, !exists, mail.NotFound)
	if !exists {
		return
	}
	rep := m.reputationOf(c.Client)
	rep.status, rep.lastEvidence, rep.since, rep.noticePending = c.Status, m.now, m.now, false
	clear(m.volumeOf(c.Client).byHour)
	if c.Status == relay.Safe {
		clear(rep.evidence)
		clear(m.volumeOf(c.Client).unknownByDay)
	}
	m.sent = slices.Clone(m.sent)
	for i := range m.sent { // earlier messages no longer count toward the limit for suspect servers
		if m.sent[i].Client == c.Client {
			m.sent[i].suspect = false
		}
	}
}

// checkLimits checks that the usage counters match the model to the byte, and that each server has the expected
// status.
func (m *limitsModel) checkLimits(node *replica) {
	reader, l := relay.Reader{R: node.store}, m
	var err error
	n := 0
	for u := range reader.AllUsage(&err) {
		if n++; u.Usage != l.usage[usageKey{u.Login, u.Month, u.Domain}] {
			fail(0, "account %s has counted %+v for %q in %s, and did %+v", u.Login, u.Usage, u.Domain, u.Month, l.usage[usageKey{u.Login, u.Month, u.Domain}])
		}
	}
	must(err)
	if n != len(l.usage) {
		fail(0, "usage has %d rows; expected %d", n, len(l.usage))
	}
	for c, rep := range l.reputations {
		s, err := reader.Reputation(c)
		must(err)
		if s == nil {
			s = &relay.Reputation{}
		}
		if s.StatusAt(m.now) != rep.statusAt(m.now) {
			fail(0, "server %s is %s; expected %s", c, s.StatusAt(m.now), rep.statusAt(m.now))
		}
	}
}
