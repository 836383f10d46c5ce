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

// problemNoticeDelay is how long a trouble has lasted before people hear of it: most are over when
// somebody has restarted a server or put a route right.
const problemNoticeDelay = 30 * time.Minute

// ProblemDeps are the parts that an Alarm stands on.
type ProblemDeps struct {
	Hostname string
	Spool    interface {
		Problems(err *error) iter.Seq[spool.DeliveryProblem]
		Queue(name spool.QueueName) (spool.Queue, bool, error)
	}
	// Commit queues a letter and notes that people were told; mail.NotFound: they were before.
	Commit func(ctx context.Context, p spool.NotifyProblems, body []byte) (spool.EnqueueResult, error)
	// Recipients are those who can mend a queue's server, beside the operator.
	Recipients func(operator mail.Address, q spool.QueueName) Recipients
	Now        func() mail.Time
	Log        *slog.Logger
	Clustered  bool // there are other nodes: nobody is told anything before Lead(true)
}

// ProblemNotifier writes to people whose mail waits because their server takes nothing: one letter about
// each trouble. Only the leader's works.
type ProblemNotifier struct {
	deps     ProblemDeps
	leader   atomic.Bool
	operator atomic.Value // mail.Address
}

// NewProblemNotifier makes an Alarm.
func NewProblemNotifier(d ProblemDeps) *ProblemNotifier {
	n := &ProblemNotifier{deps: d}
	n.leader.Store(!d.Clustered)
	n.SetOperator("")
	return n
}

// SetOperator says where the operator reads mail; empty: nowhere.
func (n *ProblemNotifier) SetOperator(to string) { n.operator.Store(mail.Address(to)) }

// Operator is where the operator reads mail; empty: nowhere.
func (n *ProblemNotifier) Operator() mail.Address { return n.operator.Load().(mail.Address) }

// SetLeader says whether this node is the one that writes.
func (n *ProblemNotifier) SetLeader(on bool) { n.leader.Store(on) }

// Run looks for troubles until ctx ends.
func (n *ProblemNotifier) Run(ctx context.Context) error {
	for host.Sleep(ctx, pollInterval) == nil {
		if n.leader.Load() {
			n.poll(ctx)
		}
	}
	return nil
}

func (n *ProblemNotifier) poll(ctx context.Context) {
	var err error
	var outbound []spool.QueueName // to the world: all of them go through one smarthost
	var first spool.DeliveryProblem
	cutoff := n.deps.Now().Add(-problemNoticeDelay)
	for p := range n.deps.Spool.Problems(&err) {
		switch {
		case ctx.Err() != nil:
			return
		case p.NotifiedAt != 0 || p.Since > cutoff:
		case !p.Queue.IsOutbound():
			if q, _, err := n.deps.Spool.Queue(p.Queue); err != nil || q.Messages > 0 { // the next message that waits tells
				n.send(ctx, p, p.Queue)
			}
		case len(outbound) < spool.MaxNotifyQueues:
			if len(outbound) == 0 {
				first = p
			}
			outbound = append(outbound, p.Queue)
		}
	}
	if len(outbound) > 0 {
		n.send(ctx, first, outbound...)
	}
	if err != nil {
		n.deps.Log.Error("cannot list servers that reject all mail; will retry", "error", err)
	}
}

// send queues the letter about a trouble that some queues have.
func (n *ProblemNotifier) send(ctx context.Context, p spool.DeliveryProblem, queues ...spool.QueueName) {
	operator := n.Operator()
	rcpts := n.deps.Recipients(operator, p.Queue)
	c := spool.NotifyProblems{Queues: queues}
	var body []byte
	if len(rcpts.To) > 0 {
		var err error
		if body, err = composeProblem(&p, rcpts, n.deps.Hostname, n.deps.Now()); err != nil {
			n.deps.Log.Error("cannot compose server failure notification; please report this bug", "queue", p.Queue, "error", err)
			return
		}
		c.Notice = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: rcpts.To, Size: int64(len(body))}
	}
	res, err := n.deps.Commit(ctx, c, body)
	switch {
	case mail.KindOf(err) == mail.NotFound && err != nil: // another node was faster, or it is over
	case err != nil:
		n.deps.Log.Warn("cannot queue server failure notification; will retry", "queue", p.Queue, "error", err)
	default:
		n.deps.Log.Info("server rejects all mail; notification queued", "queue", p.Queue, "queues", len(queues), "letter", res.ID, "recipients", targetAddresses(rcpts.To))
		if operator != "" && !slices.Contains(targetAddresses(rcpts.To), operator) {
			n.deps.Log.Warn("smtpd.postmaster not notified: the mailbox does not exist or is on the failing server", "postmaster", operator)
		}
	}
}

// composeProblem is a whole message in plain text.
func composeProblem(p *spool.DeliveryProblem, rcpts Recipients, hostname string, now mail.Time) ([]byte, error) {
	locale := rcpts.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	account := string(p.Queue.Login())
	if account == "" {
		account = "other domains"
		if locale == mailgen.Dutch {
			account = "andere domeinen"
		}
	}
	text := &mailgen.Text{Catalog: catalogs[locale], Host: hostname, Arrived: mailgen.DisplayTime(p.Since), Remote: mailgen.Printable(p.Rejection.Remote, true), Account: mailgen.Printable(account, true)}
	subject, err := text.Sentence("subject-trouble")
	if err != nil {
		return nil, err
	}
	for i, paragraph := range []string{"trouble-intro", "trouble-words", "trouble-" + replyclass.RefineClass(replyclass.Class(p.Rejection.Category), p.Rejection.Reply).String(), "trouble-kept"} {
		if i > 0 {
			text.BlankLine()
		}
		if err := text.Add(0, paragraph); err != nil {
			return nil, err
		}
		if paragraph == "trouble-words" {
			text.Paragraph(4, mailgen.Printable(p.Rejection.Reply.String(), true))
		}
	}
	return buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<trouble.%d.%s@%s>", p.Since, mail.ID(now), hostname), now), nil
}
