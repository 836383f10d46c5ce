package notice

import (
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
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// alarmAfter is how long a trouble has lasted before people hear of it: most are over when
// somebody has restarted a server or put a route right.
const alarmAfter = 30 * time.Minute

// AlarmDeps are the parts that an Alarm stands on.
type AlarmDeps struct {
	Hostname string
	Spool    interface {
		Problems(err *error) iter.Seq[spool.DeliveryProblem]
		Queue(name spool.QueueName) (spool.Queue, bool, error)
	}
	// Tell queues a letter and notes that people were told; mail.NotFound: they were before.
	Tell func(ctx context.Context, t spool.NotifyProblems, body []byte) (spool.EnqueueResult, error)
	// People are those who can mend a queue's server, beside the operator.
	People func(operator mail.Address, q spool.QueueName) People
	Now    func() mail.Time
	Log    *slog.Logger
	Follow bool // there are other nodes: nobody is told anything before Lead(true)
}

// Alarm writes to people whose mail waits because their server takes nothing: one letter about
// each trouble. Only the leader's works.
type Alarm struct {
	d        AlarmDeps
	leads    atomic.Bool
	operator atomic.Value // mail.Address
}

// NewAlarm makes an Alarm.
func NewAlarm(d AlarmDeps) *Alarm {
	a := &Alarm{d: d}
	a.leads.Store(!d.Follow)
	a.SetOperator("")
	return a
}

// SetOperator says where the operator reads mail; empty: nowhere.
func (a *Alarm) SetOperator(to string) { a.operator.Store(mail.Address(to)) }

// Operator is where the operator reads mail; empty: nowhere.
func (a *Alarm) Operator() mail.Address { return a.operator.Load().(mail.Address) }

// Lead says whether this node is the one that writes.
func (a *Alarm) Lead(on bool) { a.leads.Store(on) }

// Run looks for troubles until ctx ends.
func (a *Alarm) Run(ctx context.Context) error {
	for host.Sleep(ctx, pollInterval) == nil {
		if a.leads.Load() {
			a.look(ctx)
		}
	}
	return nil
}

func (a *Alarm) look(ctx context.Context) {
	var err error
	var out []spool.QueueName // to the world: all of them go through one smarthost
	var first spool.DeliveryProblem
	before := a.d.Now().Add(-alarmAfter)
	for t := range a.d.Spool.Problems(&err) {
		switch {
		case ctx.Err() != nil:
			return
		case t.NotifiedAt != 0 || t.Since > before:
		case !t.Queue.IsOutbound():
			if q, _, err := a.d.Spool.Queue(t.Queue); err != nil || q.Messages > 0 { // the next message that waits tells
				a.write(ctx, t, t.Queue)
			}
		case len(out) < spool.MaxNotifyQueues:
			if len(out) == 0 {
				first = t
			}
			out = append(out, t.Queue)
		}
	}
	if len(out) > 0 {
		a.write(ctx, first, out...)
	}
	if err != nil {
		a.d.Log.Error("cannot list servers that reject all mail; will retry", "error", err)
	}
}

// write queues the letter about a trouble that some queues have.
func (a *Alarm) write(ctx context.Context, t spool.DeliveryProblem, of ...spool.QueueName) {
	operator := a.Operator()
	who := a.d.People(operator, t.Queue)
	c := spool.NotifyProblems{Queues: of}
	var body []byte
	if len(who.To) > 0 {
		var err error
		if body, err = alarmLetter(&t, who, a.d.Hostname, a.d.Now()); err != nil {
			a.d.Log.Error("cannot compose server failure notification; please report this bug", "queue", t.Queue, "error", err)
			return
		}
		c.Notice = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: who.To, Size: int64(len(body))}
	}
	got, err := a.d.Tell(ctx, c, body)
	switch {
	case mail.KindOf(err) == mail.NotFound && err != nil: // another node was faster, or it is over
	case err != nil:
		a.d.Log.Warn("cannot queue server failure notification; will retry", "queue", t.Queue, "error", err)
	default:
		a.d.Log.Info("server rejects all mail; notification queued", "queue", t.Queue, "queues", len(of), "letter", got.ID, "recipients", recipients(who.To))
		if operator != "" && !slices.Contains(recipients(who.To), operator) {
			a.d.Log.Warn("smtpd.postmaster not notified: the mailbox does not exist or is on the failing server", "postmaster", operator)
		}
	}
}

// alarmLetter is a whole message in plain text.
func alarmLetter(t *spool.DeliveryProblem, who People, hostname string, now mail.Time) ([]byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	account := string(t.Queue.Login())
	if account == "" {
		account = "other domains"
		if locale == mailgen.Dutch {
			account = "andere domeinen"
		}
	}
	l := &mailgen.Text{Catalog: sentences[locale], Host: hostname, Arrived: mailgen.DisplayTime(t.Since), Remote: mailgen.Printable(t.Rejection.Remote, true), Account: mailgen.Printable(account, true)}
	subject, err := l.Sentence("subject-trouble")
	if err != nil {
		return nil, err
	}
	for i, paragraph := range []string{"trouble-intro", "trouble-words", "trouble-" + replyclass.RefineClass(replyclass.Class(t.Rejection.Category), t.Rejection.Reply).String(), "trouble-kept"} {
		if i > 0 {
			l.BlankLine()
		}
		if err := l.Add(0, paragraph); err != nil {
			return nil, err
		}
		if paragraph == "trouble-words" {
			l.Paragraph(4, mailgen.Printable(t.Rejection.Reply.String(), true))
		}
	}
	return buildMessage(l, locale, who, subject, fmt.Sprintf("<trouble.%d.%s@%s>", t.Since, mail.ID(now), hostname), now), nil
}
