// Package rescan checks the mail that waits in push queues again: for spam after training, and for viruses daily and
// after clamd has loaded new signatures. The leader does this in the background, and any node on request.
//
// A rescan only reads, and proposes one command for each verdict that changes. It never claims a queue, so it does
// not delay other mail. Its progress is not stored. See doc/design/filter.md.
package rescan

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Limits on the work of one node.
const (
	scansPerSecond = 200
	scanBurst      = 500
	bytesPerScan   = 100_000 // a larger message counts as several scans

	signaturePollInterval = 10 * time.Second

	recallPollInterval = 100 * time.Millisecond // between two commands to hold a virus that a session has yet to give up
	maxRecallWait      = 5 * time.Second

	// dailyInterval is the time between two automatic virus scans of a message. It is also the minimum for spam if the
	// body is in the object store.
	dailyInterval = 24 * time.Hour

	maxDailyNotices = 10 // about viruses, per account
)

// Cluster reads the replicated state and commits commands. cluster.Node implements it.
type Cluster interface {
	Spool() spool.Reader
	Folders() folders.Reader
	Directory() directory.Reader
	Now() mail.Time
	RecordRescan(ctx context.Context, c spool.ChangeVerdict, by string, notice spool.Enqueue, body []byte) error
}

// Filter judges stored messages. filter.Filter implements it.
type Filter interface {
	SpamNews(mail.Login) (policy.SpamNews, error)
	RescanSpam(context.Context, *spool.Message) (spool.ChangeVerdict, error)
	VirusSignatures(context.Context) (string, error)
	RescanVirus(context.Context, *spool.Message) (spool.ChangeVerdict, error)
}

// Deps are the dependencies of a Rescanner.
type Deps struct {
	Cluster Cluster
	Filter  Filter

	// VirusNotice composes the notice that a message is held. isLast means that no further one is sent for a day.
	VirusNotice func(m *spool.Message, virus string, isLast bool) (spool.Enqueue, []byte, error)

	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // if set, nothing is rescanned in the background before SetLeader(true)
}

// Rescanner checks waiting mail again. Create it with New, then call Run.
type Rescanner struct {
	deps     Deps
	limiter  *rate.Limiter
	results  *prometheus.CounterVec
	isLeader atomic.Bool
	spam     *walker
	viruses  *walker

	signaturesChanged atomic.Int64 // a mail.Time; 0 without clamd, and beforeAllMail until this process has seen a change

	mu           sync.Mutex // guards the following fields; never held while blocking
	notices      map[mail.Login]int
	noticesSince mail.Time
}

// resultLabels holds the metric label of each spool.RescanVerdict.
var resultLabels = [...]string{
	spool.Unchanged:    "unchanged",
	spool.FoundSpam:    "spam",
	spool.FoundNotSpam: "not_spam",
	spool.FoundVirus:   "virus",
	spool.FoundClean:   "clean",
}

const failedLabel = "failed"

// New returns a Rescanner and registers its metrics.
func New(d Deps) *Rescanner {
	r := &Rescanner{deps: d, limiter: rate.NewLimiter(scansPerSecond, scanBurst)}
	r.results = d.Metrics.CounterVecWithValues("filter_rescans_total", "Checks of waiting mail for spam or viruses, by result.",
		"result", append(resultLabels[:], failedLabel)...)
	r.isLeader.Store(!d.Clustered)
	r.spam = newWalker(r, check{news: r.spamNews, applies: policy.MayRescanSpam, scan: d.Filter.RescanSpam})
	r.viruses = newWalker(r, check{news: r.virusNews, scan: d.Filter.RescanVirus, isDaily: true, includesHeld: true})
	return r
}

// SetLeader sets whether this node rescans in the background.
func (r *Rescanner) SetLeader(on bool) { r.isLeader.Store(on) }

// Trained reports a spool.EffectTraining, so that the account's queue is rescanned first. It never blocks.
func (r *Rescanner) Trained(login mail.Login) {
	if login != "" && r.isLeader.Load() { // news for all accounts is polled
		r.spam.prefer(spool.AccountQueue(login))
	}
}

// Run rescans in the background until ctx is done. Spam and viruses are checked separately, because clamd is slow.
func (r *Rescanner) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { r.spam.run(ctx) })
	wg.Go(func() { r.viruses.run(ctx) })
	r.watchSignatures(ctx)
	wg.Wait()
	return nil
}

// beforeAllMail is the assumed time of clamd's first signatures, so that they cause only the daily scans.
const beforeAllMail = 1

// watchSignatures records when clamd's official signatures change. Followers poll too, so that a new leader knows of a
// recent change.
func (r *Rescanner) watchSignatures(ctx context.Context) {
	known := ""
	for {
		version, err := r.deps.Filter.VirusSignatures(ctx)
		if err == nil && version != "" { // the filter reports an unavailable scanner
			if known == "" {
				r.signaturesChanged.Store(beforeAllMail)
			} else if version != known {
				r.signaturesChanged.Store(int64(r.deps.Cluster.Now()))
			}
			known = version
		}
		if host.Sleep(ctx, signaturePollInterval) != nil {
			return
		}
	}
}

func (r *Rescanner) spamNews(login mail.Login) (news, error) {
	spam, err := r.deps.Filter.SpamNews(login)
	return news{spam: spam}, err
}

func (r *Rescanner) virusNews(mail.Login) (news, error) {
	return news{signaturesChanged: mail.Time(r.signaturesChanged.Load())}, nil
}

// queueState says whether the mail in a queue can be rescanned.
type queueState int

const (
	exempt  queueState = iota // it is not the push queue of a filtered account, is empty, or the account is being moved
	held                      // the whole queue is on hold, so it is checked only for viruses
	inUse                     // it is being delivered or fetched
	waiting                   // it can be rescanned now
)

func (r *Rescanner) stateOf(name spool.QueueName) (queueState, error) {
	if !name.IsAccount() {
		return exempt, nil
	}
	cl := r.deps.Cluster
	account, err := cl.Directory().Account(name.Login())
	if err != nil || account == nil || !account.Filtered {
		return exempt, err
	}
	move, err := cl.Directory().MoveState(name.Login())
	if err != nil || move != directory.NotMoving {
		return exempt, err
	}
	q, _, err := cl.Spool().Queue(name)
	if err != nil || q.Messages == 0 {
		return exempt, err
	}
	leasedUntil, err := folders.LeasedUntil(cl.Folders().R, name)
	now := cl.Now()
	switch isHeld, isClaimed := q.Locks(now); {
	case isClaimed, leasedUntil > now:
		return inUse, err
	case isHeld:
		return held, err
	}
	return waiting, err
}

// scanFunc checks one message for spam or for viruses.
type scanFunc func(context.Context, *spool.Message) (spool.ChangeVerdict, error)

// scan runs one check when the rate limit allows it. It returns mail.NotFound if the message has left the queue.
func (r *Rescanner) scan(ctx context.Context, check scanFunc, m *spool.Message) (spool.ChangeVerdict, error) {
	if err := r.limiter.WaitN(ctx, int(min(1+m.Size/bytesPerScan, scanBurst))); err != nil {
		return spool.ChangeVerdict{}, err
	}
	change, err := check(ctx, m)
	if err == nil {
		r.results.WithLabelValues(resultLabels[change.Verdict]).Inc()
		return change, nil
	}
	if _, ok, readErr := r.deps.Cluster.Spool().Message(m.Queue, m.ID); readErr == nil && !ok {
		return spool.ChangeVerdict{}, errGone
	}
	r.results.WithLabelValues(failedLabel).Inc()
	return spool.ChangeVerdict{}, errors.New(err.Error()) // its kind concerns the scan, and must not be taken for the command's
}

var errGone = mail.Fail(mail.NotFound, "the message has left the queue")

// commit applies a changed verdict. For its errors, see spool.ChangeVerdict.Apply.
func (r *Rescanner) commit(ctx context.Context, m *spool.Message, change spool.ChangeVerdict, by string) (err error) {
	var notice spool.Enqueue
	var body []byte
	login := m.Queue.Login()
	if change.Verdict == spool.FoundVirus {
		if sent := r.countNotices(login, 0); sent < maxDailyNotices {
			notice, body, err = r.deps.VirusNotice(m, change.Virus, sent == maxDailyNotices-1)
		}
		if err != nil {
			return err
		}
	}
	record := func() error { return r.deps.Cluster.RecordRescan(ctx, change, by, notice, body) }
	if err = record(); change.Verdict == spool.FoundVirus {
		err = r.awaitHold(ctx, change, err, record)
	}
	if err != nil {
		return err
	}
	if body != nil {
		r.countNotices(login, 1)
	}
	r.deps.Log.Info("waiting message rescanned", "id", m.ID, "queue", m.Queue, "result", resultLabels[change.Verdict],
		"score", float64(change.Score)/100, "virus", change.Virus)
	return nil
}

// awaitHold repeats the command that holds a virus until the delivery session has confirmed the recall. err is the
// result of the first command.
func (r *Rescanner) awaitHold(ctx context.Context, change spool.ChangeVerdict, err error, record func() error) error {
	for waited := time.Duration(0); err == nil; waited += recallPollInterval {
		m, ok, readErr := r.deps.Cluster.Spool().Message(change.Item.Queue, change.Item.ID)
		switch {
		case readErr != nil, m.Hold.IsForVirus():
			return readErr
		case !ok:
			err = errGone
		case waited >= maxRecallWait:
			err = spool.ErrInTransit
		default:
			if err = host.Sleep(ctx, recallPollInterval); err == nil {
				err = record()
			}
		}
	}
	r.deps.Log.Warn("a rescan has found a virus, but cannot hold the message now", "id", change.Item.ID, "queue", change.Item.Queue,
		"virus", change.Virus, "error", err)
	return err
}

// countNotices adds n to the number of virus notices that this node has sent to an account today, and returns the sum.
func (r *Rescanner) countNotices(login mail.Login, n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.deps.Cluster.Now(); r.notices == nil || now >= r.noticesSince.Add(dailyInterval) {
		r.notices = map[mail.Login]int{}
		r.noticesSince = now
	}
	r.notices[login] += n
	return r.notices[login]
}
