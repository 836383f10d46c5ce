package notice

import (
	"cmp"
	"context"
	"io"
	"iter"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/prometheus/client_golang/prometheus"
)

// Bounds of digests.
const (
	digestPollInterval = 5 * time.Minute // how late one may be
	maxDigests         = 10_000          // of one look; the next one writes the others
	maxDigestItems     = 20              // messages that a letter describes of those that stand apart, and of plain spam
)

// DigesterDeps are the parts that a Digester stands on.
type DigesterDeps struct {
	Hostname string
	Spool    interface {
		Queues(after spool.QueueName, err *error) iter.Seq[spool.Queue]
		Messages(queue spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message]
		DigestPosition(queue spool.QueueName) (spool.DigestPosition, error)
		Open(m *spool.Message) (io.ReadCloser, error)
		QueueTrash(queue spool.QueueName, from mail.ID, err *error) iter.Seq[spool.TrashEntry]
	}
	// Enabled reports whether an account is to be told.
	Enabled func(mail.Login) (bool, error)
	// ReleaseRestriction is what keeps an account from releasing a message itself; nil: nothing ever does.
	ReleaseRestriction func(*spool.Message) (policy.Restriction, error)
	// IsPrivate reports whether a digest to these readers must not quote a message. It may be nil.
	IsPrivate func(*spool.Message, Recipients) bool
	// Recipients is who reads what an account is told.
	Recipients func(mail.Login) Recipients
	// Commit queues a letter and notes up to where it tells; mail.NotFound: that was told before.
	Commit    func(ctx context.Context, c spool.Digest, body []byte) (spool.EnqueueResult, error)
	Now       func() mail.Time
	Zone      *time.Location // of the time of day, and of the times in letters
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // there are other nodes: nobody is told anything before Lead(true)
}

// Digester writes to customers once a day what has come into their quarantine. Only the leader's
// writes; each knows how long the oldest message waits to be told of, so that somebody notices
// when none does.
type Digester struct {
	deps       DigesterDeps
	leader     atomic.Bool
	timeOfDay  atomic.Int64 // time.Duration after midnight
	operator   atomic.Value // mail.Address
	pendingAge prometheus.Gauge

	noRecipient map[mail.Login]bool // who cannot be told; of Run, which says so once a day
	day         mail.Time           // to which silent belongs
}

// NewDigester makes a Digester.
func NewDigester(deps DigesterDeps) *Digester {
	d := &Digester{deps: deps, pendingAge: deps.Metrics.Gauge("quarantine_untold_seconds",
		"Age of the oldest quarantined message not yet reported in a digest, among accounts with digests enabled; 0 if there is none. "+
			"A value well over one day means that digests are not being sent.")}
	d.leader.Store(!deps.Clustered)
	d.SetTime(0)
	d.SetOperator("")
	return d
}

// SetTime says how long after midnight letters are written.
func (d *Digester) SetTime(timeOfDay time.Duration) { d.timeOfDay.Store(int64(timeOfDay)) }

// SetOperator says who can be asked for a message; empty: the letters name nobody.
func (d *Digester) SetOperator(to string) { d.operator.Store(mail.Address(to)) }

// SetLeader says whether this node is the one that writes.
func (d *Digester) SetLeader(on bool) { d.leader.Store(on) }

// Run looks into all quarantines until ctx ends.
func (d *Digester) Run(ctx context.Context) error {
	for host.Sleep(ctx, digestPollInterval) == nil {
		d.poll(ctx)
	}
	return nil
}

// pendingDigest is an account that has not heard of all that is kept from it.
type pendingDigest struct {
	queue    spool.QueueName
	position spool.DigestPosition
	oldest   mail.Time // of the first message
}

func (d *Digester) poll(ctx context.Context) {
	due, n := mail.At(lastOccurrence(d.deps.Now().Std().In(d.deps.Zone), time.Duration(d.timeOfDay.Load()))), 0
	if d.noRecipient == nil || d.day != due {
		d.noRecipient, d.day = map[mail.Login]bool{}, due
	}
	for _, p := range d.refreshPending() {
		if p.oldest >= due || p.position.At >= due {
			continue // tomorrow
		}
		if n == maxDigests || ctx.Err() != nil || !d.leader.Load() {
			break
		}
		login := p.queue.Login()
		rcpts := d.deps.Recipients(login)
		if len(rcpts.To) == 0 {
			if !d.noRecipient[login] {
				d.deps.Log.Warn("no recipient for quarantine digest; set a contact address for the account", "account", login)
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

// refreshPending finds who does not know all, and says how long somebody has waited.
func (d *Digester) refreshPending() []pendingDigest {
	pending, err := d.listPending()
	if err != nil {
		d.deps.Log.Error("cannot read all pending quarantine digests; will retry", "error", err)
	}
	now, age := d.deps.Now(), 0.0
	for _, p := range pending {
		age = max(age, now.Sub(p.oldest).Seconds())
	}
	d.pendingAge.Set(age)
	return pending
}

// lastOccurrence is when it was last so long after midnight.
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

// listPending gives the accounts that want to hear and do not know all. An error is of some of them.
func (d *Digester) listPending() (pending []pendingDigest, err error) {
	var scanErr error
	for q := range d.deps.Spool.Queues(spool.QuarantineQueue(""), &scanErr) {
		if !q.Name.IsQuarantine() {
			break
		}
		if q.Messages == 0 {
			continue
		}
		enabled, enabledErr := d.deps.Enabled(q.Name.Login())
		if enabledErr != nil || !enabled {
			err = cmp.Or(err, enabledErr)
			continue
		}
		p := pendingDigest{queue: q.Name}
		var rerr error
		if p.position, rerr = d.deps.Spool.DigestPosition(q.Name); rerr == nil {
			for m := range d.deps.Spool.Messages(q.Name, p.position.UpTo, &rerr) {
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

// send queues the letter about all that an account does not know.
func (d *Digester) send(ctx context.Context, p *pendingDigest, rcpts Recipients) {
	login := p.queue.Login()
	content, err := d.collect(p)
	if err != nil || content.lastID == 0 {
		if err != nil {
			d.deps.Log.Error("cannot read quarantine; will retry", "account", login, "error", err)
		}
		return
	}
	c, body := spool.Digest{Queue: p.queue, After: p.position.UpTo, UpTo: content.lastID}, []byte(nil)
	looped := d.isLoop(content)
	if !looped {
		compose := d.compose
		if reason := d.recentRejection(rcpts.To); reason != "" {
			d.deps.Log.Warn("customer server rejects quarantine digests; omitting message details from this one", "account", login, "words", reason)
			compose = d.composeWithoutDetails
		}
		if body, err = compose(login, content, rcpts); err != nil {
			d.deps.Log.Error("cannot compose quarantine digest; please report this bug", "account", login, "error", err)
			return
		}
		c.Notice = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: rcpts.To, Size: int64(len(body))}
	}
	res, err := d.deps.Commit(ctx, c, body)
	switch {
	case err != nil && mail.KindOf(err) == mail.NotFound: // another node was faster, or the account has gone
	case err != nil:
		d.deps.Log.Warn("cannot queue quarantine digest; will retry", "account", login, "error", err)
	case looped:
		d.deps.Log.Warn("quarantine digests are forwarded back by the contact address and quarantined; change the contact address or allowlist this server", "account", login, "recipients", targetAddresses(rcpts.To))
	case res.ID == 0:
		d.deps.Log.Warn("quarantine digest not accepted for any recipient; will retry", "account", login, "recipients", targetAddresses(rcpts.To))
	default:
		d.deps.Log.Info("quarantine digest queued", "account", login, "messages", content.count(), "letter", res.ID, "recipients", targetAddresses(rcpts.To))
	}
}

// digestContent is what an account does not know.
type digestContent struct {
	lastID                     mail.ID // the newest message
	attachments, caution, spam digestGroup
}

// groups are those of a letter, in their order.
func (c *digestContent) groups() []*digestGroup {
	return []*digestGroup{&c.attachments, &c.caution, &c.spam}
}

func (c *digestContent) count() (total int) {
	for _, group := range c.groups() {
		total += group.count
	}
	return total
}

// digestGroup are messages of one kind.
type digestGroup struct {
	count  int
	newest []digestItem // the newest first
}

// digestItem is a message with what the filter has said of it.
type digestItem struct {
	spool.Message
	summary policy.Summary

	restricted bool // only his provider may release it
}

func (d *Digester) collect(p *pendingDigest) (*digestContent, error) {
	out := &digestContent{}
	var err error
	for m := range d.deps.Spool.Messages(p.queue, p.position.UpTo, &err) {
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
		if len(group.newest) > 2*maxDigestItems {
			group.newest = slices.Delete(group.newest, 0, len(group.newest)-maxDigestItems)
		}
		out.lastID = m.ID
	}
	for _, group := range out.groups() {
		slices.Reverse(group.newest)
		group.newest = group.newest[:min(len(group.newest), maxDigestItems)]
		for i := range group.newest {
			group.newest[i].restricted = d.isRestricted(&group.newest[i].Message)
		}
	}
	if mail.KindOf(err) == mail.Broken && out.lastID != 0 { // of one row: the others are told
		err = nil
	}
	return out, err
}

// isRestricted reports whether somebody would be told in vain to release a message himself.
func (d *Digester) isRestricted(m *spool.Message) bool {
	if d.deps.ReleaseRestriction == nil {
		return false
	}
	b, err := d.deps.ReleaseRestriction(m)
	return b != policy.Unrestricted || err != nil
}
