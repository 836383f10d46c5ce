package spool

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"pgregory.net/rapid"
)

func TestMain(m *testing.M) {
	// The command line can override these defaults.
	flag.Set("rapid.steps", "60")
	flag.Set("rapid.nofailfile", "true")
	flag.Set("rapid.shrinktime", "10s")
	os.Exit(m.Run())
}

// location is where a recipient's copy is: in a queue, in a pending DSN, or in the trash.
type location struct {
	kind string
	item Item
}

// model is the expected state, kept independently of the records: the location of each accepted recipient, the
// claims and the holds.
type model struct {
	*fixture
	t *rapid.T

	rcpts       map[mail.Address]mail.Recipient
	nullSender  map[mail.ID]bool
	content     map[mail.ID]string
	size        map[mail.ID]int64
	locations   map[mail.Address]location // no entry once the recipient has left the spool
	bounced     map[mail.Address]Item     // the failed recipients that the trash keeps, apart from their DSNs
	expires     map[Item]mail.Time        // outbound mail only
	trashExpiry map[Item]mail.Time
	claims      map[QueueName]ActiveClaim
	holds       map[QueueName]Hold
	held        map[Item]bool // the individual holds before the current command
	suspensions map[SuspensionScope]Hold
	staged      map[BodyID]string
	stageExpiry map[BodyID]mail.Time
	lastTrigger map[QueueName]mail.Time // the last login that found mail and was not debounced

	serial int
}

var (
	queueNames = []QueueName{"account/a", "account/b", "mailbox/a", "out/x.example", "out/y.example"}
	notifies   = []mail.Notify{0, mail.NotifyNever, mail.NotifySuccess, mail.NotifyFailure,
		mail.NotifySuccess | mail.NotifyFailure | mail.NotifyDelay}
	steps = []time.Duration{0, time.Microsecond, time.Second, time.Minute, 19 * time.Minute, 20 * time.Minute, 2 * time.Hour, 30 * time.Hour}
)

func TestCommandsMatchModel(t *testing.T) {
	tier.NoRace(t)
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		defer m.close()
		m.limits["a"], m.limits["b"] = 120, 1<<20
		m.settings.OutboundLifetime, m.settings.TrashRetention = 29*time.Hour, 2*time.Hour // short enough to elapse within a run
		t.Repeat(map[string]func(*rapid.T){
			"":            m.verify,
			"advance":     m.advance,
			"enqueue":     m.enqueue,
			"enqueue2":    m.enqueue,
			"stage":       m.stage,
			"claim":       m.claim,
			"claim2":      m.claim,
			"settle":      m.settle,
			"settle2":     m.settle,
			"finish":      m.finish,
			"trigger":     m.triggerQueue,
			"login":       m.login,
			"sweep":       m.sweep,
			"expire":      m.expire,
			"act":         m.act,
			"act2":        m.act,
			"hold queue":  m.holdQueue,
			"suspend":     m.suspend,
			"waive":       m.discardDSN,
			"change room": m.changeQuota,
		})
	})
}

func newModel(t *rapid.T) *model {
	return &model{fixture: newFixture(t), t: t, rcpts: map[mail.Address]mail.Recipient{}, nullSender: map[mail.ID]bool{},
		content: map[mail.ID]string{}, size: map[mail.ID]int64{}, locations: map[mail.Address]location{}, expires: map[Item]mail.Time{},
		trashExpiry: map[Item]mail.Time{}, claims: map[QueueName]ActiveClaim{}, holds: map[QueueName]Hold{}, suspensions: map[SuspensionScope]Hold{},
		staged: map[BodyID]string{}, stageExpiry: map[BodyID]mail.Time{}, lastTrigger: map[QueueName]mail.Time{},
		bounced: map[mail.Address]Item{}}
}

func draw[V any](t *rapid.T, label string, from ...V) V {
	return rapid.SampledFrom(from).Draw(t, label)
}

// verify compares the records with the model. Each recipient must be in its expected location and nowhere else.
func (m *model) verify(t *rapid.T) {
	r := m.checkInvariants()
	got := map[mail.Address]location{}
	put := func(a mail.Address, p location) {
		if prev, dup := got[a]; dup {
			t.Errorf("%s is in %v and in %v", a, prev, p)
		}
		got[a] = p
	}
	for it, msg := range r.messages {
		for _, to := range msg.To {
			put(to.Address, location{"queue", it})
		}
		if b := m.readBody(msg.Body); b != m.content[it.ID] {
			t.Errorf("the body of %v has changed from %q to %q", it, m.content[it.ID], b)
		}
		if msg.Expires != m.expires[it] {
			t.Errorf("%v expires at %d, want %d", it, msg.Expires, m.expires[it])
		}
	}
	for k, dsn := range r.dsns {
		for _, to := range dsn.To {
			put(to.Address, location{"dsn", Item{k.Queue, k.ID}})
		}
		if b := m.readBody(dsn.Body); b != m.content[k.ID] {
			t.Errorf("the body of the bounce %v has changed", k)
		}
		if dsn.From.IsNull() {
			t.Errorf("a DSN is pending for the null sender: %v", k)
		}
	}
	bounced := map[mail.Address]Item{}
	for it, entry := range r.trash {
		for _, to := range entry.Message.To {
			if slices.Contains(entry.Bounced, to.Address) {
				bounced[to.Address] = it
			} else {
				put(to.Address, location{"trash", it})
			}
		}
	}
	if !maps.Equal(bounced, m.bounced) {
		t.Errorf("the trash has the bounced recipients %v, want %v", bounced, m.bounced)
	}
	for a, p := range m.locations {
		if got[a] != p {
			t.Errorf("%s is in %v, want %v", a, got[a], p)
		}
	}
	for a, p := range got {
		if m.locations[a] == (location{}) {
			t.Errorf("%s should be gone and is in %v", a, p)
		}
	}
	for id := range r.staged {
		if _, ok := m.staged[id]; !ok {
			t.Errorf("body %s should not be staged", id)
		}
	}
	if len(r.staged) != len(m.staged) {
		t.Errorf("%d bodies are staged, want %d", len(r.staged), len(m.staged))
	}
	if t.Failed() {
		t.FailNow()
	}
}

func (m *model) advance(t *rapid.T) { m.now = m.now.Add(draw(t, "for", steps...)) }

func (m *model) changeQuota(t *rapid.T) {
	m.limits["a"] = draw[int64](t, "limit", 0, 60, 120, 1000)
}

func (m *model) isClaimed(q QueueName) bool { return m.claims[q].Until > m.now }

func (m *model) isHeld(q QueueName) bool {
	h, ok := m.holds[q]
	return ok && (h.Until == 0 || h.Until > m.now)
}

// recipientsAt returns the recipients at a location, sorted.
func (m *model) recipientsAt(p location) (out []mail.Address) {
	for a, at := range m.locations {
		if at == p {
			out = append(out, a)
		}
	}
	slices.Sort(out)
	return out
}

// items returns the messages of q, or of all queues if q is empty, that are at a location of the given kind,
// sorted.
func (m *model) items(kind string, q QueueName) (out []Item) {
	all := slices.Collect(maps.Values(m.locations))
	for _, it := range m.bounced {
		all = append(all, location{"trash", it})
	}
	for _, p := range all {
		if p.kind == kind && (q == "" || p.item.Queue == q) && !slices.Contains(out, p.item) {
			out = append(out, p.item)
		}
	}
	slices.SortFunc(out, func(a, b Item) int {
		return strings.Compare(a.ID.String()+string(a.Queue), b.ID.String()+string(b.Queue))
	})
	return out
}

// failRecipient models a permanent failure. The recipient moves to a pending DSN if one is required, and otherwise
// leaves the spool.
func (m *model) failRecipient(a mail.Address, it Item) {
	if !m.nullSender[it.ID] && m.rcpts[a].Notify.OnFailure() {
		m.locations[a] = location{"dsn", it}
	} else {
		delete(m.locations, a)
	}
}

// trashBounced keeps a failed recipient in the trash, except for outbound mail from the null sender.
func (m *model) trashBounced(a mail.Address, it Item) {
	if m.nullSender[it.ID] && it.Queue.IsOutbound() {
		return
	}
	m.bounced[a] = it
	m.trashExpiry[it] = m.now.Add(m.settings.TrashRetention)
}

// requeueBounced returns the bounced recipients of a message to its queue. That cancels a pending DSN, and otherwise
// disables a second one.
func (m *model) requeueBounced(it Item) {
	for a, at := range m.bounced {
		if at != it {
			continue
		}
		if r := m.rcpts[a]; m.locations[a].kind != "dsn" {
			r.Notify = cmp.Or(r.Notify&mail.NotifySuccess, mail.NotifyNever)
			m.rcpts[a] = r
		}
		m.locations[a] = location{"queue", it}
		delete(m.bounced, a)
	}
}

// pruneExpiry deletes a message's expected expiry if it has left its queue.
func (m *model) pruneExpiry(it Item) {
	if len(m.recipientsAt(location{"queue", it})) == 0 {
		delete(m.expires, it)
	}
}

func (m *model) drawTargets(t *rapid.T) (out []Target) {
	names := append(slices.Clone(queueNames), "account/gone")
	for _, q := range rapid.SliceOfNDistinct(rapid.SampledFrom(names), 1, 3, rapid.ID).Draw(t, "queues") {
		target := Target{Queue: q}
		for range rapid.IntRange(1, 3).Draw(t, "recipients") {
			m.serial++
			r := mail.Recipient{Address: mail.Address(fmt.Sprintf("r%d@example.com", m.serial)), Notify: draw(t, "notify", notifies...)}
			m.rcpts[r.Address] = r
			target.To = append(target.To, r)
		}
		out = append(out, target)
	}
	return out
}

func (m *model) enqueue(t *rapid.T) {
	c := Enqueue{Targets: m.drawTargets(t)}
	if rapid.Bool().Draw(t, "with a sender") {
		c.Envelope.From = "sender@example.net"
	}
	m.serial++
	body := strings.Repeat(string(rune('a'+m.serial%26)), draw(t, "size", 0, 1, 30, 60))
	wrongSize := false
	if ids := slices.Sorted(maps.Keys(m.staged)); len(ids) > 0 && rapid.Bool().Draw(t, "staged") {
		c.Staged = draw(t, "body", ids...)
		body = m.staged[c.Staged]
	}
	c.Size = int64(len(body))
	if draw(t, "mistake", 0, 0, 0, 0, 1) == 1 {
		c.Size++
		wrongSize = true
	}
	var settles []mail.Address
	if dsns := slices.SortedFunc(maps.Keys(m.readState().dsns), func(a, b DSNKey) int { return int(a.Seq) - int(b.Seq) }); len(dsns) > 0 && rapid.Bool().Draw(t, "is a bounce") {
		key := draw(t, "dsn", dsns...)
		c.SettlesDSN, c.Envelope.From = &key, mail.Null
		for _, to := range m.readState().dsns[key].To {
			settles = append(settles, to.Address)
		}
	} else if draw(t, "paid before", 0, 0, 0, 0, 0, 1) == 1 {
		c.SettlesDSN = &DSNKey{ID: 1, Queue: "account/a", Seq: 1 << 40}
	}
	inline := []byte(body)
	if c.Staged != 0 {
		inline = nil
	}
	var out EnqueueResult
	err := m.apply(func(txn *Txn) (err error) { out, err = txn.Enqueue(c, inline); return err })
	unknownDSN := c.SettlesDSN != nil && settles == nil
	if err != nil {
		if !wrongSize && !(unknownDSN && mail.KindOf(err) == mail.NotFound) {
			t.Fatalf("enqueue: %v", err)
		}
		return
	}
	if wrongSize || unknownDSN && out.ID != 0 {
		t.Fatalf("enqueued %+v in spite of a mistake", c)
	}
	m.recordEnqueue(t, c, out, body, settles)
}

// recordEnqueue applies the result of an Enqueue to the model.
func (m *model) recordEnqueue(t *rapid.T, c Enqueue, out EnqueueResult, body string, settles []mail.Address) {
	if c.Staged != 0 {
		delete(m.staged, c.Staged)
		delete(m.stageExpiry, c.Staged)
	}
	if out.ID == 0 {
		for i, res := range out.Targets {
			if res.Refusal == Accepted {
				t.Fatalf("target %d was accepted without an ID", i)
			}
		}
		return
	}
	if _, dup := m.content[out.ID]; dup {
		t.Fatalf("ID %s was given twice", out.ID)
	}
	m.nullSender[out.ID], m.content[out.ID], m.size[out.ID] = c.Envelope.From.IsNull(), body, c.Size
	accepted := 0
	for i, target := range c.Targets {
		it := Item{target.Queue, out.ID}
		if target.Queue == "account/gone" && out.Targets[i].Refusal != NoAccount {
			t.Fatalf("mail for an account that is not there: %+v", out.Targets[i])
		}
		for _, to := range target.To {
			if out.Targets[i].Refusal == Accepted {
				m.locations[to.Address] = location{"queue", it}
			} else {
				m.failRecipient(to.Address, it)
			}
			if out.Targets[i].Refusal == OverQuota {
				m.trashBounced(to.Address, it)
			}
		}
		if out.Targets[i].Refusal == Accepted {
			accepted++
			if it.Queue.IsOutbound() {
				m.expires[it] = m.now.Add(m.settings.OutboundLifetime)
			}
			m.wantDueNow(t, it.Queue)
		}
	}
	if accepted == 0 {
		t.Fatalf("%s was stored without recipients", out.ID)
	}
	for _, a := range settles {
		delete(m.locations, a)
	}
}

// wantDueNow checks that a queue with new mail is due immediately, unless delivery is blocked or failing (guarantee
// B1).
func (m *model) wantDueNow(t *rapid.T, name QueueName) {
	q := m.queue(name)
	if !name.IsPushed() || m.isHeld(name) || m.isClaimed(name) || q.Failing || q.ReservedUntil > m.now {
		return
	}
	if q.Next > m.now || q.Next == 0 || !m.hasDueEffect(name) {
		t.Fatalf("new mail in %s is not tried at once: next %d, now %d", name, q.Next, m.now)
	}
}

func (m *model) stage(t *rapid.T) {
	chunk := strings.Repeat("s", rapid.IntRange(1, 40).Draw(t, "bytes"))
	c := Stage{}
	if ids := slices.Sorted(maps.Keys(m.staged)); len(ids) > 0 && rapid.Bool().Draw(t, "go on") {
		c.Body = draw(t, "body", ids...)
		c.N = m.readState().bodies[c.Body].Chunks + draw(t, "off by", 0, 0, 0, -1, 1)
	} else if draw(t, "unknown", 0, 0, 0, 1) == 1 {
		c.Body = 12345
	}
	var out StageResult
	err := m.apply(func(txn *Txn) (err error) { out, err = c.Apply(txn, []byte(chunk)); return err })
	chunks := m.readState().bodies[c.Body].Chunks
	switch {
	case err != nil:
		if _, known := m.staged[c.Body]; mail.KindOf(err) != mail.Invalid || c.Body == 0 || known && c.N <= chunks {
			t.Fatalf("stage %+v: %v", c, err)
		}
	case c.Body == 0:
		m.staged[out.Body] = chunk
		m.stageExpiry[out.Body] = m.now.Add(m.settings.StageTTL)
	case c.N == chunks-1 && len(m.stagedChunks(c.Body)) > len(m.staged[c.Body]):
		m.staged[c.Body] += chunk
	}
}

func (m *model) stagedChunks(id BodyID) string { return m.readBody(id) }
