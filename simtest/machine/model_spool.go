package machine

import (
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// copyKey identifies one recipient's copy of a message in one queue.
type copyKey struct {
	id    mail.ID
	queue spool.QueueName
	to    mail.Address
}

// copyState is the current location or final outcome of a copy.
type copyState string

const (
	stateQueued       copyState = "queued"
	stateRemoved      copyState = "removed" // moved to the trash by an operator
	stateDSNPending   copyState = "owed"    // its DSN is pending
	stateDSNSent      copyState = "told"    // its DSN was queued, or it was returned
	stateDSNDiscarded copyState = "waived"  // its DSN was discarded
	stateFailedNoDSN  copyState = "nobody"  // failed, and no DSN is required
	statePurged       copyState = "gone"    // deleted permanently
	stateDelivered    copyState = "done"
	stateMoved        copyState = "renamed" // continues in another queue or under another ID

	stateReturnPending copyState = "returning" // failed, and its return to the forwarder is pending
	stateNotKept       copyState = "omitted"   // its mailbox is full, and has forwarded the message

	stateFetched copyState = "collected" // fetched by the customer
	stateDeleted copyState = "deleted"   // deleted by the customer
)

// copyStatus is the model's record of what happened to a copy.
type copyStatus struct {
	state        copyState
	sent         bool
	notInHistory bool // the history still shows it as queued

	fetchedDuringPush bool // fetched while a push was running, so it may be delivered as well
	alsoForwarded     bool // forwarded just after a concurrent command took it out of the quarantine
}

// message is the model of a message in a queue or in the trash.
type message struct {
	headers         string // prepended to the body
	skipBytes       int64  // omitted from the start of the body
	body            string
	bodyID          mail.ID // identifies the stored body; a resent message gets a new one
	nullSender      bool
	to              []mail.Recipient // the remaining recipients
	arrivedAt       mail.Time
	expires         mail.Time
	operatorChanged bool      // an operator has acted on it
	held            bool      // it is on hold
	virus           bool      // that hold is for a virus
	delayWarned     bool      // its delay warning was issued or suppressed
	forwarded       bool      // it is forwarded from a customer's address
	authenticated   bool      // a customer has submitted it from their own address
	dsnWithheld     bool      // in the trash: its last failure had no DSN, because the sender is forged
	remainingTTL    mail.Time // quarantine lifetime that was left when it was removed

	rule      rulebook.ID // the rule that holds it; 0 if there is none
	suspended bool        // the hold ends with that rule, or else with its sender's status
}

func (m *message) data() string { return m.headers + m.body[m.skipBytes:] }
func (m *message) size() int64  { return int64(len(m.data())) }

// stagedBody is the model of a body that is waiting for its envelope.
type stagedBody struct {
	content string
	chunks  int
	until   mail.Time
}

// pendingDSN is the model of a spool.PendingDSN.
type pendingDSN struct {
	to      []mail.Address
	settled bool
	report  *spool.ForwardReport
	created mail.Time
}

func (d pendingDSN) isReturn() bool { return d.report != nil && d.report.Kind == spool.ReportReturned }

// spoolModel predicts the queues, the trash, the pending DSNs and the delivery claims.
type spoolModel struct {
	*baseModel
	rules   *ruleModel
	folders *folderModel

	protocol      int             // the version under which the current entry is applied
	ignoreQuota   bool            // set while enqueuing mail that is exempt from the quota, such as a notice
	lifetimes     spool.Lifetimes // the lifetimes of recipientDomain
	copies        map[copyKey]copyStatus
	queues        map[spool.Item]*message
	trash         map[spool.Item]*message
	trashExpiry   map[spool.Item]mail.Time
	bounced       map[copyKey]bool // copies that are in the trash because they bounced
	untracked     map[copyKey]bool // copies whose history ends with their removal to the legacy trash
	claims        map[spool.QueueName]spool.ActiveClaim
	recalls       map[spool.Item]spool.Recall
	holds         map[spool.QueueName]mail.Time // expiry of each queue hold; 0 means indefinite
	suspensions   map[spool.SuspensionScope]mail.Time
	staged        map[spool.BodyID]*stagedBody
	pendingDSNs   map[spool.DSNKey]pendingDSN // only DSNs that were read for Enqueue.SettlesDSN or DiscardDSN
	debounceStart map[mail.Login]mail.Time    // when a login last triggered delivery
	loginTriggers map[mail.Login]int          // number of logins that triggered delivery
	loginClaims   map[mail.Login]int          // number of claims granted with CauseLogin
	nasSessions   map[string]bool             // RADIUS sessions seen so far
	sessionIDs    map[uint64]bool             // delivery session IDs seen so far
	maxRetry      int64                       // the longest Settings.Retry so far, in microseconds
	grace         graceModel

	failed         map[copyKey]failedCopy
	overflows      map[mail.Login]quota.Overflow
	forwardNotices map[forwardNotice]bool

	isNotice     bool // the current command stores a DSN or a similar notice
	warnings     map[mail.Login]warningState
	beforeCharge map[mail.Login]quota.Level // the levels of the accounts that the current command charges; see finishCharges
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
		untracked:     map[copyKey]bool{},
		claims:        map[spool.QueueName]spool.ActiveClaim{},
		recalls:       map[spool.Item]spool.Recall{},
		holds:         map[spool.QueueName]mail.Time{},
		suspensions:   map[spool.SuspensionScope]mail.Time{},
		staged:        map[spool.BodyID]*stagedBody{},
		pendingDSNs:   map[spool.DSNKey]pendingDSN{},
		debounceStart: map[mail.Login]mail.Time{},
		loginTriggers: map[mail.Login]int{},
		loginClaims:   map[mail.Login]int{},
		nasSessions:   map[string]bool{},
		sessionIDs:    map[uint64]bool{},
		grace:         newGraceModel(),
		maxRetry:      base.settings.Spool.Retry.Microseconds(),

		failed:         map[copyKey]failedCopy{},
		overflows:      map[mail.Login]quota.Overflow{},
		forwardNotices: map[forwardNotice]bool{},

		warnings:     map[mail.Login]warningState{},
		beforeCharge: map[mail.Login]quota.Level{},
	}
}

func (m *spoolModel) isClaimed(q spool.QueueName) bool { return m.claims[q].Until > m.now }

func (m *spoolModel) isHeld(q spool.QueueName) bool {
	until, ok := m.holds[q]
	return ok && (until == 0 || until > m.now)
}

func (m *spoolModel) isSuspended(q spool.QueueName) bool {
	for _, s := range []spool.SuspensionScope{spool.ScopeAll, spool.SuspensionScope(q)} {
		if until, ok := m.suspensions[s]; ok && (until == 0 || until > m.now) {
			return true
		}
	}
	return false
}

// totals returns the total size and number of the messages in the matching queues.
func (m *spoolModel) totals(match func(spool.QueueName) bool) (bytes, messages int64) {
	for it, msg := range m.queues {
		if match(it.Queue) {
			bytes, messages = bytes+msg.size(), messages+1
		}
	}
	return bytes, messages
}

// usage returns what counts toward an account's quota, which excludes the quarantine.
func (m *spoolModel) usage(login mail.Login) (bytes, messages int64) {
	return m.totals(func(q spool.QueueName) bool { return q.Login() == login && !q.IsQuarantine() })
}

func (m *spoolModel) queueLen(q spool.QueueName) int64 {
	_, n := m.totals(func(name spool.QueueName) bool { return name == q })
	return n
}

func (m *spoolModel) quotaOf(login mail.Login) int64 {
	return m.settings.Limits.QuotaOf(&directory.Account{Quota: m.accounts[login]})
}

// enqueue checks the reply to an enqueue command, and adds the message to the model.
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
	refusals, defersAll := m.predictTargets(a)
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
		q := c.Targets[i].Queue
		if res.Refusal == spool.OverQuota && res.Defers != (defersAll || m.defersWhenFull(a, i)) {
			fail(0, "a message of %d bytes for the full queue %s was answered with %+v", sizeOf(a, i), q, res)
		}
	}
	if c.Staged != 0 {
		delete(m.staged, c.Staged)
	}
	if (out.ID != 0) != accepted || out.ID != 0 && uint64(out.ID)>>16 != index {
		fail(0, "a message in entry %d got the ID %s; its queues say %v", index, out.ID, refusals)
	}
	if out.ID != 0 {
		m.storeCopies(a, out.ID, content, refusals)
	}
}

// storeCopies queues or fails the copies of an accepted message.
func (m *spoolModel) storeCopies(a spool.EnqueueFiltered, id mail.ID, content string, refusals []spool.Refusal) {
	c := a.Enqueue
	hasForwarding := m.protocol >= spool.ForwardingVersion
	for i, t := range c.Targets {
		it := spool.Item{Queue: t.Queue, ID: id}
		if m.queues[it] != nil {
			fail(0, "the ID %s was given twice", id)
		}
		msg := &message{headers: copyOf(a, i).PrependHeaders, skipBytes: copyOf(a, i).SkipBytes, body: content, bodyID: id, arrivedAt: m.now, nullSender: c.Envelope.From.IsNull(), to: slices.Clone(t.To)}
		if sender := copyOf(a, i).Sender; sender != nil {
			msg.forwarded = sender.Forwarded
		}
		msg.authenticated = a.Authenticated && m.protocol >= spool.DSNPolicyVersion
		if !hasForwarding {
			msg.to = mail.WithoutForwarding(msg.to)
		}
		m.setState(it, msg, stateQueued)
		switch {
		case refusals[i] == spool.NotKept:
			m.setState(it, msg, stateNotKept)
			m.recordNotKept(t, spool.Item{Queue: c.Targets[slices.Index(refusals, spool.Accepted)].Queue, ID: id})
			continue
		case refusals[i] != spool.Accepted && t.Queue.IsQuarantine():
			m.setState(it, msg, stateFailedNoDSN)
			continue
		case refusals[i] != spool.Accepted:
			m.bounce(it, msg, failureMode{toTrash: hasForwarding && refusals[i] == spool.OverQuota, withheld: hasForwarding && msg.isForged()})
			continue
		case t.Queue.IsOutbound():
			msg.expires = m.now.Add(m.settings.Spool.OutboundLifetime)
		case t.Queue.IsQuarantine():
			msg.expires = max(copyOf(a, i).Expires, m.now)
		}
		m.queues[it] = msg
	}
}

// refusals predicts the Refusal for each target of a message.
func (m *spoolModel) refusals(a spool.EnqueueFiltered) []spool.Refusal {
	out, _ := m.predictTargets(a)
	return out
}

// predictTargets is like refusals, and also reports whether a full account defers the whole message.
func (m *spoolModel) predictTargets(a spool.EnqueueFiltered) (out []spool.Refusal, defersAll bool) {
	reserved := map[mail.Login]int64{} // quota used by earlier targets
	var isOver []bool
	for i, t := range a.Enqueue.Targets {
		login, size := t.Queue.Login(), sizeOf(a, i)
		refusal := m.checkQuotaBeside(t.Queue, size, reserved[login], m.ignoreQuota || m.isQuotaExempt(a.Enqueue))
		used, limit := m.levelOf(t.Queue, reserved[login])
		isOver = append(isOver, used > limit)
		if refusal == spool.Accepted && !t.Queue.IsQuarantine() {
			reserved[login] += size
		}
		out = append(out, refusal)
	}
	if m.protocol >= spool.ForwardingVersion {
		omitKeptCopies(a.Enqueue.Targets, out)
	}
	isRefused := func(r spool.Refusal) bool { return r != spool.Accepted && r != spool.NotKept }
	defersAll = m.keepDeferred(a, out, isOver)
	if defersAll || a.AllOrNone && slices.ContainsFunc(out, isRefused) {
		for i := range out {
			if out[i] == spool.Accepted {
				out[i] = spool.OtherTargetRefused
			}
		}
		return out, defersAll
	}
	return m.applyQuarantineLimits(a, out), false
}

// bounce fails the remaining recipients of a message and removes it from its queue.
func (m *spoolModel) bounce(it spool.Item, msg *message, mode failureMode) {
	m.failRecipients(it, msg, msg.to, mode)
	m.dequeue(it)
}

// failRecipients models the permanent failure of some recipients in one command.
func (m *spoolModel) failRecipients(it spool.Item, msg *message, failed []mail.Recipient, mode failureMode) {
	for _, to := range failed {
		m.failRecipient(it, msg, to, mode)
		if mode.toTrash && m.keepsBounced(it.Queue, msg, failed) {
			m.trashBounced(it, msg, to)
			m.trash[it].dsnWithheld = mode.withheld
		}
	}
}

// changeState sets the state of a copy, and keeps the rest of its status.
func (m *spoolModel) changeState(k copyKey, state copyState) {
	status := m.copies[k]
	status.state = state
	m.copies[k] = status
}

// trackDSN records a pending DSN that a generator has read, so that settleDSN can check the command for it.
func (m *spoolModel) trackDSN(dsn spool.PendingDSN) {
	if _, ok := m.pendingDSNs[dsn.Key]; ok {
		return
	}
	d := pendingDSN{report: dsn.Report, created: dsn.Created}
	for _, to := range dsn.To {
		if to.Action != spool.NotifyDelayed && to.Action != 0 { // a delayed copy is still queued, and a notice has none
			d.to = append(d.to, to.Address)
		}
	}
	m.pendingDSNs[dsn.Key] = d
}

// settleDSN models queuing or discarding a pending DSN, which must succeed only once.
func (m *spoolModel) settleDSN(k spool.DSNKey, state copyState, err error) {
	d, known := m.pendingDSNs[k]
	expectErr(err, !known || d.settled, mail.NotFound)
	if err != nil {
		return
	}
	for _, a := range d.to {
		m.changeState(copyKey{k.ID, k.Queue, a}, state)
	}
	if d.report != nil {
		delete(m.forwardNotices, forwardNotice{spool.Item{Queue: k.Queue, ID: k.ID}, *d.report})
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

// sortedItems returns the keys of a map, sorted by ID and then by queue.
func sortedItems[V any](in map[spool.Item]V) []spool.Item {
	return slices.SortedFunc(maps.Keys(in), func(a, b spool.Item) int {
		if a.ID != b.ID {
			return int(int64(a.ID) - int64(b.ID))
		}
		return slices.Compare([]byte(a.Queue), []byte(b.Queue))
	})
}
