package machine

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Domains have encrypted copies of their mail. What a copy holds is not the machine's business.

// reflections are the mirrors of a model.
type reflections struct {
	*baseModel
	spool   *spoolModel
	history *historyModel
	limits  *limits

	of     map[mail.Domain]*reflection
	copies map[spool.BodyID]*sealedCopy
	doomed map[catalog.KeyRef]bool
	keys   catalog.KeyID // so far
}

func newReflections(base *baseModel, spoolState *spoolModel, history *historyModel, limits *limits) *reflections {
	return &reflections{
		baseModel: base,
		spool:     spoolState,
		history:   history,
		limits:    limits,
		of:        map[mail.Domain]*reflection{},
		copies:    map[spool.BodyID]*sealedCopy{},
		doomed:    map[catalog.KeyRef]bool{},
	}
}

type reflection struct {
	ref        catalog.KeyRef
	keep       time.Duration
	missed     int64
	job        uint64
	tries      int
	triesSince mail.Time
}

type sealedCopy struct {
	ref       catalog.KeyRef
	at, until mail.Time
	sent      int
	of        mail.ID
}

func (m *reflections) held(ref catalog.KeyRef) (ids []spool.BodyID) {
	for _, id := range slices.Sorted(maps.Keys(m.copies)) {
		if m.copies[id].ref == ref {
			ids = append(ids, id)
		}
	}
	return ids
}

func (m *reflections) leave(domain mail.Domain) {
	if one := m.of[domain]; one != nil {
		m.doomed[one.ref] = true
		delete(m.of, domain)
	}
}

// takeBack is for the release before, which keeps none.
func (m *reflections) takeBack() {
	for _, domain := range slices.Sorted(maps.Keys(m.of)) {
		m.leave(domain)
	}
	clear(m.copies)
}

func (t *town) reflect() {
	if t.upgraded() {
		t.submit(t.ruleGen.mirror())
	}
}

// mirror is one step in the life of anna's, mostly one that can come next.
func (g *ruleGenerator) mirror() proposal {
	const domain = "anna.example"
	all := g.mirrors
	one := all.of[domain]
	n := g.rng.IntN(20)
	if one == nil || n == 0 {
		c := catalog.Configure{Login: "anna", Domain: domain, Retention: pick(g.rng, 0, 72*time.Hour, 72*time.Hour), Destroy: g.rng.IntN(2) == 0, By: "op"}
		if c.Disable = one != nil && g.rng.IntN(3) == 0; !c.Disable && g.rng.IntN(6) > 0 {
			all.keys++
			c.Key = &catalog.Key{ID: all.keys, Public: "age1", Wrapped: []byte{1}}
		}
		return proposal{fields: c}
	}
	switch held := all.held(one.ref); {
	case n == 1:
		return proposal{fields: catalog.CountPasswordAttempt{Ref: one.ref, Domain: domain}}
	case n == 2:
		return proposal{fields: catalog.ConfirmDestroyed{Node: "n1", Keys: []catalog.KeyRef{{Login: "anna", Key: one.ref.Key - 1}}}}
	case n < 5:
		return proposal{fields: catalog.Expire{Revoked: []catalog.KeyRef{one.ref, {Login: "anna", Key: one.ref.Key - 1}}}}
	case n < 13 && len(held) > 0 && (one.job == 0 || n == 5):
		return proposal{fields: catalog.ReportResend{Ref: one.ref, Domain: domain, Status: catalog.ResendStatus{JobID: 1 + g.rng.Uint64N(2)}, By: pick(g.rng, "op", "op", "")}}
	case n < 13 && len(held) > 0:
		id := pick(g.rng, held...)
		a, body := g.forAnna()
		c := machine.Resend{Message: a, Mark: catalog.MarkResent{Ref: one.ref, Domain: domain, JobID: one.job, Copy: catalog.CopyID{At: all.copies[id].at, Body: id}, ResendCount: all.copies[id].sent}}
		return proposal{pick[any](g.rng, c, machine.Screened[machine.Resend]{Command: c, Rules: g.screening()}), body}
	case len(g.spool.staged) == 0 && n < 19:
		return proposal{spool.Stage{}, []byte("nobody can read this")}
	}
	made := catalog.StagedCopy{Ref: one.ref, Domain: domain, Retention: one.keep, Expires: g.clock.Add(one.keep), MaxBytes: 1 << 20}
	if len(g.spool.staged) > 0 {
		made.Body = pick(g.rng, slices.Sorted(maps.Keys(g.spool.staged))...)
	}
	if g.rng.IntN(4) == 0 {
		return proposal{fields: catalog.StoreCopies{MessageID: 77, Copies: []catalog.StagedCopy{made}}}
	}
	a, body := g.forAnna()
	return proposal{machine.EnqueueMirrored{Relayed: machine.EnqueueRelayed{Message: a}, Copies: []catalog.StagedCopy{made}}, body}
}

func (g *ruleGenerator) forAnna() (spool.EnqueueFiltered, []byte) {
	g.number++
	body := []byte("for anna, who keeps copies")
	return spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.AccountQueue("anna"), To: []mail.Recipient{{Address: "info@example.com"}}}}}}, body
}

func (m *reflections) mirrored(index uint64, p proposal, r machine.Reply) {
	switch c := p.fields.(type) {
	case catalog.Configure:
		m.setMirror(c, r.Err)
	case machine.EnqueueMirrored:
		m.limits.carry(index, c.Relayed, p.beside, r)
		m.keepCopy(c.Copies[0], answer[spool.EnqueueResult](r).ID)
	case catalog.StoreCopies:
		want(r.Err, false, 0)
		m.keepCopy(c.Copies[0], c.MessageID)
	case catalog.CountPasswordAttempt:
		if one := m.current(c.Ref, c.Domain, r.Err); one != nil {
			if one.tries == 0 || m.now.Sub(one.triesSince) >= catalog.PasswordAttemptWindow {
				one.tries, one.triesSince = 0, m.now
			}
			want(r.Err, one.tries == catalog.MaxPasswordAttempts, mail.Limit)
			one.tries = min(one.tries+1, catalog.MaxPasswordAttempts)
		}
	case catalog.ReportResend:
		if one := m.current(c.Ref, c.Domain, r.Err); one != nil {
			if want(r.Err, c.By == "" && one.job != c.Status.JobID, mail.NotFound); r.Err == nil && one.job != c.Status.JobID {
				one.job, one.tries = c.Status.JobID, 0
			}
		}
	case machine.Resend:
		m.resend(index, c, p.beside, r)
	case catalog.ConfirmDestroyed:
		want(r.Err, false, 0)
	case catalog.Expire:
		want(r.Err, false, 0)
		maps.DeleteFunc(m.copies, func(_ spool.BodyID, one *sealedCopy) bool {
			return one.until <= m.now || m.doomed[one.ref] && slices.Contains(c.Revoked, one.ref)
		})
	}
}

// current is the mirror with a key; without one, a command must have been refused.
func (m *reflections) current(ref catalog.KeyRef, domain mail.Domain, err error) *reflection {
	if one := m.of[domain]; one != nil && one.ref == ref {
		return one
	}
	want(err, true, mail.NotFound)
	return nil
}

// setMirror: no copies are destroyed unless that is meant.
func (m *reflections) setMirror(c catalog.Configure, err error) {
	one := m.of[c.Domain]
	switch {
	case m.domains[c.Domain] != c.Login, one == nil && c.Disable:
		want(err, true, mail.NotFound)
	case one == nil && c.Key == nil:
		want(err, true, mail.Invalid)
	default:
		want(err, one != nil && (c.Disable || c.Key != nil) && !c.Destroy && len(m.held(one.ref)) > 0, mail.Conflict)
	}
	if err != nil {
		return
	}
	keep := catalog.FreeRetention
	if one != nil {
		keep = one.keep
	}
	if c.Retention != 0 {
		keep = c.Retention
	}
	switch {
	case c.Disable:
		m.leave(c.Domain)
	case c.Key != nil && (one == nil || one.ref.Key != c.Key.ID):
		m.leave(c.Domain)
		m.of[c.Domain] = &reflection{ref: catalog.KeyRef{Login: c.Login, Key: c.Key.ID}, keep: keep}
	default:
		one.keep = keep
	}
}

// keepCopy: a message that was taken has its copy, or is counted.
func (m *reflections) keepCopy(c catalog.StagedCopy, of mail.ID) {
	staged, one := m.spool.staged[c.Body] != nil, m.of[c.Domain]
	delete(m.spool.staged, c.Body)
	switch {
	case one == nil || of == 0:
	case !staged || one.ref != c.Ref:
		one.missed++
	default:
		m.copies[c.Body] = &sealedCopy{ref: c.Ref, of: of, at: m.now, until: min(c.Expires, m.now.Add(c.Retention))}
	}
}

// resend: a copy is queued once for each time that it was read, and never after its time.
func (m *reflections) resend(index uint64, c machine.Resend, body []byte, r machine.Reply) {
	one, kept := m.current(c.Mark.Ref, c.Mark.Domain, r.Err), m.copies[c.Mark.Copy.Body]
	switch {
	case one == nil:
	case one.job != c.Mark.JobID:
		want(r.Err, true, mail.NotFound)
	case kept == nil || kept.until <= m.now:
		want(r.Err, true, mail.Conflict)
	case kept.sent != c.Mark.ResendCount:
		want(r.Err, true, mail.Exists)
	case m.spool.refusals(c.Message)[0] != spool.Accepted:
		want(r.Err, true, mail.OverQuota)
	default:
		m.spool.arrive(index, c.Message, body, r)
		m.history.arrived(c.Message, r)
		kept.sent++
	}
}

// checkMirrors: the rows have these mirrors and copies, and no others.
func (m *reflections) checkMirrors(node *replica) {
	rows, n := catalog.Reader{R: node.store}, 0
	var err error
	for got := range rows.Mirrors("", nil, &err) {
		s, err := rows.State(got.Ref())
		must(err)
		if one := m.of[got.Domain]; one == nil || one.ref != got.Ref() || one.keep != got.Retention || one.missed != s.Missed || int64(len(m.held(one.ref))) != s.Copies {
			fail(0, "the mirror of %s is %+v, %+v; it must be %+v", got.Domain, got, s, one)
		}
		n++
	}
	must(err)
	var ids []spool.BodyID
	must(rows.VisitBodyRefs(func(id spool.BodyID, _ int64, _ string) { ids = append(ids, id) }))
	slices.Sort(ids)
	if want := slices.Sorted(maps.Keys(m.copies)); n != len(m.of) || !slices.Equal(ids, want) {
		fail(11, "%d mirrors have the copies %v; %d must have %v", n, ids, len(m.of), want)
	}
}
