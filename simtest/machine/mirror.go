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
	of     map[mail.Domain]*reflection
	copies map[spool.BodyID]*sealedCopy
	doomed map[catalog.Ref]bool
	keys   catalog.KeyID // so far
}

type reflection struct {
	ref        catalog.Ref
	keep       time.Duration
	missed     int64
	job        uint64
	tries      int
	triesSince mail.Time
}

type sealedCopy struct {
	ref       catalog.Ref
	at, until mail.Time
	sent      int
	of        mail.ID
}

func newReflections() *reflections {
	return &reflections{of: map[mail.Domain]*reflection{}, copies: map[spool.BodyID]*sealedCopy{}, doomed: map[catalog.Ref]bool{}}
}

func (r *reflections) held(ref catalog.Ref) (ids []spool.BodyID) {
	for _, id := range slices.Sorted(maps.Keys(r.copies)) {
		if r.copies[id].ref == ref {
			ids = append(ids, id)
		}
	}
	return ids
}

func (r *reflections) leave(domain mail.Domain) {
	if one := r.of[domain]; one != nil {
		r.doomed[one.ref] = true
		delete(r.of, domain)
	}
}

// takeBack is for the release before, which keeps none.
func (r *reflections) takeBack() {
	for _, domain := range slices.Sorted(maps.Keys(r.of)) {
		r.leave(domain)
	}
	clear(r.copies)
}

func (t *town) reflect() {
	if t.upgraded() {
		t.submit(t.mirror())
	}
}

// mirror is one step in the life of anna's, mostly one that can come next.
func (t *town) mirror() proposal {
	const domain = "anna.example"
	all := t.model.mirrors
	one := all.of[domain]
	n := t.rng.IntN(20)
	if one == nil || n == 0 {
		c := catalog.Set{Login: "anna", Domain: domain, Keep: pick(t, 0, 72*time.Hour, 72*time.Hour), Destroy: t.rng.IntN(2) == 0, By: "op"}
		if c.Off = one != nil && t.rng.IntN(3) == 0; !c.Off && t.rng.IntN(6) > 0 {
			all.keys++
			c.Key = &catalog.Key{ID: all.keys, Public: "age1", Wrapped: []byte{1}}
		}
		return proposal{fields: c}
	}
	switch held := all.held(one.ref); {
	case n == 1:
		return proposal{fields: catalog.Try{Ref: one.ref, Domain: domain}}
	case n == 2:
		return proposal{fields: catalog.Confirm{Node: "n1", Keys: []catalog.Ref{{Login: "anna", Key: one.ref.Key - 1}}}}
	case n < 5:
		return proposal{fields: catalog.Expire{Doomed: []catalog.Ref{one.ref, {Login: "anna", Key: one.ref.Key - 1}}}}
	case n < 13 && len(held) > 0 && (one.job == 0 || n == 5):
		return proposal{fields: catalog.Report{Ref: one.ref, Domain: domain, Sending: catalog.Sending{Job: 1 + t.rng.Uint64N(2)}, By: pick(t, "op", "op", "")}}
	case n < 13 && len(held) > 0:
		id := pick(t, held...)
		a, body := t.forAnna()
		c := machine.Resend{Message: a, Of: catalog.Resent{Ref: one.ref, Domain: domain, Job: one.job, Copy: catalog.Place{At: all.copies[id].at, Body: id}, Sent: all.copies[id].sent}}
		return proposal{pick[any](t, c, machine.Screened[machine.Resend]{Command: c, Rules: t.screening()}), body}
	case len(t.model.staged) == 0 && n < 19:
		return proposal{spool.Stage{}, []byte("nobody can read this")}
	}
	made := catalog.Made{Ref: one.ref, Domain: domain, Keep: one.keep, Until: t.clock.Add(one.keep), Room: 1 << 20}
	if len(t.model.staged) > 0 {
		made.Body = pick(t, slices.Sorted(maps.Keys(t.model.staged))...)
	}
	if t.rng.IntN(4) == 0 {
		return proposal{fields: catalog.Keep{Of: 77, Copies: []catalog.Made{made}}}
	}
	a, body := t.forAnna()
	return proposal{machine.Mirrored{Carry: machine.Carry{Message: a}, Copies: []catalog.Made{made}}, body}
}

func (t *town) forAnna() (spool.Arrive, []byte) {
	t.number++
	body := []byte("for anna, who keeps copies")
	return spool.Arrive{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@world.example"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.AccountQueue("anna"), To: []mail.Recipient{{Address: "info@example.com"}}}}}}, body
}

func (m *model) mirrored(index uint64, p proposal, r machine.Reply) {
	switch c := p.fields.(type) {
	case catalog.Set:
		m.setMirror(c, r.Err)
	case machine.Mirrored:
		m.carry(index, c.Carry, p.beside, r)
		m.keepCopy(c.Copies[0], answer[spool.Enqueued](r).ID)
	case catalog.Keep:
		want(r.Err, false, 0)
		m.keepCopy(c.Copies[0], c.Of)
	case catalog.Try:
		if one := m.current(c.Ref, c.Domain, r.Err); one != nil {
			if one.tries == 0 || m.now.Sub(one.triesSince) >= catalog.TriesTime {
				one.tries, one.triesSince = 0, m.now
			}
			want(r.Err, one.tries == catalog.MaxTries, mail.Limit)
			one.tries = min(one.tries+1, catalog.MaxTries)
		}
	case catalog.Report:
		if one := m.current(c.Ref, c.Domain, r.Err); one != nil {
			if want(r.Err, c.By == "" && one.job != c.Sending.Job, mail.NotFound); r.Err == nil && one.job != c.Sending.Job {
				one.job, one.tries = c.Sending.Job, 0
			}
		}
	case machine.Resend:
		m.resend(index, c, p.beside, r)
	case catalog.Confirm:
		want(r.Err, false, 0)
	case catalog.Expire:
		want(r.Err, false, 0)
		maps.DeleteFunc(m.mirrors.copies, func(_ spool.BodyID, one *sealedCopy) bool {
			return one.until <= m.now || m.mirrors.doomed[one.ref] && slices.Contains(c.Doomed, one.ref)
		})
	}
}

// current is the mirror with a key; without one, a command must have been refused.
func (m *model) current(ref catalog.Ref, domain mail.Domain, err error) *reflection {
	if one := m.mirrors.of[domain]; one != nil && one.ref == ref {
		return one
	}
	want(err, true, mail.NotFound)
	return nil
}

// setMirror: no copies are destroyed unless that is meant.
func (m *model) setMirror(c catalog.Set, err error) {
	one := m.mirrors.of[c.Domain]
	switch {
	case m.domains[c.Domain] != c.Login, one == nil && c.Off:
		want(err, true, mail.NotFound)
	case one == nil && c.Key == nil:
		want(err, true, mail.Invalid)
	default:
		want(err, one != nil && (c.Off || c.Key != nil) && !c.Destroy && len(m.mirrors.held(one.ref)) > 0, mail.Conflict)
	}
	if err != nil {
		return
	}
	keep := catalog.Free
	if one != nil {
		keep = one.keep
	}
	if c.Keep != 0 {
		keep = c.Keep
	}
	switch {
	case c.Off:
		m.mirrors.leave(c.Domain)
	case c.Key != nil && (one == nil || one.ref.Key != c.Key.ID):
		m.mirrors.leave(c.Domain)
		m.mirrors.of[c.Domain] = &reflection{ref: catalog.Ref{Login: c.Login, Key: c.Key.ID}, keep: keep}
	default:
		one.keep = keep
	}
}

// keepCopy: a message that was taken has its copy, or is counted.
func (m *model) keepCopy(c catalog.Made, of mail.ID) {
	staged, one := m.staged[c.Body] != nil, m.mirrors.of[c.Domain]
	delete(m.staged, c.Body)
	switch {
	case one == nil || of == 0:
	case !staged || one.ref != c.Ref:
		one.missed++
	default:
		m.mirrors.copies[c.Body] = &sealedCopy{ref: c.Ref, of: of, at: m.now, until: min(c.Until, m.now.Add(c.Keep))}
	}
}

// resend: a copy is queued once for each time that it was read, and never after its time.
func (m *model) resend(index uint64, c machine.Resend, body []byte, r machine.Reply) {
	one, kept := m.current(c.Of.Ref, c.Of.Domain, r.Err), m.mirrors.copies[c.Of.Copy.Body]
	switch {
	case one == nil:
	case one.job != c.Of.Job:
		want(r.Err, true, mail.NotFound)
	case kept == nil || kept.until <= m.now:
		want(r.Err, true, mail.Conflict)
	case kept.sent != c.Of.Sent:
		want(r.Err, true, mail.Exists)
	case m.refusals(c.Message)[0] != spool.Accepted:
		want(r.Err, true, mail.OverQuota)
	default:
		m.arrive(index, c.Message, body, r)
		m.arrived(c.Message, r)
		kept.sent++
	}
}

// checkMirrors: the rows have these mirrors and copies, and no others.
func (t *town) checkMirrors() {
	rows, all, n := catalog.Reader{R: t.node.store}, t.model.mirrors, 0
	var err error
	for m := range rows.Mirrors("", nil, &err) {
		s, err := rows.State(m.Ref())
		must(err)
		if one := all.of[m.Domain]; one == nil || one.ref != m.Ref() || one.keep != m.Keep || one.missed != s.Missed || int64(len(all.held(one.ref))) != s.Copies {
			fail(0, "the mirror of %s is %+v, %+v; it must be %+v", m.Domain, m, s, one)
		}
		n++
	}
	must(err)
	var ids []spool.BodyID
	must(rows.Needs(func(id spool.BodyID, _ int64, _ string) { ids = append(ids, id) }))
	slices.Sort(ids)
	if want := slices.Sorted(maps.Keys(all.copies)); n != len(all.of) || !slices.Equal(ids, want) {
		fail(11, "%d mirrors have the copies %v; %d must have %v", n, ids, len(all.of), want)
	}
}
