package spool

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/mail"

	"pgregory.net/rapid"
)

var nodes = []string{"n1", "n2"}

func (m *model) claim(t *rapid.T) {
	c := Claim{Queue: draw(t, "queue", queueNames...), Node: draw(t, "node", nodes...), Session: draw[uint64](t, "session", 1, 2),
		Until: m.now.Add(draw(t, "for", time.Second, 2*time.Minute, time.Hour)), Cause: draw(t, "cause", CauseLogin, CauseNew, CauseTimer)}
	if len(c.Node) > 0 { // session IDs must differ between nodes, because Finish has no node field
		c.Session += 10 * uint64(c.Node[1])
	}
	before := m.queue(c.Queue)
	got := mustResult(m.fixture, func(txn *Txn) (ClaimResult, error) { return c.Apply(txn) })
	prev := m.claims[c.Queue]
	renewal := prev.Session == c.Session && prev.Node == c.Node
	want := Granted
	switch {
	case !c.Queue.IsPushed():
		want = NotPushed
	case before.Messages == 0:
		want = Empty
	case renewal && m.isClaimed(c.Queue): // granted even if the session was asked to stop
	case m.isHeld(c.Queue):
		want = Held
	case m.isClaimed(c.Queue):
		want = AlreadyClaimed
	case before.ReservedUntil > m.now || m.isSuspended(c.Queue):
		want = Held
	}
	if got.Denial != want {
		t.Fatalf("claim of %s: denial %d, want %d", c.Queue, got.Denial, want)
	}
	if got.Denial == Granted {
		m.claims[c.Queue] = ActiveClaim{Node: c.Node, Session: c.Session, Until: c.Until}
		if !m.isHeld(c.Queue) {
			delete(m.holds, c.Queue)
		}
	}
}

func (m *model) isSuspended(q QueueName) bool {
	for _, s := range []SuspensionScope{ScopeAll, SuspensionScope(q)} {
		if h, ok := m.suspensions[s]; ok && (h.Until == 0 || h.Until > m.now) {
			return true
		}
	}
	return false
}

// drawSession draws either the session that has claimed q or an unrelated one.
func (m *model) drawSession(t *rapid.T, q QueueName) uint64 {
	if c, ok := m.claims[q]; ok && draw(t, "whose", 0, 0, 0, 1) == 0 {
		return c.Session
	}
	return 99
}

// wantStale checks the Stale flag returned to a session. Either value is allowed if its claim has expired and no
// other session has claimed the queue.
func (m *model) wantStale(t *rapid.T, q QueueName, session uint64, stale bool) {
	c := m.claims[q]
	if (c.Session != session) && !stale || c.Session == session && m.isClaimed(q) && stale {
		t.Fatalf("session %d of %s got stale=%v; the claim is %+v", session, q, stale, c)
	}
}

func (m *model) settle(t *rapid.T) {
	name := draw(t, "queue", queueNames...)
	c := Settle{Queue: name, Session: m.drawSession(t, name), Results: m.drawResults(t, name)}
	out := mustResult(m.fixture, func(txn *Txn) (SettleResult, error) { return c.Apply(txn) })
	m.wantStale(t, name, c.Session, out.Stale)
	m.recordResults(t, name, c.Results, out)
}

// drawResults draws delivery results for a queue. The last one is for a nonexistent message.
func (m *model) drawResults(t *rapid.T, name QueueName) (out []Result) {
	m.held = map[Item]bool{}
	for _, it := range m.items("queue", name) {
		msg, _, _ := m.reader().Message(it.Queue, it.ID)
		m.held[it] = msg.Hold != nil
		if draw(t, "has a result", 1, 1, 0) == 0 {
			continue
		}
		res := Result{ID: it.ID, RetryAt: m.now.Add(draw(t, "retry in", 0, time.Minute, time.Hour))}
		for _, a := range m.recipientsAt(location{"queue", it}) {
			if status := draw[DeliveryStatus](t, "fate", 0, Sent, Sent, Deferred, Failed); status != 0 {
				res.To = append(res.To, RecipientResult{Address: a, Status: status, Relayed: rapid.Bool().Draw(t, "relayed")})
			}
		}
		if rapid.Bool().Draw(t, "with a stranger") {
			res.To = append(res.To, RecipientResult{Address: "nobody@example.com", Status: Sent})
		}
		out = append(out, res)
	}
	return append(out, Result{ID: 77, To: []RecipientResult{{Address: "r1@example.com", Status: Failed}}})
}

// recordResults applies results to the model and checks the counts in out.
func (m *model) recordResults(t *rapid.T, name QueueName, results []Result, out SettleResult) {
	removed, dsns := 0, 0
	for _, res := range results[:len(results)-1] {
		it := Item{name, res.ID}
		for _, to := range res.To {
			if m.recordResult(it, to, out.Stale || m.held[it] && name.IsAccount()) {
				dsns++
			}
		}
		if len(res.To) > 0 && len(m.recipientsAt(location{"queue", it})) == 0 {
			removed++
		}
		m.pruneExpiry(it)
	}
	if out.Removed != removed || out.PendingDSNs != dsns {
		t.Fatalf("settled %+v, want %d removed, %d pending DSNs", out, removed, dsns)
	}
}

// recordResult applies one result to the model, and reports whether the recipient now has a pending DSN.
func (m *model) recordResult(it Item, to RecipientResult, stale bool) bool {
	if m.locations[to.Address] != (location{"queue", it}) || stale && to.Status != Sent {
		return false
	}
	switch to.Status {
	case Failed:
		m.failRecipient(to.Address, it)
	case Sent:
		delete(m.locations, to.Address)
		if to.Relayed && m.rcpts[to.Address].Notify.OnSuccess() && !m.nullSender[it.ID] {
			m.locations[to.Address] = location{"dsn", it}
		}
	}
	return m.locations[to.Address].kind == "dsn"
}

func (m *model) finish(t *rapid.T) {
	name := draw(t, "queue", queueNames...)
	c := Finish{Queue: name, Session: m.drawSession(t, name), Outcome: draw(t, "outcome", OutcomeDone, OutcomeFailed, OutcomeLost, OutcomeNothingSent),
		Began: m.now.Add(-draw(t, "began before", 0, time.Second, time.Hour)), Sent: draw(t, "sent", 0, 1), Cause: CauseNew}
	if items := m.items("queue", name); len(items) > 0 {
		c.LastSeenID = draw(t, "seen to", items...).ID
	}
	if rapid.Bool().Draw(t, "left some") {
		c.EarliestRetry = m.now.Add(draw(t, "retry in", 0, time.Minute, 3*time.Hour))
	}
	if rapid.Bool().Draw(t, "with its last results") {
		c.Results = m.drawResults(t, name)
	}
	pendingCause := m.queue(name).PendingCause
	out := mustResult(m.fixture, func(txn *Txn) (FinishResult, error) { return c.Apply(txn) })
	m.wantStale(t, name, c.Session, out.Stale)
	if len(c.Results) > 0 {
		if out.Settled.Stale != out.Stale {
			t.Fatalf("finished %+v", out)
		}
		m.recordResults(t, name, c.Results, out.Settled)
	}
	if out.Stale {
		return
	}
	delete(m.claims, name)
	q := m.queue(name)
	if out.Next != q.Next || out.Remaining != q.Messages || q.isClaimed(m.now) {
		t.Fatalf("finished %+v; the queue is %+v", out, q)
	}
	failed := c.Outcome == OutcomeFailed || c.Outcome == OutcomeLost
	if q.Messages == 0 || m.isHeld(name) || q.ReservedUntil > m.now {
		return
	}
	if failed && pendingCause != CauseNone && pendingCause != CauseBackoff && q.Next != m.now {
		t.Fatalf("a session of %s failed after a trigger, which now waits until %d", name, q.Next)
	}
	last := slices.MaxFunc(m.items("queue", name), func(a, b Item) int { return int(a.ID>>16) - int(b.ID>>16) })
	if !failed && c.LastSeenID != 0 && last.ID > c.LastSeenID && q.Next != m.now {
		t.Fatalf("mail came to %s after what the session saw, and waits until %d", name, q.Next)
	}
}

func (m *model) triggerQueue(t *rapid.T) {
	name := draw(t, "queue", append(slices.Clone(queueNames), "account/gone")...)
	c := Trigger{Queue: name, Cause: draw(t, "cause", CauseOperator, CauseETRN)}
	out := mustResult(m.fixture, func(txn *Txn) (TriggerResult, error) { return c.Apply(txn) })
	q := m.queue(name)
	if out.Denial == Granted && q.Next > max(m.now, q.ReservedUntil) || out.Denial == Granted && !m.hasDueEffect(name) {
		t.Fatalf("triggered %s: it waits until %d", name, q.Next)
	}
}

func (m *model) login(t *rapid.T) {
	name := draw[QueueName](t, "queue", "account/a", "account/b")
	before := m.queue(name)
	var debounced bool
	var messages int64
	m.mustApply(func(txn *Txn) (err error) { debounced, messages, err = txn.LoginTrigger(name); return err })
	last, ok := m.lastTrigger[name]
	inWindow := ok && m.now < last.Add(m.settings.LoginWindow)
	if debounced != inWindow {
		t.Fatalf("a login of %s: debounced %v; the last one that found mail was %v ago", name, debounced, m.now.Sub(last))
	}
	if messages != before.Messages {
		t.Fatalf("a login of %s reports %d messages, want %d", name, messages, before.Messages)
	}
	if !debounced && messages > before.Held && (m.isClaimed(name) || !m.isHeld(name)) {
		m.lastTrigger[name] = m.now
		if q := m.queue(name); !m.isClaimed(name) && (q.Next > max(m.now, q.ReservedUntil) || !m.hasDueEffect(name)) {
			t.Fatalf("a login found mail in %s that is not held, which waits until %d", name, q.Next)
		}
	}
}

func (m *model) sweep(t *rapid.T) {
	c := Sweep{Limit: draw(t, "limit", 1, 2, 100), RepairOnly: rapid.Bool().Draw(t, "repair only")}
	for range 100 {
		out := mustResult(m.fixture, func(txn *Txn) (SweepResult, error) { return c.Apply(txn) })
		if out.Repaired != 0 {
			t.Fatalf("a sweep had to repair %d queues", out.Repaired)
		}
		if c.RepairOnly && out.Due != 0 {
			t.Fatalf("a watchdog's round made %d queues due", out.Due)
		}
		if c.After = out.Last; out.Last == "" {
			break
		}
	}
	if c.After != "" {
		t.Fatalf("the sweep does not end")
	}
	for name, q := range m.readState().queues {
		if !c.RepairOnly && name.IsAccount() && q.Messages > 0 && !q.isClaimed(m.now) && !m.isHeld(name) && q.Next > max(m.now, q.ReservedUntil) {
			t.Fatalf("the sweep passed over %s: due only at %d", name, q.Next)
		}
	}
}

func (m *model) expire(t *rapid.T) {
	c := Expire{Limit: draw(t, "limit", 1, 3, 500)}
	more := true
	for n := 0; more; n++ {
		if n > 1000 {
			t.Fatalf("expiry does not end")
		}
		due, err := m.reader().HasExpired(m.now)
		if err != nil {
			t.Fatal(err)
		}
		res := mustResult(m.fixture, func(txn *Txn) (ExpireResult, error) { return c.Apply(txn) })
		if more = res.More; !due && res != (ExpireResult{}) {
			t.Fatalf("there was nothing to expire, and yet: %+v", res)
		}
	}
	if due, err := m.reader().HasExpired(m.now); due || err != nil {
		t.Fatalf("everything has expired, and yet there is something, %v", err)
	}
	for it, at := range maps.Clone(m.expires) {
		switch {
		case at > m.now:
		case m.isClaimed(it.Queue): // the message may be in transit
			m.expires[it] = m.claims[it.Queue].Until
		default:
			for _, a := range m.recipientsAt(location{"queue", it}) {
				m.failRecipient(a, it)
				m.trashBounced(a, it)
			}
			delete(m.expires, it)
		}
	}
	for id, at := range maps.Clone(m.stageExpiry) {
		if at <= m.now {
			delete(m.staged, id)
			delete(m.stageExpiry, id)
		}
	}
	for it, at := range maps.Clone(m.trashExpiry) {
		if at <= m.now {
			m.purge(it)
		}
	}
	for s, h := range maps.Clone(m.suspensions) {
		if h.Until != 0 && h.Until <= m.now {
			delete(m.suspensions, s)
		}
	}
}

func (m *model) purge(it Item) {
	for _, a := range m.recipientsAt(location{"trash", it}) {
		delete(m.locations, a)
	}
	maps.DeleteFunc(m.bounced, func(_ mail.Address, at Item) bool { return at == it })
	delete(m.trashExpiry, it)
}

func (m *model) act(t *rapid.T) {
	c := Act{Action: draw(t, "action", ActHold, ActRelease, ActRetry, ActBounce, ActRemove, ActRequeue, ActPurge), By: "op", Reason: "r"}
	from := "queue"
	if c.Action.AppliesToTrash() {
		from = "trash"
	}
	for _, it := range m.items(from, "") {
		if rapid.Bool().Draw(t, "this one") {
			c.Items = append(c.Items, it)
		}
	}
	missing := Item{draw(t, "queue", queueNames...), 77}
	c.Items = append(c.Items, missing)
	out := mustResult(m.fixture, func(txn *Txn) (ActResult, error) { return c.Apply(txn) })
	if out.Done+out.Missing+len(out.Refused)+len(out.Busy) != len(c.Items) || out.Missing != 1 {
		t.Fatalf("%d messages, answered with %+v", len(c.Items), out)
	}
	for _, it := range c.Items[:len(c.Items)-1] {
		needsIdle := c.Action == ActHold || c.Action == ActBounce || c.Action == ActRemove
		if busy := slices.Contains(out.Busy, it); busy != (needsIdle && m.isClaimed(it.Queue)) {
			t.Fatalf("%s of %v: busy %v, claimed %v", c.Action, it, busy, m.isClaimed(it.Queue))
		} else if busy {
			q := m.queue(it.Queue)
			isRecalled := slices.ContainsFunc(q.Claim.Recalls, func(r Recall) bool { return r.ID == it.ID && r.Until > m.now })
			if isRecalled != it.Queue.IsAccount() || !isRecalled && q.ReservedUntil <= m.now {
				t.Fatalf("%v is busy, but its queue is %+v with the claim %+v", it, q, q.Claim)
			}
			continue
		}
		m.recordAction(c.Action, it)
	}
}

func (m *model) recordAction(a Action, it Item) {
	switch a {
	case ActBounce:
		for _, to := range m.recipientsAt(location{"queue", it}) {
			m.failRecipient(to, it)
		}
	case ActRemove:
		for _, to := range m.recipientsAt(location{"queue", it}) {
			m.locations[to] = location{"trash", it}
		}
		m.trashExpiry[it] = m.now.Add(m.settings.TrashRetention)
	case ActPurge:
		m.purge(it)
	case ActRequeue:
		if _, ok, _ := m.reader().Message(it.Queue, it.ID); !ok {
			return // refused; verify checks that all recipients are still in the trash
		}
		for _, to := range m.recipientsAt(location{"trash", it}) {
			m.locations[to] = location{"queue", it}
		}
		m.requeueBounced(it)
		delete(m.trashExpiry, it)
		if it.Queue.IsOutbound() {
			m.expires[it] = m.now.Add(m.settings.OutboundLifetime)
		}
	}
	m.pruneExpiry(it)
}

func (m *model) holdQueue(t *rapid.T) {
	c := HoldQueue{Queue: draw(t, "queue", queueNames...), Release: rapid.Bool().Draw(t, "release"), By: "op"}
	if rapid.Bool().Draw(t, "for a time") {
		c.Until = m.now.Add(draw(t, "for", time.Minute, 2*time.Hour))
	}
	m.mustApply(func(txn *Txn) error { return c.Apply(txn) })
	if c.Release {
		delete(m.holds, c.Queue)
	} else {
		m.holds[c.Queue] = Hold{Until: c.Until}
	}
}

func (m *model) suspend(t *rapid.T) {
	scopes := []SuspensionScope{ScopeAll, "account/a", "out/x.example"}
	c := Suspend{Scope: draw(t, "scope", scopes...), Resume: rapid.Bool().Draw(t, "resume"), By: "op"}
	if rapid.Bool().Draw(t, "for a time") {
		c.Until = m.now.Add(time.Hour)
	}
	err := m.apply(func(txn *Txn) error { return c.Apply(txn) })
	_, exists := m.suspensions[c.Scope]
	switch {
	case c.Resume && !exists:
		if mail.KindOf(err) != mail.NotFound {
			t.Fatalf("resuming what was not suspended: %v", err)
		}
	case err != nil:
		t.Fatalf("suspend: %v", err)
	case c.Resume:
		delete(m.suspensions, c.Scope)
	default:
		m.suspensions[c.Scope] = Hold{Until: c.Until}
	}
}

func (m *model) discardDSN(t *rapid.T) {
	dsns := m.readState().dsns
	keys := slices.SortedFunc(maps.Keys(dsns), func(a, b DSNKey) int { return int(a.Seq) - int(b.Seq) })
	if len(keys) == 0 {
		err := m.apply(func(txn *Txn) error { return DiscardDSN{Key: DSNKey{ID: 1, Queue: "account/a", Seq: 1}}.Apply(txn) })
		if mail.KindOf(err) != mail.NotFound {
			t.Fatalf("discarding a nonexistent DSN: %v", err)
		}
		return
	}
	key := draw(t, "dsn", keys...)
	m.mustApply(func(txn *Txn) error { return DiscardDSN{Key: key, Reason: "r"}.Apply(txn) })
	for _, to := range dsns[key].To {
		delete(m.locations, to.Address)
	}
}
