package notice

import (
	"cmp"
	"context"
	"io"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Limits for quarantine digests.
const (
	digestPollInterval = 5 * time.Minute // also the maximum delay of a digest
	maxDigests         = 10_000          // per poll; the next poll sends the rest
	maxDigestItems     = 20              // messages listed in each group of a digest
	digestLoadTimeout  = 5 * time.Second // wait for each listed message that is in the object store
)

// DigesterDeps are the dependencies of a Digester.
type DigesterDeps struct {
	Base
	Spool interface {
		Queues(after spool.QueueName, err *error) iter.Seq[spool.Queue]
		Messages(queue spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message]
		DigestPosition(queue spool.QueueName) (spool.DigestPosition, error)
		Open(m *spool.Message) (io.ReadCloser, error)
		QueueTrash(queue spool.QueueName, from mail.ID, err *error) iter.Seq[spool.TrashEntry]
	}
	// RemoteBodies loads bodies from the object store into this node's cache.
	RemoteBodies interface {
		Prefetch(ids []spool.BodyID)
		Load(ctx context.Context, id spool.BodyID) error
	}
	// Enabled reports whether an account receives digests.
	Enabled func(mail.Login) (bool, error)
	// ReleaseRestriction returns what prevents the customer from releasing a message.
	ReleaseRestriction func(*spool.Message) (policy.Restriction, error)
	// IsPrivate reports whether a digest to these recipients must not quote a message.
	IsPrivate func(*spool.Message, Recipients) bool
	// UserAddress returns the address of a user mailbox, or "" for an account.
	UserAddress func(mail.Login) mail.Address
	// Recipients returns the recipients of an account's digest.
	Recipients func(mail.Login) Recipients
	// Commit queues the digest and records the last message that it covers. It returns mail.NotFound if those
	// messages were already reported.
	Commit  CommitFunc[spool.Digest]
	Zone    *time.Location // time zone of the sending time and of the times in digests
	Metrics *metric.Registry
}

// Digester sends each customer a daily digest of their newly quarantined mail. Only the leader sends digests. Every
// node exports the age of the oldest unreported message, so that monitoring can detect when no node is sending
// them.
type Digester struct {
	DigesterDeps
	timeOfDay  atomic.Int64 // time.Duration after midnight
	pendingAge prometheus.Gauge

	noRecipient map[mail.Login]bool // accounts already logged as having no recipient; used only by Run
	storeFailed bool                // the object store has failed during the current poll; used only by Run
	day         mail.Time           // the sending time that noRecipient applies to; it is reset daily
}

// NewDigester returns a Digester and registers its metric.
func NewDigester(deps DigesterDeps) *Digester {
	return &Digester{DigesterDeps: deps, pendingAge: deps.Metrics.Gauge("quarantine_digest_lag_seconds",
		"Age of the oldest quarantined message not yet reported in a digest, among accounts with digests enabled; 0 if there is none. "+
			"A value well over one day means that digests are not being sent.")}
}

// SetTime sets the time of day at which digests are sent, as an offset from midnight.
func (d *Digester) SetTime(timeOfDay time.Duration) { d.timeOfDay.Store(int64(timeOfDay)) }

// Run polls the quarantines and sends due digests until ctx is done.
func (d *Digester) Run(ctx context.Context) error {
	for host.Sleep(ctx, digestPollInterval) == nil {
		d.poll(ctx)
	}
	return nil
}

// pendingDigest identifies a quarantine with messages that no digest has reported yet.
type pendingDigest struct {
	queue    spool.QueueName
	position spool.DigestPosition
	oldest   mail.Time // arrival time of the oldest unreported message
}

func (d *Digester) poll(ctx context.Context) {
	due, n := mail.At(lastOccurrence(d.Now().Std().In(d.Zone), time.Duration(d.timeOfDay.Load()))), 0
	if d.noRecipient == nil || d.day != due {
		d.noRecipient, d.day = map[mail.Login]bool{}, due
	}
	d.storeFailed = false
	for _, p := range d.refreshPending() {
		if p.oldest >= due || p.position.At >= due {
			continue // not due until the next sending time
		}
		if n == maxDigests || ctx.Err() != nil || !d.IsLeader() {
			break
		}
		login := p.queue.Login()
		rcpts := d.Recipients(login)
		if len(rcpts.To) == 0 {
			if !d.noRecipient[login] {
				d.Log.Warn("no recipient for quarantine digest; set a contact address for the account", "account", login)
			}
			d.noRecipient[login] = true
			continue
		}
		d.send(ctx, &p, rcpts)
		n++
	}
	if n > 0 {
		d.refreshPending()
	}
}

// refreshPending returns the pending digests and updates the metric for the oldest unreported message.
func (d *Digester) refreshPending() []pendingDigest {
	pending, err := d.listPending()
	if err != nil {
		d.Log.Error("cannot read all pending quarantine digests; will retry", "error", err)
	}
	now, age := d.Now(), 0.0
	for _, p := range pending {
		age = max(age, now.Sub(p.oldest).Seconds())
	}
	d.pendingAge.Set(age)
	return pending
}

// lastOccurrence returns the latest time, not after now, at which the wall clock in now's location showed
// timeOfDay.
func lastOccurrence(now time.Time, timeOfDay time.Duration) time.Time {
	y, m, d := now.Date()
	onDay := func(day int) time.Time {
		return time.Date(y, m, day, 0, int(timeOfDay/time.Minute), 0, 0, now.Location())
	}
	if t := onDay(d); !t.After(now) {
		return t
	}
	return onDay(d - 1)
}

// listPending returns the quarantines with unreported messages, for accounts that have digests enabled. If err is
// not nil, the list may be incomplete but is still usable.
func (d *Digester) listPending() (pending []pendingDigest, err error) {
	var scanErr error
	for q := range d.Spool.Queues(spool.QuarantineQueue(""), &scanErr) {
		if !q.Name.IsQuarantine() {
			break
		}
		if q.Messages == 0 {
			continue
		}
		enabled, enabledErr := d.Enabled(q.Name.Login())
		if enabledErr != nil || !enabled {
			err = cmp.Or(err, enabledErr)
			continue
		}
		p := pendingDigest{queue: q.Name}
		var rerr error
		if p.position, rerr = d.Spool.DigestPosition(q.Name); rerr == nil {
			for m := range d.Spool.Messages(q.Name, p.position.UpTo, &rerr) {
				p.oldest = m.Arrived
				break
			}
		}
		if err = cmp.Or(err, rerr); p.oldest != 0 {
			pending = append(pending, p)
		}
	}
	return pending, cmp.Or(scanErr, err)
}

// send queues a digest of all unreported messages in a quarantine.
func (d *Digester) send(ctx context.Context, p *pendingDigest, rcpts Recipients) {
	login := p.queue.Login()
	log := d.Log.With("account", login)
	content, err := d.collect(p)
	if err != nil {
		log.Error("cannot read quarantine; will retry", "error", err)
		return
	}
	if content.lastID == 0 {
		return
	}
	if err := d.loadBodies(ctx, content); err != nil {
		if !d.storeFailed {
			log.Warn("cannot read quarantined mail from the object store; digests that list such mail will be retried", "error", err)
		}
		d.storeFailed = true
		return
	}
	text := d.newDraft(Recipients{})
	looped := d.isLoop(content)
	if !looped {
		reason := d.recentRejection(rcpts.To)
		if reason != "" {
			log.Warn("customer server rejects quarantine digests; omitting message details from this one", "words", reason)
		}
		text = d.compose(login, content, rcpts, reason == "")
	}
	c := spool.Digest{Queue: p.queue, After: p.position.UpTo, UpTo: content.lastID}
	switch id, ok := d.Commit.send(ctx, log, "quarantine digest", c, text); {
	case !ok:
	case looped:
		log.Warn("quarantine digests are forwarded back by the contact address and quarantined; change the contact address or allowlist this server", "recipients", targetAddresses(rcpts.To))
	case id == 0:
		log.Warn("quarantine digest not accepted for any recipient; will retry", "recipients", targetAddresses(rcpts.To))
	default:
		log.Info("quarantine digest queued", "messages", content.count(), "letter", id, "recipients", targetAddresses(rcpts.To))
	}
}

// loadBodies loads the listed messages that are in the object store, because a digest without their subjects would be
// useless. After a failure it no longer waits, so that the other digests are not delayed.
func (d *Digester) loadBodies(ctx context.Context, content *digestContent) error {
	var ids []spool.BodyID
	for _, item := range content.items() {
		ids = append(ids, item.Body)
	}
	timeout := digestLoadTimeout
	if d.storeFailed {
		timeout = 0
	}
	d.RemoteBodies.Prefetch(ids)
	for _, id := range ids { // a common deadline could never be met for messages that together exceed the cache
		loadCtx, cancel := context.WithTimeout(ctx, timeout)
		err := d.RemoteBodies.Load(loadCtx, id)
		if cancel(); err != nil {
			return err
		}
	}
	return nil
}

// digestContent holds the unreported messages of a quarantine, grouped by category.
type digestContent struct {
	lastID                     mail.ID // the newest message
	attachments, caution, spam digestGroup
}

// groups returns the groups in the order in which a digest lists them.
func (c *digestContent) groups() []*digestGroup {
	return []*digestGroup{&c.attachments, &c.caution, &c.spam}
}

// items returns the messages that a digest lists.
func (c *digestContent) items() []digestItem {
	return slices.Concat(c.attachments.newest, c.caution.newest, c.spam.newest)
}

func (c *digestContent) count() int { return c.attachments.count + c.caution.count + c.spam.count }

// digestGroup holds the number of messages in one category and the newest of them.
type digestGroup struct {
	count  int
	newest []digestItem // the newest first
}

// digestItem is a quarantined message with the filter's summary.
type digestItem struct {
	spool.Message
	summary policy.Summary

	restricted bool // only the provider may release it
}

func (d *Digester) collect(p *pendingDigest) (*digestContent, error) {
	out := &digestContent{}
	var err error
	for m := range d.Spool.Messages(p.queue, p.position.UpTo, &err) {
		item := digestItem{Message: m}
		item.summary, _, _, _ = policy.CutSummary(m.PrependHeaders)
		group := &out.spam
		switch item.summary.Category {
		case policy.CategorySpam:
		case policy.CategoryFile:
			group = &out.attachments
		default:
			group = &out.caution
		}
		group.count++
		group.newest = append(group.newest, item)
		if len(group.newest) > maxDigestItems {
			group.newest = group.newest[1:]
		}
		out.lastID = m.ID
	}
	for _, group := range out.groups() {
		slices.Reverse(group.newest)
		for i := range group.newest {
			group.newest[i].restricted = d.isRestricted(&group.newest[i].Message)
		}
	}
	if mail.KindOf(err) == mail.Broken && out.lastID != 0 { // a damaged record does not prevent reporting the others
		err = nil
	}
	return out, err
}

// isRestricted reports whether the customer cannot release m, in which case the digest must not suggest it.
func (d *Digester) isRestricted(m *spool.Message) bool {
	b, err := d.ReleaseRestriction(m)
	return b != policy.Unrestricted || err != nil
}
