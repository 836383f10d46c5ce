package notice

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Limits for quota warnings.
const (
	quotaPollInterval = 5 * time.Minute
	maxWarnings       = 500    // per poll, besides those that are due
	maxSummaryScan    = 20_000 // messages per queue that are examined for one warning
	maxLargestListed  = 5
	minFolderPercent  = 10 // share of the examined mail from which a warning names Junk or Trash
)

// QuotaDeps are the dependencies of a QuotaNotifier.
type QuotaDeps struct {
	Base
	Quota interface {
		All(err *error) iter.Seq2[mail.Login, quota.Usage]
		Warnings(err *error) iter.Seq2[mail.Login, quota.Warning]
	}
	Spool interface {
		Queue(name spool.QueueName) (spool.Queue, bool, error)
		Messages(queue spool.QueueName, from mail.ID, err *error) iter.Seq[spool.Message]
	}
	Folders folders.Reader
	// Level returns the level that an account's warnings follow, or the zero Level if the account does not exist.
	Level func(mail.Login) quota.Level
	// Defers reports whether an account defers mail when it is full.
	Defers func(mail.Login) bool
	// IsFrozen reports whether an account is not open in this cluster, and gets no warnings.
	IsFrozen func(mail.Login) bool
	// UserAddress returns the address of a user mailbox, or "" for an account.
	UserAddress func(mail.Login) mail.Address
	// Owners returns the recipients of an account's warnings; see Router.ForQuota.
	Owners func(mail.Login) Recipients
	// Commit queues the notice and records the threshold. It returns mail.NotFound if the threshold no longer
	// applies or is already recorded.
	Commit CommitFunc[Threshold]
}

// Threshold is the quota threshold that an account's usage has reached; see quota.Threshold.
type Threshold struct {
	Login   mail.Login
	Percent int
}

// QuotaNotifier warns customers who approach their quota, once at each threshold (see quota.Threshold). Only the
// leader sends warnings.
type QuotaNotifier struct {
	QuotaDeps

	due, recheck chan struct{} // signal due warnings, and that all accounts need a check; capacity 1
}

// NewQuotaNotifier returns a QuotaNotifier.
func NewQuotaNotifier(d QuotaDeps) *QuotaNotifier {
	return &QuotaNotifier{QuotaDeps: d, due: make(chan struct{}, 1), recheck: make(chan struct{}, 1)}
}

// Wake reports a spool.EffectQuota. If login is empty, as after a leader change, all accounts are checked. Wake never
// blocks.
func (n *QuotaNotifier) Wake(login mail.Login) {
	if login == "" {
		concurrent.Signal(n.recheck)
	} else {
		concurrent.Signal(n.due)
	}
}

// Run sends the warnings that messages have made due, until ctx is done. It also checks all accounts periodically, for
// changed quotas and freed space.
func (n *QuotaNotifier) Run(ctx context.Context) error {
	ticker := time.NewTicker(quotaPollInterval)
	defer ticker.Stop()
	for all := true; ; {
		if n.IsLeader() {
			n.check(ctx, all)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-n.due:
			all = false
		case <-n.recheck:
			all = true
		case <-ticker.C:
			all = true
		}
	}
}

// thresholdChange describes an account whose usage has moved to a higher or lower threshold.
type thresholdChange struct {
	login           mail.Login
	level           quota.Level
	prev, threshold int
}

// check sends the warnings that are due. If all is set, it also compares each account's usage with its last warning.
func (n *QuotaNotifier) check(ctx context.Context, all bool) {
	var changes []thresholdChange
	add := func(login mail.Login, w quota.Warning) {
		c := thresholdChange{login: login, level: w.DueLevel, prev: w.Warned(w.DueLevel), threshold: w.Due}
		if w.Due == 0 {
			if !all || len(changes) >= maxWarnings {
				return
			}
			c.level = n.Level(login)
			c.prev = w.Warned(c.level)
			c.threshold = quota.Threshold(c.level.Used, c.level.Limit, c.prev)
		}
		if c.threshold != c.prev && !n.IsFrozen(login) {
			changes = append(changes, c)
		}
	}
	var err error
	hasRecord := map[mail.Login]bool{}
	for login, w := range n.Quota.Warnings(&err) {
		hasRecord[login] = true
		add(login, w)
	}
	if err == nil && all {
		for login := range n.Quota.All(&err) {
			if !hasRecord[login] {
				add(login, quota.Warning{})
			}
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		n.Log.Error("cannot read quota usage; will retry", "error", err)
		return
	}
	for i := range changes {
		if ctx.Err() != nil {
			return
		}
		n.send(ctx, &changes[i])
	}
}

// send records an account's new threshold, and queues a warning if it has risen.
func (n *QuotaNotifier) send(ctx context.Context, c *thresholdChange) {
	log := n.Log.With("account", c.login)
	var rcpts Recipients
	if c.threshold > c.prev {
		rcpts = n.Owners(c.login)
	}
	switch id, ok := n.Commit.send(ctx, log, "quota warning", Threshold{c.login, c.threshold}, n.compose(c, rcpts)); {
	case !ok:
	case c.threshold < c.prev: // needs no notice
	case len(rcpts.To) == 0:
		log.Warn("no recipient for quota warning: the account has no contact address or mailbox", "percent", c.threshold)
	default:
		log.Info("quota warning queued", "percent", c.threshold, "letter", id, "recipients", targetAddresses(rcpts.To))
	}
}

// usageSummary describes the mail in an account's queue and mailbox, for a quota warning.
type usageSummary struct {
	oldest  mail.Time       // arrival time; 0 if there is no mail
	largest []spool.Message // up to maxLargestListed, largest first

	examined, junk, trash int64 // bytes of the examined messages, and of those in these folders
}

// countFolder adds a message of a mailbox to the size of Junk or Trash.
func (s *usageSummary) countFolder(l *folders.Locator, m *spool.Message) {
	switch f, err := l.Find(m); {
	case err != nil: // the warning matters more than its details
	case f.SpecialUse == folders.Junk:
		s.junk += m.Size
	case f.IsInTrash(l.Folders):
		s.trash += m.Size
	}
}

// summarize adds the messages of a queue to s, and returns its record.
func (n *QuotaNotifier) summarize(s *usageSummary, name spool.QueueName) (spool.Queue, error) {
	q, _, err := n.Spool.Queue(name)
	if err != nil {
		return q, err
	}
	locator, locatorErr := n.Folders.Locator(name.Login())
	scanned := 0
	for m := range n.Spool.Messages(name, 0, &err) {
		if scanned++; scanned == 1 {
			s.oldest = min(cmp.Or(s.oldest, m.Arrived), m.Arrived)
		}
		if scanned > maxSummaryScan {
			break
		}
		s.largest = append(s.largest, m)
		slices.SortStableFunc(s.largest, func(a, b spool.Message) int { return cmp.Compare(b.Size, a.Size) })
		s.largest = s.largest[:min(len(s.largest), maxLargestListed)]
		s.examined += m.Size
		if name.IsMailbox() && locatorErr == nil {
			s.countFolder(&locator, &m)
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return q, err
}

// compose returns the quota warning.
func (n *QuotaNotifier) compose(c *thresholdChange, rcpts Recipients) *draft {
	d := n.newDraft(rcpts)
	if len(rcpts.To) == 0 {
		return d
	}
	var usage usageSummary
	queue, queueErr := n.summarize(&usage, spool.AccountQueue(c.login))
	d.setTime("since", cmp.Or(queue.LastSuccess, usage.oldest)) // without the mailbox
	mailbox, mailboxErr := n.summarize(&usage, spool.MailboxQueue(c.login))
	if d.Err = cmp.Or(queueErr, mailboxErr); d.Err != nil {
		return d
	}
	user := n.UserAddress(c.login)
	d.Set("account", displayName(c.login, user))
	d.Set("percent", fmt.Sprint(int(c.level.Percent())))
	for name, size := range map[string]int64{"used": c.level.Used, "quota": c.level.Limit, "junk": usage.junk, "trash": usage.trash} {
		d.Set(name, mail.Size(size).String())
	}
	d.Set("queue", formatTotals(&queue))
	d.Set("mailbox", formatTotals(&mailbox))
	d.setTime("oldest", usage.oldest)

	outcome := "full-rejects"
	if n.Defers(c.login) {
		outcome = "full-defers"
	}
	d.Section(userVariant("full-intro", user), outcome)
	if c.level.IsMailbox {
		d.Section("full-reserved")
	}
	addUsage(d, &usage, &queue, &mailbox)
	switch {
	case rcpts.omitsPreviews:
		d.Section("full-no-login")
		d.BlankLine()
	case usage.oldest != 0:
		d.Section("full-largest")
		addLargest(d, usage.largest)
	default:
		d.BlankLine()
	}
	closing := []string{"full-oldest", userVariant("full-once", user)}
	if usage.oldest == 0 { // the mail has left since the warning became due
		closing = closing[1:]
	}
	d.Section(closing...)
	return d.finish("full", "full.%d", c.threshold)
}

// formatTotals returns the number and size of a queue's messages.
func formatTotals(q *spool.Queue) string {
	return fmt.Sprintf("%d (%s)", q.Messages, mail.Size(q.Bytes))
}

// addUsage says where the mail is, and how to free the space.
func addUsage(d *draft, usage *usageSummary, queue, mailbox *spool.Queue) {
	minFolderBytes := usage.examined * minFolderPercent / 100
	if usage.junk > minFolderBytes {
		d.Section("full-junk")
	}
	if usage.trash > minFolderBytes {
		d.Section("full-trash")
	}
	if queue.Messages > 0 {
		advice := "full-check-server"
		if queue.Failing {
			advice = "full-unreached"
		}
		d.Section("full-queue", advice, "full-collect")
	}
	if mailbox.Messages > 0 {
		d.Section("full-mailbox")
	}
}

// addLargest lists messages by size, time of arrival and sender.
func addLargest(d *draft, largest []spool.Message) {
	var lines []string
	for _, m := range largest {
		line := fmt.Sprintf("%s, %s", mail.Size(m.Size), mailgen.DisplayTime(m.Arrived))
		if !m.IsSenderUnknown() {
			line += ", " + cmp.Or(string(m.From), "MAILER-DAEMON")
		}
		lines = append(lines, line)
	}
	d.Quote(lines...)
}
