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
type copyState string

const (
	stateQueued       copyState = "queued"
	stateRemoved      copyState = "removed" // by an operator, and can be brought back
	stateDSNPending   copyState = "owed"    // its sender is to be told
	stateDSNSent      copyState = "told"    // and was
	stateDSNDiscarded copyState = "waived"  // nobody could be told
	stateFailedNoDSN  copyState = "nobody"  // failed, and nobody wants to know
	statePurged       copyState = "gone"    // removed for good
	stateDelivered    copyState = "done"    // delivered
	stateMoved        copyState = "renamed" // in another queue, or by another ID

	stateFetched copyState = "collected" // by its customer
	stateDeleted copyState = "deleted"   // by him
)

// copyStatus is what became of a copy.
type copyStatus struct {
	state        copyState
	sent         bool
	notInHistory bool // the history has it where it was before

	fetchedDuringPush bool // it was collected while a push was at work: its server may get it, too
}

// message is one in a queue, or one that was removed from it.
type message struct {
	headers         string // that stand before the body
	skipBytes       int64  // bytes of the body's beginning that are left out
	body            string
	bodyID          mail.ID // with which the body was stored: one that is sent again is stored again
	nullSender      bool
	to              []mail.Recipient // that are left
	arrivedAt       mail.Time
	expires         mail.Time
	operatorChanged bool      // an operator did something to it
	held            bool      // and that is, it is held
	delayWarned     bool      // its sender was told so
	forwarded       bool      // it came to a customer's address, and goes on to another
	remainingTTL    mail.Time // of its life in quarantine, when it was removed

	rule      rulebook.ID // whose hold it is; 0: none's
	suspended bool        // and that ends with the rule
}

func (m *message) data() string { return m.headers + m.body[m.skipBytes:] }
func (m *message) size() int64  { return int64(len(m.data())) }

type stagedBody struct {
	content string
	chunks  int
	until   mail.Time
}

// pendingDSN is an owed bounce.
type pendingDSN struct {
	to      []mail.Address
	settled bool
}

// spoolModel predicts the queues, the trash, the pending DSNs and the delivery claims.
type spoolModel struct {
	*baseModel
	rules   *ruleModel
	folders *folderModel

	ignoreQuota   bool            // a letter is queued whatever the quota
	lifetimes     spool.Lifetimes // of recipientDomain
	copies        map[copyKey]copyStatus
	queues        map[spool.Item]*message
	trash         map[spool.Item]*message
	trashExpiry   map[spool.Item]mail.Time
	bounced       map[copyKey]bool // what is in the trash because it failed
	claims        map[spool.QueueName]spool.ActiveClaim
	holds         map[spool.QueueName]mail.Time // 0: for ever
	suspensions   map[spool.Scope]mail.Time
	staged        map[spool.BodyID]*stagedBody
	pendingDSNs   map[spool.DSNKey]pendingDSN // those that were read for a Settles or Waive
	debounceStart map[mail.Login]mail.Time    // when a login last found mail
	loginTriggers map[mail.Login]int          // such logins
	loginClaims   map[mail.Login]int          // claims that were granted for a login
	nasSessions   map[string]bool             // of access servers, heard of
	sessionIDs    map[uint64]bool             // of push sessions
	maxRetry      int64                       // the longest Retry so far, µs
	grace         graceModel
}

func newSpoolModel(base *baseModel, rules *ruleModel, folderState *folderModel) *spoolModel {
	return &spoolModel{
		baseModel:     base,
		rules:         rules,
		folders:       folderState,
		copies:        map[copyKey]copyStatus{},
		queues:        map[spool.Item]*message{},
		trash:         map[spool.Item]*message{},
		trashExpiry:   map[spool.Item]mail.Time{},
		bounced:       map[copyKey]bool{},
		claims:        map[spool.QueueName]spool.ActiveClaim{},
		holds:         map[spool.QueueName]mail.Time{},
		suspensions:   map[spool.Scope]mail.Time{},
		staged:        map[spool.BodyID]*stagedBody{},
		pendingDSNs:   map[spool.DSNKey]pendingDSN{},
		debounceStart: map[mail.Login]mail.Time{},
		loginTriggers: map[mail.Login]int{},
		loginClaims:   map[mail.Login]int{},
		nasSessions:   map[string]bool{},
		sessionIDs:    map[uint64]bool{},
		grace:         newGraceModel(),
		maxRetry:      base.settings.Spool.Retry.Microseconds(),
	}
}

func (m *spoolModel) isClaimed(q spool.QueueName) bool { return m.claims[q].Until > m.now }

func (m *spoolModel) isHeld(q spool.QueueName) bool {
	until, ok := m.holds[q]
	return ok && (until == 0 || until > m.now)
}

func (m *spoolModel) isSuspended(q spool.QueueName) bool {
	for _, s := range []spool.Scope{spool.ScopeAll, spool.Scope(q)} {
		if until, ok := m.suspensions[s]; ok && (until == 0 || until > m.now) {
			return true
		}
	}
	return false
}

// totals is what an account's or a queue's messages are together.
func (m *spoolModel) totals(match func(spool.QueueName) bool) (bytes, messages int64) {
	for it, msg := range m.queues {
		if match(it.Queue) {
			bytes, messages = bytes+msg.size(), messages+1
		}
	}
	return bytes, messages
}

// usage is what counts for the quota: not what is in quarantine.
func (m *spoolModel) usage(login mail.Login) (bytes, messages int64) {
	return m.totals(func(q spool.QueueName) bool { return q.Login() == login && !q.IsQuarantine() })
}

func (m *spoolModel) queueLen(q spool.QueueName) int64 {
	_, n := m.totals(func(name spool.QueueName) bool { return name == q })
	return n
}

// checkQuota says whether an account has room.
func (m *spoolModel) checkQuota(q spool.QueueName, size int64) spool.Refusal {
	login := q.Login()
	if login == "" {
		return spool.Accepted
	}
	limit, ok := m.accounts[login]
	if !ok {
		return spool.NoAccount
	}
	if q.IsQuarantine() {
		return spool.Accepted
	}
	if used, _ := m.usage(login); !m.ignoreQuota && used+size > m.settings.Limits.QuotaOf(&directory.Account{Quota: limit}) {
		return spool.OverQuota
	}
	return spool.Accepted
}

// enqueue is a message that comes. copyOf gives what a target has for itself.
func (m *spoolModel) enqueue(index uint64, a spool.EnqueueFiltered, body []byte, r machine.Reply) {
	c := a.Enqueue
	content, invalid := string(body), int64(len(body)) != c.Size
	if c.Staged != 0 {
		s := m.staged[c.Staged]
		if invalid = s == nil || int64(len(s.content)) != c.Size; !invalid {
			content = s.content
		}
	}
	for i := range c.Targets {
		invalid = invalid || !isValidCopy(copyOf(a, i), c.Size)
	}
	if invalid {
		expectErr(r.Err, true, mail.Invalid)
		return
	}
	refusals := m.refusals(a)
	accepted := slices.Contains(refusals, spool.Accepted)
	if c.SettlesDSN != nil && accepted {
		if m.settleDSN(*c.SettlesDSN, stateDSNSent, r.Err); r.Err != nil {
			return
		}
	}
	out := mustResult[spool.EnqueueResult](r)
	for i, res := range out.Targets {
		if res.Refusal != refusals[i] {
			guarantee := 0
			if res.Refusal == spool.Accepted {
				guarantee = 3
			}
			fail(guarantee, "a message of %d bytes for %s was answered with refusal %d; expected %d", c.Size, c.Targets[i].Queue, res.Refusal, refusals[i])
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
		msg := &message{headers: copyOf(a, i).PrependHeaders, skipBytes: copyOf(a, i).SkipBytes, body: content, bodyID: out.ID, arrivedAt: m.now, nullSender: c.Envelope.From.IsNull(), to: slices.Clone(t.To)}
		if sender := copyOf(a, i).Sender; sender != nil {
			msg.forwarded = sender.Forwarded
		}
		m.setState(it, msg, stateQueued)
		switch {
		case refusals[i] != spool.Accepted && t.Queue.IsQuarantine():
			m.setState(it, msg, stateFailedNoDSN)
			continue
		case refusals[i] != spool.Accepted:
			m.bounce(it, msg)
			continue
		case t.Queue.IsOutbound():
			msg.expires = m.now.Add(m.settings.Spool.OutboundLifetime)
		case t.Queue.IsQuarantine():
			msg.expires = max(copyOf(a, i).Expires, m.now)
		}
		m.queues[it] = msg
	}
}

// refusals says which targets of a message have no room.
func (m *spoolModel) refusals(a spool.EnqueueFiltered) (out []spool.Refusal) {
	reserved := map[mail.Login]int64{} // what targets before took
	for i, t := range a.Enqueue.Targets {
		login, size := t.Queue.Login(), sizeOf(a, i)
		refusal := m.checkQuota(t.Queue, reserved[login]+size)
		if refusal == spool.Accepted && !t.Queue.IsQuarantine() {
			reserved[login] += size
		}
		out = append(out, refusal)
	}
	return m.applyQuarantineLimits(a, out)
}

// bounce: the recipients that are left have failed.
func (m *spoolModel) bounce(it spool.Item, msg *message) {
	for _, to := range msg.to {
		m.failRecipient(it, msg, to)
	}
	delete(m.queues, it)
}

func (m *spoolModel) failRecipient(it spool.Item, msg *message, to mail.Recipient) {
	k := copyKey{it.ID, it.Queue, to.Address}
	if to.Notify.OnFailure() && !msg.nullSender {
		m.copies[k] = copyStatus{state: stateDSNPending}
	} else {
		m.copies[k] = copyStatus{state: stateFailedNoDSN}
	}
}

// trackDSN notes an owed bounce that somebody has read.
func (m *spoolModel) trackDSN(dsn spool.PendingDSN) {
	if _, ok := m.pendingDSNs[dsn.Key]; ok {
		return
	}
	var d pendingDSN
	for _, to := range dsn.To {
		if to.Action != spool.NotifyDelayed { // that copy is in its queue
			d.to = append(d.to, to.Address)
		}
	}
	m.pendingDSNs[dsn.Key] = d
}

// pay: an owed bounce is queued, or dropped.
func (m *spoolModel) settleDSN(k spool.DSNKey, state copyState, err error) {
	d, known := m.pendingDSNs[k]
	expectErr(err, !known || d.settled, mail.NotFound)
	if err != nil {
		return
	}
	for _, a := range d.to {
		key := copyKey{k.ID, k.Queue, a}
		status := m.copies[key]
		status.state = state
		m.copies[key] = status
	}
	d.settled = true
	m.pendingDSNs[k] = d
}

func (m *spoolModel) stage(c spool.Stage, chunk []byte, r machine.Reply) {
	s := m.staged[c.Body]
	invalid := len(chunk) == 0 || c.Body == 0 && c.N != 0 || c.Body != 0 && (s == nil || c.N > s.chunks)
	expectErr(r.Err, invalid, mail.Invalid)
	if invalid {
		return
	}
	id := mustResult[spool.StageResult](r).Body
	switch {
	case c.Body == 0:
		m.staged[id] = &stagedBody{string(chunk), 1, m.now.Add(m.settings.Spool.StageTTL)}
	case c.N == s.chunks:
		s.content += string(chunk)
		s.chunks++
	}
}

// sortedItems gives the keys of a map in order.
func sortedItems[V any](in map[spool.Item]V) []spool.Item {
	return slices.SortedFunc(maps.Keys(in), func(a, b spool.Item) int {
		if a.ID != b.ID {
			return int(int64(a.ID) - int64(b.ID))
		}
		return slices.Compare([]byte(a.Queue), []byte(b.Queue))
	})
}
