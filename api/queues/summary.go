package queues

import (
	"cmp"
	"iter"
	"slices"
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

// Summarize returns the summary of one queue. If withAges is true, it scans all the messages to count them by age.
func (s *Summarizer) Summarize(c endpoint.Caller, q spool.Queue, withAges bool, now time.Time) (*wire.QueueSummary, error) {
	q.Hold = c.VisibleHold(q.Hold)
	at := mail.At(now)
	suspension, err := s.Node.Spool().ActiveSuspension(q.Name, at)
	if err != nil {
		return nil, err
	}
	out := new(summaryToWire(&q, suspension, at))
	if problem, ok, err := s.Node.Spool().Problem(q.Name); err == nil && ok {
		addProblem(out, &problem)
	}
	if err := s.AddAges(out, withAges, at); err != nil {
		return nil, err
	}
	if out.Account != "" && !q.Name.IsQuarantine() { // the quarantine does not count toward the quota
		acct, err := s.Node.Directory().Account(out.Account)
		if err != nil {
			return nil, err
		}
		usage, err := s.Node.Quota().Usage(out.Account)
		if err != nil {
			return nil, err
		}
		if acct != nil {
			_, limits := s.Node.Settings()
			addQuota(out, limits.QuotaOf(acct), usage.Bytes)
		}
	}
	return out, nil
}

// AddAges adds the arrival time of a queue's oldest message to its summary. If withBuckets is true, it reads all the
// queue's messages, and also adds their ages and the number that are held.
func (s *Summarizer) AddAges(out *wire.QueueSummary, withBuckets bool, now mail.Time) (err error) {
	for a := range AgesByQueue(Arrivals(s.Node.Spool(), spool.QueueName(out.Queue), true, !withBuckets, &err), now) {
		a.addTo(out, withBuckets)
	}
	if mail.KindOf(err) == mail.Broken { // the message list reports corrupt records
		return nil
	}
	return err
}

func summaryToWire(q *spool.Queue, suspension *spool.Suspension, now mail.Time) wire.QueueSummary {
	out := wire.QueueSummary{
		Queue: string(q.Name), Account: q.Name.Login(), Messages: q.Messages, Bytes: q.Bytes,
		NextAttempt: q.Next.Std(), NextCause: q.Cause.String(), Failing: q.Failing, Failures: FailedAttempts(q.Route()),
		LastAttempt: q.LastAttempt.Std(), LastCause: q.LastCause.String(), LastOutcome: q.LastOutcome.String(), LastWords: q.LastReason,
		LastRemote: q.LastRemote, LastBanner: q.LastBanner, LastSuccess: q.LastSuccess.Std(), LastLogin: q.LastLogin.Std(),
		LastTrigger: q.LastLoginTrigger.Std(), Debounced: q.Debounced, Hold: holdToWire(q.Hold),
	}
	out.LastFailure = FailureToWire(q.LastFault)
	if q.Claim != nil && q.Claim.Until > now {
		out.Active = q.Claim.Node
	}
	if suspension != nil {
		out.Suspended = string(suspension.Scope)
	}
	return out
}

func addQuota(out *wire.QueueSummary, limit, used int64) {
	out.QuotaBytes, out.UsedBytes = limit, used
	if limit > 0 {
		out.QuotaPercent = float64(int64(1000*float64(used)/float64(limit))) / 10
	}
}

// queueAges is the age distribution of the messages in one queue.
type queueAges struct {
	queue   spool.QueueName
	oldest  mail.Time
	buckets wire.Buckets
	round   wire.RoundBuckets
	Held    int64 // messages held individually, not by a queue hold
}

// Arrivals yields the arrival record of each message in queue q and, unless singleQueue is true, in the queues that
// follow it. If oldestOnly is true, it yields only the first.
func Arrivals(rd spool.Reader, q spool.QueueName, singleQueue, oldestOnly bool, errp *error) iter.Seq[spool.Arrival] {
	pageSize := endpoint.ScanPageSize
	if oldestOnly {
		pageSize = 1
	}
	all := endpoint.Paginate(pageSize, func(last *spool.Arrival, err *error) iter.Seq[spool.Arrival] {
		from := spool.Item{Queue: q}
		if last != nil {
			from = last.Item
		}
		return func(yield func(spool.Arrival) bool) {
			for m := range rd.Arrivals(from, err) {
				if singleQueue && m.Queue != q || !yield(m) {
					return
				}
			}
		}
	}, errp)
	if oldestOnly {
		return endpoint.Limit(all, 1)
	}
	return all
}

// AgesByQueue yields the age distribution of each queue. messages must be ordered by queue and then by arrival.
// Running totals cannot give the ages, because messages change buckets as time passes. An index of arrival times
// would cost memory or a write for every message, to speed up an occasional command.
func AgesByQueue(messages iter.Seq[spool.Arrival], now mail.Time) iter.Seq[queueAges] {
	return func(yield func(queueAges) bool) {
		var cur queueAges
		for m := range messages {
			if m.Queue != cur.queue {
				if cur.queue != "" && !yield(cur) {
					return
				}
				cur = queueAges{queue: m.Queue, oldest: m.Arrived} // the first message is the oldest
			}
			cur.buckets[AgeBucket(now.Sub(m.Arrived))]++
			cur.round.Count(now.Sub(m.Arrived))
			if m.Held && (m.HeldUntil == 0 || m.HeldUntil > now) {
				cur.Held++
			}
		}
		if cur.queue != "" {
			yield(cur)
		}
	}
}

// addTo sets the oldest arrival time in out and, if withBuckets is true, the age buckets and the number of held
// messages.
func (a *queueAges) addTo(out *wire.QueueSummary, withBuckets bool) {
	out.Oldest = a.oldest.Std()
	if withBuckets {
		out.Ages, out.HeldMessages = a.buckets[:], a.Held
		out.RoundAges = a.round
	}
}

// IsHoldActive reports whether h is non-nil and has not expired.
func IsHoldActive(h *spool.Hold, now mail.Time) bool {
	return h != nil && (h.Until == 0 || h.Until > now)
}

// AgeBucket returns the index in wire.Buckets for a message of the given age.
func AgeBucket(age time.Duration) int {
	for i, minutes := range wire.Ages {
		if age <= time.Duration(minutes)*time.Minute {
			return i
		}
	}
	return len(wire.Ages)
}

// Scanner summarizes many queues, which must be passed in name order. Looking up the account, usage,
// suspension and ages would cost five reads per queue. The scanner instead reads those records sequentially
// alongside the queues, which is far cheaper.
type Scanner struct {
	summarizer  *Summarizer
	now         mail.Time
	suspensions Suspensions
	limits      directory.Limits
	problems    map[spool.QueueName]spool.DeliveryProblem
	section     string // "account/" or "mailbox/": the prefix for which accounts and siblings were opened
	ages        *joinCursor[queueAges]
	accounts    *joinCursor[directory.AccountQuota]
	siblings    *joinCursor[spool.Queue] // the account's queue in the other section; both count toward its quota
	summary     wire.QueueSummary        // the result of Summarize
	err         error
}

const (
	accountSection = "account/"
	MailboxSection = "mailbox/"
)

// NewScanner returns a scanner that efficiently summarizes many queues in name order. The caller must close it.
func (s *Summarizer) NewScanner(now mail.Time) (*Scanner, error) {
	suspensions, err := s.Node.Spool().Suspensions()
	if err != nil {
		return nil, err
	}
	_, limits := s.Node.Settings()
	problems := map[spool.QueueName]spool.DeliveryProblem{}
	for problem := range s.Node.Spool().Problems(&err) {
		problems[problem.Queue] = problem
	}
	return &Scanner{summarizer: s, now: now, suspensions: suspensions, limits: limits, problems: problems}, err
}

// Close ends the scans.
func (s *Scanner) Close() {
	if s.ages != nil {
		s.ages.stop()
	}
	s.closeSection()
}

func (s *Scanner) closeSection() {
	if s.accounts != nil {
		s.accounts.stop()
		s.siblings.stop()
	}
}

// State is like Summarize, but reads no records, and therefore omits the quota, the ages and the held messages.
func (s *Scanner) State(q *spool.Queue) *wire.QueueSummary {
	s.summary = summaryToWire(q, s.suspensions.ActiveFor(q.Name, s.now), s.now)
	if problem, ok := s.problems[q.Name]; ok {
		addProblem(&s.summary, &problem)
	}
	return &s.summary
}

// Summarize returns the summary of q, which is valid only until the next call.
func (s *Scanner) Summarize(q *spool.Queue, withAges bool) (*wire.QueueSummary, error) {
	out := s.State(q)
	if out.Account != "" && !q.Name.IsQuarantine() {
		s.openSection(q.Name)
		used := q.Bytes
		if sibling := s.siblings.seek(string(out.Account)); sibling != nil {
			used += sibling.Bytes
		}
		if quota := s.accounts.seek(string(out.Account)); quota != nil {
			addQuota(out, quota.Bytes, used)
		}
	}
	if q.Messages > 0 {
		if s.ages == nil {
			first := q.Name
			from := func(errp *error) iter.Seq[queueAges] {
				return AgesByQueue(Arrivals(s.summarizer.Node.Spool(), first, false, false, errp), s.now)
			}
			s.ages = newJoinCursor(prefetch(from, &s.err), func(a *queueAges) string { return string(a.queue) })
		}
		if a := s.ages.seek(string(q.Name)); a != nil {
			a.addTo(out, withAges)
		}
	}
	if s.err != nil && mail.KindOf(s.err) != mail.Broken { // the message list reports corrupt records
		return nil, s.err
	}
	return out, nil
}

// Suspensions is the result of spool.Reader.Suspensions, read once for use with many queues.
type Suspensions []spool.Suspension

// ActiveFor returns the active suspension that applies to a queue, or nil.
func (s Suspensions) ActiveFor(q spool.QueueName, now mail.Time) *spool.Suspension {
	for _, scope := range []spool.SuspensionScope{spool.ScopeAll, spool.SuspensionScope(q)} {
		i, found := slices.BinarySearchFunc(s, scope, func(r spool.Suspension, scope spool.SuspensionScope) int { return cmp.Compare(r.Scope, scope) })
		if found && IsHoldActive(&s[i].Hold, now) {
			return &s[i]
		}
	}
	return nil
}

// openSection opens the account and sibling cursors at q, unless they are already open for the section that q is
// in.
func (s *Scanner) openSection(q spool.QueueName) {
	section, other := accountSection, MailboxSection
	if q.IsMailbox() {
		section, other = MailboxSection, accountSection
	}
	if s.section == section {
		return
	}
	s.closeSection()
	s.section = section
	// Position the cursors just before the queue's login.
	before := string(q.Login())
	before = before[:len(before)-1]
	quotas := endpoint.Paginate(endpoint.ScanPageSize, func(last *directory.AccountQuota, err *error) iter.Seq[directory.AccountQuota] {
		after := mail.Login(before)
		if last != nil {
			after = last.Login
		}
		return s.summarizer.Node.Directory().Quotas(after, s.limits, err)
	}, &s.err)
	s.accounts = newJoinCursor(quotas, func(a *directory.AccountQuota) string { return string(a.Login) })
	s.siblings = newJoinCursor(AllQueues(s.summarizer.Node.Spool(), spool.QueueName(other+before), &s.err), func(q *spool.Queue) string {
		if login, ok := strings.CutPrefix(string(q.Name), other); ok {
			return login
		}
		return "~" // past the end of the section; sorts after every login
	})
}

// joinCursor advances through a sorted sequence in step with another one, as in a merge join.
type joinCursor[T any] struct {
	next func() (T, bool)
	stop func()
	key  func(*T) string
	cur  T
	ok   bool
}

func newJoinCursor[T any](seq iter.Seq[T], key func(*T) string) *joinCursor[T] {
	c := &joinCursor[T]{key: key}
	c.next, c.stop = iter.Pull(seq)
	c.cur, c.ok = c.next()
	return c
}

// seek advances to key and returns its value, or nil if there is none. The value is valid only until the next call.
// Keys must be requested in ascending order.
func (c *joinCursor[T]) seek(key string) *T {
	for c.ok && c.key(&c.cur) < key {
		c.cur, c.ok = c.next()
	}
	if c.ok && c.key(&c.cur) == key {
		return &c.cur
	}
	return nil
}

func holdToWire(h *spool.Hold) *wire.Hold {
	if h == nil {
		return nil
	}
	return &wire.Hold{By: h.By, Reason: h.Reason, At: h.At.Std(), Until: h.Until.Std(), Virus: h.Virus, Spam: h.IsForSpam()}
}

func addProblem(out *wire.QueueSummary, problem *spool.DeliveryProblem) {
	if problem.Rejection.IsPartial { // the queue works, and its messages show their own rejections
		return
	}
	out.Refuses, out.RefusesWords, out.RefusesSince = replyclass.Class(problem.Rejection.Category).String(), problem.Rejection.Reply.String(), problem.Since.Std()
}
