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
	digestEvery  = 5 * time.Minute // how late one may be
	maxDigests   = 10_000          // of one look; the next one writes the others
	mostDigested = 20              // messages that a letter describes of those that stand apart, and of plain spam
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
	// Wants reports whether an account is to be told.
	Wants func(mail.Login) (bool, error)
	// Barred is what keeps an account from releasing a message itself; nil: nothing ever does.
	Barred func(*spool.Message) (policy.Restriction, error)
	// Private reports whether a digest to these readers must not quote a message. It may be nil.
	Private func(*spool.Message, People) bool
	// Reader is who reads what an account is told.
	Reader func(mail.Login) People
	// Digest queues a letter and notes up to where it tells; mail.NotFound: that was told before.
	Digest  func(ctx context.Context, c spool.Digest, body []byte) (spool.EnqueueResult, error)
	Now     func() mail.Time
	Zone    *time.Location // of the time of day, and of the times in letters
	Log     *slog.Logger
	Metrics *metric.Registry
	Follow  bool // there are other nodes: nobody is told anything before Lead(true)
}

// Digester writes to customers once a day what has come into their quarantine. Only the leader's
// writes; each knows how long the oldest message waits to be told of, so that somebody notices
// when none does.
type Digester struct {
	d        DigesterDeps
	leads    atomic.Bool
	at       atomic.Int64 // time.Duration after midnight
	operator atomic.Value // mail.Address
	untold   prometheus.Gauge

	silent map[mail.Login]bool // who cannot be told; of Run, which says so once a day
	day    mail.Time           // to which silent belongs
}

// NewDigester makes a Digester.
func NewDigester(d DigesterDeps) *Digester {
	g := &Digester{d: d, untold: d.Metrics.Gauge("quarantine_untold_seconds",
		"Age of the oldest quarantined message not yet reported in a digest, among accounts with digests enabled; 0 if there is none. "+
			"A value well over one day means that digests are not being sent.")}
	g.leads.Store(!d.Follow)
	g.SetTime(0)
	g.SetOperator("")
	return g
}

// SetTime says how long after midnight letters are written.
func (g *Digester) SetTime(at time.Duration) { g.at.Store(int64(at)) }

// SetOperator says who can be asked for a message; empty: the letters name nobody.
func (g *Digester) SetOperator(to string) { g.operator.Store(mail.Address(to)) }

// Lead says whether this node is the one that writes.
func (g *Digester) Lead(on bool) { g.leads.Store(on) }

// Run looks into all quarantines until ctx ends.
func (g *Digester) Run(ctx context.Context) error {
	for host.Sleep(ctx, digestEvery) == nil {
		g.look(ctx)
	}
	return nil
}

// untold is an account that has not heard of all that is kept from it.
type untold struct {
	queue spool.QueueName
	told  spool.DigestPosition
	since mail.Time // of the first message
}

func (g *Digester) look(ctx context.Context) {
	due, n := mail.At(lastAt(g.d.Now().Std().In(g.d.Zone), time.Duration(g.at.Load()))), 0
	if g.silent == nil || g.day != due {
		g.silent, g.day = map[mail.Login]bool{}, due
	}
	for _, u := range g.measure() {
		if u.since >= due || u.told.At >= due {
			continue // tomorrow
		}
		if n == maxDigests || ctx.Err() != nil || !g.leads.Load() {
			break
		}
		login := u.queue.Login()
		who := g.d.Reader(login)
		if len(who.To) == 0 {
			if !g.silent[login] {
				g.d.Log.Warn("no recipient for quarantine digest; set a contact address for the account", "account", login)
			}
			g.silent[login] = true
			continue
		}
		g.write(ctx, &u, who)
		n++
	}
	if n > 0 {
		g.measure()
	}
}

// measure finds who does not know all, and says how long somebody has waited.
func (g *Digester) measure() []untold {
	all, err := g.untoldOf()
	if err != nil {
		g.d.Log.Error("cannot read all pending quarantine digests; will retry", "error", err)
	}
	now, age := g.d.Now(), 0.0
	for _, u := range all {
		age = max(age, now.Sub(u.since).Seconds())
	}
	g.untold.Set(age)
	return all
}

// lastAt is when it was last so long after midnight.
func lastAt(now time.Time, after time.Duration) time.Time {
	y, m, d := now.Date()
	on := func(day int) time.Time { return time.Date(y, m, day, 0, int(after/time.Minute), 0, 0, now.Location()) }
	if t := on(d); !t.After(now) {
		return t
	}
	return on(d - 1)
}

// untoldOf gives the accounts that want to hear and do not know all. An error is of some of them.
func (g *Digester) untoldOf() (all []untold, err error) {
	var scan error
	for q := range g.d.Spool.Queues(spool.QuarantineQueue(""), &scan) {
		if !q.Name.IsQuarantine() {
			break
		}
		if q.Messages == 0 {
			continue
		}
		wants, werr := g.d.Wants(q.Name.Login())
		if werr != nil || !wants {
			err = cmp.Or(err, werr)
			continue
		}
		u := untold{queue: q.Name}
		var rerr error
		if u.told, rerr = g.d.Spool.DigestPosition(q.Name); rerr == nil {
			for m := range g.d.Spool.Messages(q.Name, u.told.UpTo, &rerr) {
				u.since = m.Arrived
				break
			}
		}
		if err = cmp.Or(err, rerr); u.since != 0 {
			all = append(all, u)
		}
	}
	return all, cmp.Or(scan, err)
}

// write queues the letter about all that an account does not know.
func (g *Digester) write(ctx context.Context, u *untold, who People) {
	login := u.queue.Login()
	news, err := g.gather(u)
	if err != nil || news.upto == 0 {
		if err != nil {
			g.d.Log.Error("cannot read quarantine; will retry", "account", login, "error", err)
		}
		return
	}
	c, body := spool.Digest{Queue: u.queue, After: u.told.UpTo, UpTo: news.upto}, []byte(nil)
	echo := g.echoes(news)
	if !echo {
		compose := g.letter
		if words := g.refused(who.To); words != "" {
			g.d.Log.Warn("customer server rejects quarantine digests; omitting message details from this one", "account", login, "words", words)
			compose = g.bare
		}
		if body, err = compose(login, news, who); err != nil {
			g.d.Log.Error("cannot compose quarantine digest; please report this bug", "account", login, "error", err)
			return
		}
		c.Notice = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: who.To, Size: int64(len(body))}
	}
	got, err := g.d.Digest(ctx, c, body)
	switch {
	case err != nil && mail.KindOf(err) == mail.NotFound: // another node was faster, or the account has gone
	case err != nil:
		g.d.Log.Warn("cannot queue quarantine digest; will retry", "account", login, "error", err)
	case echo:
		g.d.Log.Warn("quarantine digests are forwarded back by the contact address and quarantined; change the contact address or allowlist this server", "account", login, "recipients", recipients(who.To))
	case got.ID == 0:
		g.d.Log.Warn("quarantine digest not accepted for any recipient; will retry", "account", login, "recipients", recipients(who.To))
	default:
		g.d.Log.Info("quarantine digest queued", "account", login, "messages", news.count(), "letter", got.ID, "recipients", recipients(who.To))
	}
}

// news is what an account does not know.
type news struct {
	upto               mail.ID // the newest message
	files, apart, spam group
}

// groups are those of a letter, in their order.
func (n *news) groups() []*group { return []*group{&n.files, &n.apart, &n.spam} }

func (n *news) count() (all int) {
	for _, of := range n.groups() {
		all += of.n
	}
	return all
}

// group are messages of one kind.
type group struct {
	n      int
	newest []kept // the newest first
}

// kept is a message with what the filter has said of it.
type kept struct {
	spool.Message
	said policy.Summary

	barred bool // only his provider may release it
}

func (g *Digester) gather(u *untold) (*news, error) {
	out := &news{}
	var err error
	for m := range g.d.Spool.Messages(u.queue, u.told.UpTo, &err) {
		k := kept{Message: m}
		k.said, _, _, _ = policy.CutSummary(m.PrependHeaders)
		of := &out.spam
		switch k.said.Category {
		case policy.CategorySpam:
		case policy.CategoryFile:
			of = &out.files
		default:
			of = &out.apart
		}
		of.n++
		of.newest = append(of.newest, k)
		if len(of.newest) > 2*mostDigested {
			of.newest = slices.Delete(of.newest, 0, len(of.newest)-mostDigested)
		}
		out.upto = m.ID
	}
	for _, of := range out.groups() {
		slices.Reverse(of.newest)
		of.newest = of.newest[:min(len(of.newest), mostDigested)]
		for i := range of.newest {
			of.newest[i].barred = g.barred(&of.newest[i].Message)
		}
	}
	if mail.KindOf(err) == mail.Broken && out.upto != 0 { // of one row: the others are told
		err = nil
	}
	return out, err
}

// barred reports whether somebody would be told in vain to release a message himself.
func (g *Digester) barred(m *spool.Message) bool {
	if g.d.Barred == nil {
		return false
	}
	b, err := g.d.Barred(m)
	return b != policy.Unrestricted || err != nil
}
