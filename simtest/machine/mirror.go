package machine

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// This file generates and models mirrors, which keep encrypted copies of a domain's mail. The state machine treats
// the content of a copy as opaque.

// mirrorModel predicts the mirrors, their copies and their revoked keys.
type mirrorModel struct {
	*baseModel
	spool   *spoolModel
	history *historyModel
	limits  *limitsModel

	byDomain  map[mail.Domain]*mirrorState
	copies    map[spool.BodyID]*mirrorCopy
	revoked   map[catalog.KeyRef]bool
	lastKeyID catalog.KeyID // the last key ID generated
}

func newMirrorModel(base *baseModel, spoolState *spoolModel, history *historyModel, limits *limitsModel) *mirrorModel {
	return &mirrorModel{
		baseModel: base,
		spool:     spoolState,
		history:   history,
		limits:    limits,
		byDomain:  map[mail.Domain]*mirrorState{},
		copies:    map[spool.BodyID]*mirrorCopy{},
		revoked:   map[catalog.KeyRef]bool{},
	}
}

// mirrorState is the model of one domain's mirror.
type mirrorState struct {
	ref              catalog.KeyRef
	retention        time.Duration
	missed           int64
	jobID            uint64
	passwordAttempts int
	attemptsSince    mail.Time
}

// mirrorCopy is the model of one encrypted copy.
type mirrorCopy struct {
	ref         catalog.KeyRef
	at, until   mail.Time
	resendCount int
	messageID   mail.ID
}

func (m *mirrorModel) copiesOf(ref catalog.KeyRef) (ids []spool.BodyID) {
	for _, id := range slices.Sorted(maps.Keys(m.copies)) {
		if m.copies[id].ref == ref {
			ids = append(ids, id)
		}
	}
	return ids
}

func (m *mirrorModel) removeDomain(domain mail.Domain) {
	if state := m.byDomain[domain]; state != nil {
		m.revoked[state.ref] = true
		delete(m.byDomain, domain)
	}
}

func (sim *simulation) stepMirror() {
	if sim.isUpgraded() {
		sim.submit(sim.ruleGen.mirrorCommand())
	}
}

// mirrorCommand generates a command for the mirror of anna.example. It is usually valid in the current state.
func (g *ruleGenerator) mirrorCommand() proposal {
	const domain = "anna.example"
	mirrors := g.mirrors
	state := mirrors.byDomain[domain]
	n := g.rng.IntN(20)
	if state == nil || n == 0 {
		c := catalog.Configure{Login: "anna", Domain: domain, Retention: pick(g.rng, 0, 72*time.Hour, 72*time.Hour), Destroy: g.rng.IntN(2) == 0, By: "op"}
		if c.Disable = state != nil && g.rng.IntN(3) == 0; !c.Disable && g.rng.IntN(6) > 0 {
			mirrors.lastKeyID++
			c.Key = &catalog.Key{ID: mirrors.lastKeyID, Public: "age1", Wrapped: []byte{1}}
		}
		return proposal{payload: c}
	}
	switch copies := mirrors.copiesOf(state.ref); {
	case n == 1:
		return proposal{payload: catalog.CountPasswordAttempt{Ref: state.ref, Domain: domain}}
	case n == 2:
		return proposal{payload: catalog.ConfirmDestroyed{Node: "n1", Keys: []catalog.KeyRef{{Login: "anna", Key: state.ref.Key - 1}}}}
	case n < 5:
		return proposal{payload: catalog.Expire{Revoked: []catalog.KeyRef{state.ref, {Login: "anna", Key: state.ref.Key - 1}}}}
	case n < 13 && len(copies) > 0 && (state.jobID == 0 || n == 5):
		return proposal{payload: catalog.ReportResend{Ref: state.ref, Domain: domain, Status: catalog.ResendStatus{JobID: 1 + g.rng.Uint64N(2)}, By: pick(g.rng, "op", "op", "")}}
	case n < 13 && len(copies) > 0:
		id := pick(g.rng, copies...)
		a, body := g.mirroredMessage()
		c := machine.Resend{Message: a, Mark: catalog.MarkResent{Ref: state.ref, Domain: domain, JobID: state.jobID, Copy: catalog.CopyID{At: mirrors.copies[id].at, Body: id}, ResendCount: mirrors.copies[id].resendCount}}
		return pick(g.rng, proposal{c, body}, g.messageProposal(intake.Message{Source: intake.Mirror, Mail: a, Resent: &c.Mark, Rules: g.screening()}, body))
	case len(g.spool.staged) == 0 && n < 19:
		return proposal{spool.Stage{}, []byte("nobody can read this")}
	}
	staged := catalog.StagedCopy{Ref: state.ref, Domain: domain, Retention: state.retention, Expires: g.clock.Add(state.retention), MaxBytes: 1 << 20}
	if len(g.spool.staged) > 0 {
		staged.Body = pick(g.rng, slices.Sorted(maps.Keys(g.spool.staged))...)
	}
	if g.rng.IntN(4) == 0 {
		return proposal{payload: catalog.StoreCopies{MessageID: 77, Copies: []catalog.StagedCopy{staged}}}
	}
	a, body := g.mirroredMessage()
	return proposal{machine.EnqueueMirrored{Relayed: machine.EnqueueRelayed{Message: a}, Copies: []catalog.StagedCopy{staged}}, body}
}

func (g *ruleGenerator) mirroredMessage() (spool.EnqueueFiltered, []byte) {
	g.seq++
	body := []byte("for anna, who keeps copies")
	return spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.AccountQueue("anna"), To: []mail.Recipient{{Address: "info@example.com"}}}}}}, body
}

func (m *mirrorModel) apply(index uint64, p proposal, r machine.Reply) {
	switch c := p.payload.(type) {
	case catalog.Configure:
		m.configure(c, r.Err)
	case machine.EnqueueMirrored:
		m.limits.enqueueRelayed(index, c.Relayed, p.body, r)
		m.storeCopy(c.Copies[0], mustResult[spool.EnqueueResult](r).ID)
	case catalog.StoreCopies:
		expectErr(r.Err, false, 0)
		m.storeCopy(c.Copies[0], c.MessageID)
	case catalog.CountPasswordAttempt:
		if state := m.findMirror(c.Ref, c.Domain, r.Err); state != nil {
			if state.passwordAttempts == 0 || m.now.Sub(state.attemptsSince) >= catalog.PasswordAttemptWindow {
				state.passwordAttempts, state.attemptsSince = 0, m.now
			}
			expectErr(r.Err, state.passwordAttempts == catalog.MaxPasswordAttempts, mail.Limit)
			state.passwordAttempts = min(state.passwordAttempts+1, catalog.MaxPasswordAttempts)
		}
	case catalog.ReportResend:
		if state := m.findMirror(c.Ref, c.Domain, r.Err); state != nil {
			if expectErr(r.Err, c.By == "" && state.jobID != c.Status.JobID, mail.NotFound); r.Err == nil && state.jobID != c.Status.JobID {
				state.jobID, state.passwordAttempts = c.Status.JobID, 0
			}
		}
	case machine.Resend:
		m.resend(index, c, p.body, r)
	case catalog.ConfirmDestroyed:
		expectErr(r.Err, false, 0)
	case catalog.Expire:
		expectErr(r.Err, false, 0)
		maps.DeleteFunc(m.copies, func(_ spool.BodyID, state *mirrorCopy) bool {
			return state.until <= m.now || m.revoked[state.ref] && slices.Contains(c.Revoked, state.ref)
		})
	}
}

// findMirror returns the domain's mirror if that uses the key ref. Otherwise it checks that the command failed with
// mail.NotFound, and returns nil.
func (m *mirrorModel) findMirror(ref catalog.KeyRef, domain mail.Domain, err error) *mirrorState {
	if state := m.byDomain[domain]; state != nil && state.ref == ref {
		return state
	}
	expectErr(err, true, mail.NotFound)
	return nil
}

// configure models catalog.Configure, which must not destroy copies unless Destroy is set.
func (m *mirrorModel) configure(c catalog.Configure, err error) {
	state := m.byDomain[c.Domain]
	switch {
	case m.domains[c.Domain] != c.Login, state == nil && c.Disable:
		expectErr(err, true, mail.NotFound)
	case state == nil && c.Key == nil:
		expectErr(err, true, mail.Invalid)
	default:
		expectErr(err, state != nil && (c.Disable || c.Key != nil) && !c.Destroy && len(m.copiesOf(state.ref)) > 0, mail.Conflict)
	}
	if err != nil {
		return
	}
	retention := catalog.FreeRetention
	if state != nil {
		retention = state.retention
	}
	if c.Retention != 0 {
		retention = c.Retention
	}
	switch {
	case c.Disable:
		m.removeDomain(c.Domain)
	case c.Key != nil && (state == nil || state.ref.Key != c.Key.ID):
		m.removeDomain(c.Domain)
		m.byDomain[c.Domain] = &mirrorState{ref: catalog.KeyRef{Login: c.Login, Key: c.Key.ID}, retention: retention}
	default:
		state.retention = retention
	}
}

// storeCopy models storing a copy. An accepted message either gets its copy or is counted as missed.
func (m *mirrorModel) storeCopy(c catalog.StagedCopy, messageID mail.ID) {
	staged, state := m.spool.staged[c.Body] != nil || c.Data != nil, m.byDomain[c.Domain]
	delete(m.spool.staged, c.Body)
	switch {
	case state == nil || messageID == 0:
	case !staged || state.ref != c.Ref:
		state.missed++
	default:
		m.copies[c.Body] = &mirrorCopy{ref: c.Ref, messageID: messageID, at: m.now, until: min(c.Expires, m.now.Add(c.Retention))}
	}
}

// resend checks that a copy is queued at most once for each time that it was read, and never after it has expired.
func (m *mirrorModel) resend(index uint64, c machine.Resend, body []byte, r machine.Reply) {
	state, stored := m.findMirror(c.Mark.Ref, c.Mark.Domain, r.Err), m.copies[c.Mark.Copy.Body]
	switch {
	case state == nil:
	case state.jobID != c.Mark.JobID:
		expectErr(r.Err, true, mail.NotFound)
	case stored == nil || stored.until <= m.now:
		expectErr(r.Err, true, mail.Conflict)
	case stored.resendCount != c.Mark.ResendCount:
		expectErr(r.Err, true, mail.Exists)
	case m.spool.refusals(c.Message)[0] != spool.Accepted:
		expectErr(r.Err, true, mail.OverQuota)
	default:
		m.spool.enqueue(index, c.Message, body, r)
		m.history.recordEnqueue(c.Message, r)
		stored.resendCount++
	}
}

// checkMirrors compares the stored mirrors and copies with the model.
func (m *mirrorModel) checkMirrors(node *replica) {
	reader, n := catalog.Reader{R: node.store}, 0
	var err error
	for got := range reader.Mirrors("", nil, &err) {
		s, err := reader.State(got.Ref())
		must(err)
		if state := m.byDomain[got.Domain]; state == nil || state.ref != got.Ref() || state.retention != got.Retention || state.missed != s.Missed || int64(len(m.copiesOf(state.ref))) != s.Copies {
			fail(0, "the mirror of %s is %+v, %+v; it must be %+v", got.Domain, got, s, state)
		}
		n++
	}
	must(err)
	var ids []spool.BodyID
	must(reader.VisitBodyRefs(func(id spool.BodyID, _ int64, _ string) { ids = append(ids, id) }))
	slices.Sort(ids)
	if want := slices.Sorted(maps.Keys(m.copies)); n != len(m.byDomain) || !slices.Equal(ids, want) {
		fail(11, "%d mirrors have the copies %v; %d must have %v", n, ids, len(m.byDomain), want)
	}
}
