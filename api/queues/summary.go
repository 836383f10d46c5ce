package queues

import (
	"iter"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// Summarizer computes the size, age distribution and delivery state of queues.
type Summarizer struct {
	Node Node
}

// Summarize tells one queue.
func (s *Summarizer) Summarize(q spool.Queue, ages bool, now time.Time) (*wire.QueueSummary, error) {
	at := mail.At(now)
	sus, err := s.Node.Spool().ActiveSuspension(q.Name, at)
	if err != nil {
		return nil, err
	}
	out := summaryOut(&q, sus, at)
	if t, ok, err := s.Node.Spool().Problem(q.Name); err == nil && ok {
		addTrouble(out, &t)
	}
	var failed error
	for a := range AgesOf(Arrivals(s.Node.Spool(), q.Name, true, !ages, &failed), at) {
		a.addTo(out, ages)
	}
	if failed != nil && mail.KindOf(failed) != mail.Broken { // a list of messages reports what is broken
		return nil, failed
	}
	if out.Account != "" && !q.Name.IsQuarantine() { // which uses none of the quota
		acct, err := s.Node.Directory().Account(out.Account)
		if err != nil {
			return nil, err
		}
		use, err := s.Node.Quota().Usage(out.Account)
		if err != nil {
			return nil, err
		}
		if acct != nil {
			_, limits := s.Node.Settings()
			addQuota(out, limits.QuotaOf(acct), use.Bytes)
		}
	}
	return out, nil
}

func summaryOut(q *spool.Queue, sus *spool.Suspension, now mail.Time) *wire.QueueSummary {
	out := &wire.QueueSummary{
		Queue: string(q.Name), Account: q.Name.Login(), Messages: q.Messages, Bytes: q.Bytes,
		NextAttempt: q.Next.Std(), NextCause: q.Cause.String(), Failing: q.Failing, Failures: q.Failures,
		LastAttempt: q.LastAttempt.Std(), LastCause: q.LastCause.String(), LastOutcome: q.LastOutcome.String(), LastWords: q.LastReason,
		LastRemote: q.LastRemote, LastBanner: q.LastBanner, LastSuccess: q.LastSuccess.Std(), LastLogin: q.LastLogin.Std(),
		LastTrigger: q.LastLoginTrigger.Std(), Debounced: q.Debounced, Hold: holdOut(q.Hold),
	}
	if q.Claim != nil && q.Claim.Until > now {
		out.Active = q.Claim.Node
	}
	if sus != nil {
		out.Suspended = string(sus.Scope)
	}
	return out
}

func addQuota(out *wire.QueueSummary, limit, used int64) {
	out.QuotaBytes, out.UsedBytes = limit, used
	if limit > 0 {
		out.QuotaPercent = float64(int64(1000*float64(used)/float64(limit))) / 10
	}
}

// queueAges is how old the messages of a queue are.
type queueAges struct {
	queue   spool.QueueName
	oldest  mail.Time
	buckets wire.Buckets
	Held    int64 // one by one, not as a queue
}

// Arrivals gives the messages of a queue and, unless alone, of those after it;
// with oldest only the first.
func Arrivals(rd spool.Reader, q spool.QueueName, alone, oldest bool, errp *error) iter.Seq[spool.Arrival] {
	rows := endpoint.AgesRows
	if oldest {
		rows = 1
	}
	all := endpoint.Pages(rows, func(last *spool.Arrival, err *error) iter.Seq[spool.Arrival] {
		from := spool.Item{Queue: q}
		if last != nil {
			from = last.Item
		}
		return func(yield func(spool.Arrival) bool) {
			for m := range rd.Arrivals(from, err) {
				if alone && m.Queue != q || !yield(m) {
					return
				}
			}
		}
	}, errp)
	if oldest {
		return endpoint.Limited(all, 1)
	}
	return all
}

// AgesOf sums up messages that come queue by queue.
func AgesOf(messages iter.Seq[spool.Arrival], now mail.Time) iter.Seq[queueAges] {
	return func(yield func(queueAges) bool) {
		var cur queueAges
		for m := range messages {
			if m.Queue != cur.queue {
				if cur.queue != "" && !yield(cur) {
					return
				}
				cur = queueAges{queue: m.Queue, oldest: m.Arrived} // it comes first
			}
			cur.buckets[BucketOf(now.Sub(m.Arrived))]++
			if m.Held && (m.HeldUntil == 0 || m.HeldUntil > now) {
				cur.Held++
			}
		}
		if cur.queue != "" {
			yield(cur)
		}
	}
}

// addTo tells the ages; without all only the oldest.
func (a *queueAges) addTo(out *wire.QueueSummary, all bool) {
	out.Oldest = a.oldest.Std()
	if all {
		out.Ages, out.HeldMessages = a.buckets[:], a.Held
	}
}

// InForce reports a hold that there is and that has not ended.
func InForce(h *spool.Hold, now mail.Time) bool { return h != nil && (h.Until == 0 || h.Until > now) }

func BucketOf(age time.Duration) int {
	for i, minutes := range wire.Ages {
		if age <= time.Duration(minutes)*time.Minute {
			return i
		}
	}
	return len(wire.Ages)
}

// summaries tells many queues, in order of name. Looking up the account, use,
// suspension and ages of each would cost five reads per queue; read in order beside
// the queues they cost next to nothing.
type summaries struct {
	s        *Summarizer
	now      mail.Time
	rules    Suspensions
	limits   directory.Limits
	troubles map[spool.QueueName]spool.DeliveryProblem
	section  string // "account/" or "mailbox/": what beside was opened for
	ages     *beside[queueAges]
	accounts *beside[directory.Account]
	other    *beside[spool.Queue] // the account's queue in the other section: both count towards its quota
	failed   error
}

const (
	accountSection = "account/"
	MailboxSection = "mailbox/"
)

func (s *Summarizer) NewSummaries(now mail.Time) (*summaries, error) {
	rules, err := s.Node.Spool().Suspensions()
	if err != nil {
		return nil, err
	}
	_, limits := s.Node.Settings()
	troubles := map[spool.QueueName]spool.DeliveryProblem{}
	for t := range s.Node.Spool().Problems(&err) {
		troubles[t.Queue] = t
	}
	return &summaries{s: s, now: now, rules: rules, limits: limits, troubles: troubles}, err
}

func (m *summaries) Close() {
	if m.ages != nil {
		m.ages.stop()
	}
	m.closeSection()
}

func (m *summaries) closeSection() {
	if m.accounts != nil {
		m.accounts.stop()
		m.other.stop()
	}
}

func (m *summaries) Of(q *spool.Queue, ages bool) (*wire.QueueSummary, error) {
	out := summaryOut(q, m.rules.Of(q.Name, m.now), m.now)
	if t, ok := m.troubles[q.Name]; ok {
		addTrouble(out, &t)
	}
	if out.Account != "" && !q.Name.IsQuarantine() {
		m.open(q.Name)
		acct, ok := m.accounts.at(string(out.Account))
		other, _ := m.other.at(string(out.Account))
		if ok {
			addQuota(out, m.limits.QuotaOf(&acct), q.Bytes+other.Bytes)
		}
	}
	if q.Messages > 0 {
		if m.ages == nil {
			first := q.Name
			from := func(errp *error) iter.Seq[queueAges] {
				return AgesOf(Arrivals(m.s.Node.Spool(), first, false, false, errp), m.now)
			}
			m.ages = newBeside(ahead(from, &m.failed), func(a *queueAges) string { return string(a.queue) })
		}
		if a, ok := m.ages.at(string(q.Name)); ok {
			a.addTo(out, ages)
		}
	}
	if m.failed != nil && mail.KindOf(m.failed) != mail.Broken { // a list of messages reports what is broken
		return nil, m.failed
	}
	return out, nil
}

// Suspensions are all rules, read once for many queues.
type Suspensions []spool.Suspension

// Of gives the rule that stops a queue, or nil.
func (rules Suspensions) Of(q spool.QueueName, now mail.Time) *spool.Suspension {
	for i, r := range rules {
		if (r.Scope == spool.ScopeAll || r.Scope == spool.Scope(q)) && InForce(&r.Hold, now) {
			return &rules[i]
		}
	}
	return nil
}

// open begins to read beside the queues of a section, from its first queue on.
func (m *summaries) open(q spool.QueueName) {
	section, other := accountSection, MailboxSection
	if q.IsMailbox() {
		section, other = MailboxSection, accountSection
	}
	if m.section == section {
		return
	}
	m.closeSection()
	m.section = section
	// The cursors stand just before the queue's login.
	before := string(q.Login())
	before = before[:len(before)-1]
	m.accounts = newBeside(endpoint.AccountsAfter(m.s.Node.Directory(), mail.Login(before), &m.failed),
		func(a *directory.Account) string { return string(a.Login) })
	m.other = newBeside(AllQueues(m.s.Node.Spool(), spool.QueueName(other+before), &m.failed), func(q *spool.Queue) string {
		if login, ok := strings.CutPrefix(string(q.Name), other); ok {
			return login
		}
		return "~" // past the section: after every login
	})
}

// beside reads a sequence in step with another one of the same order.
type beside[T any] struct {
	next func() (T, bool)
	stop func()
	key  func(*T) string
	cur  T
	ok   bool
}

func newBeside[T any](seq iter.Seq[T], key func(*T) string) *beside[T] {
	b := &beside[T]{key: key}
	b.next, b.stop = iter.Pull(seq)
	b.cur, b.ok = b.next()
	return b
}

// at gives the row of a key. Keys must be asked for in order.
func (b *beside[T]) at(key string) (T, bool) {
	for b.ok && b.key(&b.cur) < key {
		b.cur, b.ok = b.next()
	}
	if b.ok && b.key(&b.cur) == key {
		return b.cur, true
	}
	var none T
	return none, false
}

func holdOut(h *spool.Hold) *wire.Hold {
	if h == nil {
		return nil
	}
	return &wire.Hold{By: h.By, Reason: h.Reason, At: h.At.Std(), Until: h.Until.Std()}
}

func addTrouble(out *wire.QueueSummary, t *spool.DeliveryProblem) {
	out.Refuses, out.RefusesWords, out.RefusesSince = replyclass.Class(t.Rejection.Category).String(), t.Rejection.Reply.String(), t.Since.Std()
}
