package notice

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// Bounds of warnings about quotas.
const (
	weighEvery  = 5 * time.Minute
	maxWarnings = 500    // of one look
	maxWeighed  = 20_000 // messages of a queue that are looked at for one letter
	largestTold = 5
)

// WarnerDeps are the parts that a Warner stands on.
type WarnerDeps struct {
	Hostname string
	Quota    interface {
		All(err *error) iter.Seq2[mail.Login, quota.Usage]
		Warnings(err *error) iter.Seq2[mail.Login, quota.Warning]
	}
	Spool interface {
		Queue(name spool.QueueName) (spool.Queue, bool, error)
		Messages(queue spool.QueueName, from mail.ID, err *error) iter.Seq[spool.Message]
	}
	// Limit is an account's quota in bytes; 0: there is no such account.
	Limit func(mail.Login) int64
	// Owners are the account's mailbox and contact.
	Owners func(mail.Login) People
	// Warn queues a letter and notes the mark; mail.NotFound: it is not so any more, or was told.
	Warn   func(ctx context.Context, login mail.Login, mark int, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Now    func() mail.Time
	Log    *slog.Logger
	Follow bool // there are other nodes: nobody is told anything before Lead(true)
}

// Warner writes to customers whose mail fills their quota, once at each mark (quota.Threshold). Only
// the leader's works.
type Warner struct {
	d     WarnerDeps
	leads atomic.Bool
}

// NewWarner makes a Warner.
func NewWarner(d WarnerDeps) *Warner {
	w := &Warner{d: d}
	w.leads.Store(!d.Follow)
	return w
}

// Lead says whether this node is the one that writes.
func (w *Warner) Lead(on bool) { w.leads.Store(on) }

// Run looks at all quotas until ctx ends.
func (w *Warner) Run(ctx context.Context) error {
	for host.Sleep(ctx, weighEvery) == nil {
		if w.leads.Load() {
			w.look(ctx)
		}
	}
	return nil
}

// fullness is an account that has come to another mark.
type fullness struct {
	login       mail.Login
	used, limit int64
	was, mark   int
}

func (w *Warner) look(ctx context.Context) {
	var werr, err error
	stood := map[mail.Login]int{}
	for login, at := range w.d.Quota.Warnings(&werr) {
		stood[login] = at.Threshold
	}
	var news []fullness
	add := func(login mail.Login, used int64) {
		f := fullness{login: login, used: used, limit: w.d.Limit(login), was: stood[login]}
		if f.mark = quota.Threshold(f.used, f.limit, f.was); f.mark != f.was && len(news) < maxWarnings {
			news = append(news, f)
		}
		delete(stood, login)
	}
	for login, use := range w.d.Quota.All(&err) {
		add(login, use.Bytes)
	}
	if werr != nil || err != nil && mail.KindOf(err) != mail.Broken {
		w.d.Log.Error("cannot read quota usage; will retry", "error", cmp.Or(werr, err))
		return
	}
	if err == nil { // those whose mail has all gone
		for login := range stood {
			add(login, 0)
		}
	}
	for i := range news {
		if ctx.Err() != nil {
			return
		}
		w.write(ctx, &news[i])
	}
}

// write tells an account of its mark, or only notes that there is room again.
func (w *Warner) write(ctx context.Context, f *fullness) {
	var letter spool.Enqueue
	var body []byte
	who := People{}
	if f.mark > f.was {
		if who = w.d.Owners(f.login); len(who.To) > 0 {
			var err error
			if body, err = w.letter(f, who); err != nil {
				w.d.Log.Error("cannot compose quota warning; please report this bug", "account", f.login, "error", err)
				return
			}
			letter = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: who.To, Size: int64(len(body))}
		}
	}
	got, err := w.d.Warn(ctx, f.login, f.mark, letter, body)
	switch {
	case err != nil && mail.KindOf(err) == mail.NotFound: // another node was faster, or it is over
	case err != nil:
		w.d.Log.Warn("cannot queue quota warning; will retry", "account", f.login, "error", err)
	case f.mark > f.was && len(who.To) == 0:
		w.d.Log.Warn("no recipient for quota warning: the account has no contact address or mailbox", "account", f.login, "percent", f.mark)
	case f.mark > f.was:
		w.d.Log.Info("quota warning queued", "account", f.login, "percent", f.mark, "letter", got.ID, "recipients", recipients(who.To))
	}
}

// holding is what a queue holds, with what is worth telling of it.
type holding struct {
	spool.Queue
	oldest  mail.Time
	largest []spool.Message
}

func (w *Warner) weigh(name spool.QueueName) (holding, error) {
	q, _, err := w.d.Spool.Queue(name)
	h := holding{Queue: q}
	if err != nil {
		return h, err
	}
	n := 0
	for m := range w.d.Spool.Messages(name, 0, &err) {
		if n++; n == 1 {
			h.oldest = m.Arrived
		}
		if n > maxWeighed {
			break
		}
		h.largest = largest(h.largest, m)
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return h, err
}

// largest keeps the largest messages, the largest first.
func largest(list []spool.Message, more ...spool.Message) []spool.Message {
	list = append(list, more...)
	slices.SortStableFunc(list, func(a, b spool.Message) int { return cmp.Compare(b.Size, a.Size) })
	return list[:min(len(list), largestTold)]
}

// letter is a whole message in plain text.
func (w *Warner) letter(f *fullness, who People) ([]byte, error) {
	waits, err := w.weigh(spool.AccountQueue(f.login))
	if err != nil {
		return nil, err
	}
	box, err := w.weigh(spool.MailboxQueue(f.login))
	if err != nil {
		return nil, err
	}
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	oldest, since := waits.oldest, cmp.Or(waits.LastSuccess, waits.oldest)
	if oldest == 0 || box.oldest != 0 && box.oldest < oldest {
		oldest = box.oldest
	}
	sum := func(h *holding) string { return fmt.Sprintf("%d (%s)", h.Queue.Messages, mail.Size(h.Bytes)) }
	l := &mailgen.Text{Catalog: sentences[locale], Host: w.d.Hostname, Account: mailgen.Printable(string(f.login), true), Placeholders: []string{
		"{percent}", fmt.Sprint(int(float64(f.used) / float64(f.limit) * 100)), "{used}", mail.Size(f.used).String(), "{quota}", mail.Size(f.limit).String(),
		"{queue}", sum(&waits), "{mailbox}", sum(&box), "{oldest}", mailgen.DisplayTime(oldest), "{since}", mailgen.DisplayTime(since)}}
	subject, err := l.Sentence("subject-full")
	if err != nil {
		return nil, err
	}
	paragraphs := [][]string{{"full-intro"}}
	if waits.Queue.Messages > 0 {
		paragraphs = append(paragraphs, []string{"full-queue", map[bool]string{true: "full-unreached", false: "full-waits"}[waits.Failing], "full-collect"})
	}
	if box.Queue.Messages > 0 {
		paragraphs = append(paragraphs, []string{"full-mailbox"})
	}
	for _, p := range append(paragraphs, []string{"full-largest"}) {
		if err := l.Add(0, p...); err != nil {
			return nil, err
		}
		l.BlankLine()
	}
	for _, m := range largest(waits.largest, box.largest...) {
		l.Paragraph(4, mailgen.Printable(fmt.Sprintf("%s, %s, %s", mail.Size(m.Size), mailgen.DisplayTime(m.Arrived), cmp.Or(string(m.From), "MAILER-DAEMON")), true))
	}
	l.BlankLine()
	if err := l.Add(0, "full-oldest", "full-once"); err != nil {
		return nil, err
	}
	now := w.d.Now()
	return buildMessage(l, locale, who, subject, fmt.Sprintf("<full.%d.%s@%s>", f.mark, mail.ID(now), w.d.Hostname), now), nil
}
