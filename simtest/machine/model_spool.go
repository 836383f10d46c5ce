package machine

import (
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// copyKey is one recipient's copy of a message.
type copyKey struct {
	id    mail.ID
	queue spool.QueueName
	to    mail.Address
}

// where a copy is.
type place string

const (
	queued  place = "queued"
	removed place = "removed" // by an operator, and can be brought back
	owed    place = "owed"    // its sender is to be told
	told    place = "told"    // and was
	waived  place = "waived"  // nobody could be told
	nobody  place = "nobody"  // failed, and nobody wants to know
	gone    place = "gone"    // removed for good
	done    place = "done"    // delivered
	renamed place = "renamed" // in another queue, or by another ID

	collected place = "collected" // by its customer
	deleted   place = "deleted"   // by him
)

// fate is what became of a copy.
type fate struct {
	place  place
	sent   bool
	hushed bool // the history has it where it was before

	crossed bool // it was collected while a push was at work: its server may get it, too
}

// message is one in a queue, or one that was removed from it.
type message struct {
	fields  string // that stand before the body
	skip    int64  // bytes of the body's beginning that are left out
	body    string
	cameAs  mail.ID // with which the body was stored: one that is sent again is stored again
	null    bool
	to      []mail.Recipient // that are left
	arrived mail.Time
	expires mail.Time
	moved   bool      // an operator did something to it
	held    bool      // and that is, it is held
	late    bool      // its sender was told so
	passed  bool      // it came to a customer's address, and goes on to another
	rest    mail.Time // of its life in quarantine, when it was removed

	rule      rulebook.ID // whose hold it is; 0: none's
	suspended bool        // and that ends with the rule
}

func (m *message) text() string { return m.fields + m.body[m.skip:] }
func (m *message) size() int64  { return int64(len(m.text())) }

type stagedBody struct {
	content string
	chunks  int
	until   mail.Time
}

// debt is an owed bounce.
type debt struct {
	to   []mail.Address
	paid bool
}

// spoolModel predicts the queues, the trash, the pending DSNs and the delivery claims.
type spoolModel struct {
	*baseModel
	book    *book
	folders *folderModel

	anyway   bool            // a letter is queued whatever the quota
	ages     spool.Lifetimes // of agedDomain
	copies   map[copyKey]fate
	queues   map[spool.Item]*message
	trash    map[spool.Item]*message
	trashEnd map[spool.Item]mail.Time
	returned map[copyKey]bool // what is in the trash because it failed
	claims   map[spool.QueueName]spool.ActiveClaim
	holds    map[spool.QueueName]mail.Time // 0: for ever
	rules    map[spool.Scope]mail.Time
	staged   map[spool.BodyID]*stagedBody
	debts    map[spool.DSNKey]debt    // those that were read for a Settles or Waive
	windows  map[mail.Login]mail.Time // when a login last found mail
	triggers map[mail.Login]int       // such logins
	tries    map[mail.Login]int       // claims that were granted for a login
	sessions map[string]bool          // of access servers, heard of
	numbers  map[uint64]bool          // of push sessions
	retry    int64                    // the longest Retry so far, µs
	stops    stops
}

func newSpoolModel(base *baseModel, book *book, folderState *folderModel) *spoolModel {
	return &spoolModel{
		baseModel: base,
		book:      book,
		folders:   folderState,
		copies:    map[copyKey]fate{},
		queues:    map[spool.Item]*message{},
		trash:     map[spool.Item]*message{},
		trashEnd:  map[spool.Item]mail.Time{},
		returned:  map[copyKey]bool{},
		claims:    map[spool.QueueName]spool.ActiveClaim{},
		holds:     map[spool.QueueName]mail.Time{},
		rules:     map[spool.Scope]mail.Time{},
		staged:    map[spool.BodyID]*stagedBody{},
		debts:     map[spool.DSNKey]debt{},
		windows:   map[mail.Login]mail.Time{},
		triggers:  map[mail.Login]int{},
		tries:     map[mail.Login]int{},
		sessions:  map[string]bool{},
		numbers:   map[uint64]bool{},
		stops:     newStops(),
		retry:     base.set.Spool.Retry.Microseconds(),
	}
}

func (m *spoolModel) live(q spool.QueueName) bool { return m.claims[q].Until > m.now }

func (m *spoolModel) held(q spool.QueueName) bool {
	until, ok := m.holds[q]
	return ok && (until == 0 || until > m.now)
}

func (m *spoolModel) suspended(q spool.QueueName) bool {
	for _, s := range []spool.Scope{spool.ScopeAll, spool.Scope(q)} {
		if until, ok := m.rules[s]; ok && (until == 0 || until > m.now) {
			return true
		}
	}
	return false
}

// holding is what an account's or a queue's messages are together.
func (m *spoolModel) holding(in func(spool.QueueName) bool) (bytes, messages int64) {
	for it, msg := range m.queues {
		if in(it.Queue) {
			bytes, messages = bytes+msg.size(), messages+1
		}
	}
	return bytes, messages
}

// usage is what counts for the quota: not what is in quarantine.
func (m *spoolModel) usage(login mail.Login) (bytes, messages int64) {
	return m.holding(func(q spool.QueueName) bool { return q.Login() == login && !q.IsQuarantine() })
}

func (m *spoolModel) waiting(q spool.QueueName) int64 {
	_, n := m.holding(func(name spool.QueueName) bool { return name == q })
	return n
}

// charge says whether an account has room.
func (m *spoolModel) charge(q spool.QueueName, size int64) spool.Refusal {
	login := q.Login()
	if login == "" {
		return spool.Accepted
	}
	set, ok := m.accounts[login]
	if !ok {
		return spool.NoAccount
	}
	if q.IsQuarantine() {
		return spool.Accepted
	}
	if used, _ := m.usage(login); !m.anyway && used+size > m.set.Limits.QuotaOf(&directory.Account{Quota: set}) {
		return spool.OverQuota
	}
	return spool.Accepted
}

// arrive is a message that comes. copyOf gives what a target has for itself.
func (m *spoolModel) arrive(index uint64, a spool.EnqueueFiltered, body []byte, r machine.Reply) {
	c := a.Enqueue
	content, bad := string(body), int64(len(body)) != c.Size
	if c.Staged != 0 {
		s := m.staged[c.Staged]
		if bad = s == nil || int64(len(s.content)) != c.Size; !bad {
			content = s.content
		}
	}
	for i := range c.Targets {
		bad = bad || !wellFormed(copyOf(a, i), c.Size)
	}
	if bad {
		want(r.Err, true, mail.Invalid)
		return
	}
	refusals := m.refusals(a)
	accepted := slices.Contains(refusals, spool.Accepted)
	if c.SettlesDSN != nil && accepted {
		if m.pay(*c.SettlesDSN, told, r.Err); r.Err != nil {
			return
		}
	}
	out := answer[spool.EnqueueResult](r)
	for i, res := range out.Targets {
		if res.Refusal != refusals[i] {
			promise := 0
			if res.Refusal == spool.Accepted {
				promise = 3
			}
			fail(promise, "a message of %d bytes for %s was answered with refusal %d; expected %d", c.Size, c.Targets[i].Queue, res.Refusal, refusals[i])
		}
	}
	if c.Staged != 0 {
		delete(m.staged, c.Staged)
	}
	if (out.ID != 0) != accepted || out.ID != 0 && uint64(out.ID)>>16 != index {
		fail(0, "a message in entry %d got the ID %s; its queues say %v", index, out.ID, refusals)
	}
	for i, t := range c.Targets {
		if out.ID == 0 {
			break
		}
		it := spool.Item{Queue: t.Queue, ID: out.ID}
		if m.queues[it] != nil {
			fail(0, "the ID %s was given twice", out.ID)
		}
		msg := &message{fields: copyOf(a, i).PrependHeaders, skip: copyOf(a, i).SkipBytes, body: content, cameAs: out.ID, arrived: m.now, null: c.Envelope.From.IsNull(), to: slices.Clone(t.To)}
		if by := copyOf(a, i).Sender; by != nil {
			msg.passed = by.Forwarded
		}
		m.put(it, msg, queued)
		switch {
		case refusals[i] != spool.Accepted && t.Queue.IsQuarantine():
			m.put(it, msg, nobody)
			continue
		case refusals[i] != spool.Accepted:
			m.giveUp(it, msg)
			continue
		case t.Queue.IsOutbound():
			msg.expires = m.now.Add(m.set.Spool.OutboundLifetime)
		case t.Queue.IsQuarantine():
			msg.expires = max(copyOf(a, i).Expires, m.now)
		}
		m.queues[it] = msg
	}
}

// refusals says which targets of a message have no room.
func (m *spoolModel) refusals(a spool.EnqueueFiltered) (out []spool.Refusal) {
	room := map[mail.Login]int64{} // what targets before took
	for i, t := range a.Enqueue.Targets {
		login, size := t.Queue.Login(), sizeOf(a, i)
		no := m.charge(t.Queue, room[login]+size)
		if no == spool.Accepted && !t.Queue.IsQuarantine() {
			room[login] += size
		}
		out = append(out, no)
	}
	return m.withQuarantines(a, out)
}

// giveUp: the recipients that are left have failed.
func (m *spoolModel) giveUp(it spool.Item, msg *message) {
	for _, to := range msg.to {
		m.failed(it, msg, to)
	}
	delete(m.queues, it)
}

func (m *spoolModel) failed(it spool.Item, msg *message, to mail.Recipient) {
	k := copyKey{it.ID, it.Queue, to.Address}
	if to.Notify.OnFailure() && !msg.null {
		m.copies[k] = fate{place: owed}
	} else {
		m.copies[k] = fate{place: nobody}
	}
}

// knows notes an owed bounce that somebody has read.
func (m *spoolModel) knows(o spool.PendingDSN) {
	if _, ok := m.debts[o.Key]; ok {
		return
	}
	var d debt
	for _, to := range o.To {
		if to.Action != spool.NotifyDelayed { // that copy is in its queue
			d.to = append(d.to, to.Address)
		}
	}
	m.debts[o.Key] = d
}

// pay: an owed bounce is queued, or dropped.
func (m *spoolModel) pay(k spool.DSNKey, to place, err error) {
	d, known := m.debts[k]
	want(err, !known || d.paid, mail.NotFound)
	if err != nil {
		return
	}
	for _, a := range d.to {
		key := copyKey{k.ID, k.Queue, a}
		f := m.copies[key]
		f.place = to
		m.copies[key] = f
	}
	d.paid = true
	m.debts[k] = d
}

func (m *spoolModel) stage(c spool.Stage, chunk []byte, r machine.Reply) {
	s := m.staged[c.Body]
	bad := len(chunk) == 0 || c.Body == 0 && c.N != 0 || c.Body != 0 && (s == nil || c.N > s.chunks)
	want(r.Err, bad, mail.Invalid)
	if bad {
		return
	}
	id := answer[spool.StageResult](r).Body
	switch {
	case c.Body == 0:
		m.staged[id] = &stagedBody{string(chunk), 1, m.now.Add(m.set.Spool.StageTTL)}
	case c.N == s.chunks:
		s.content += string(chunk)
		s.chunks++
	}
}

// items gives the keys of a map in order.
func items[V any](in map[spool.Item]V) []spool.Item {
	return slices.SortedFunc(maps.Keys(in), func(a, b spool.Item) int {
		if a.ID != b.ID {
			return int(int64(a.ID) - int64(b.ID))
		}
		return slices.Compare([]byte(a.Queue), []byte(b.Queue))
	})
}
