package notice

import (
	"context"
	"iter"
	"slices"
	"time"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// problemNoticeDelay is how long a delivery problem must last before a notice is sent. Most problems end sooner,
// with a server restart or a corrected route.
const problemNoticeDelay = 30 * time.Minute

// ProblemNotifier notifies the operator and the customer when mail is queued because a server is misconfigured. It
// sends one notice per problem, and only on the leader.
type ProblemNotifier struct {
	Base
	Spool interface {
		Problems(err *error) iter.Seq[spool.DeliveryProblem]
		Queue(name spool.QueueName) (spool.Queue, bool, error)
	}
	// Commit queues the notice and records it as sent. It returns mail.NotFound if it was already sent or no longer
	// applies.
	Commit CommitFunc[[]spool.QueueName]
	// Recipients returns the operator and the contact responsible for the server.
	Recipients func(operator mail.Address, p *spool.DeliveryProblem) Recipients
}

// Run polls for delivery problems until ctx is done.
func (n *ProblemNotifier) Run(ctx context.Context) error { return n.pollAsLeader(ctx, n.poll) }

func (n *ProblemNotifier) poll(ctx context.Context) {
	var err error
	var outbound []spool.QueueName // queues that share a smarthost get one notice; other smarthosts wait for the next poll
	var first spool.DeliveryProblem
	cutoff := n.Now().Add(-problemNoticeDelay)
	for p := range n.Spool.Problems(&err) {
		isLikeFirst := p.Rejection.Remote == first.Rejection.Remote && p.Rejection.IsPartial == first.Rejection.IsPartial
		switch {
		case ctx.Err() != nil:
			return
		case p.NotifiedAt != 0 || p.Since > cutoff:
		case n.awaitsMail(&p):
		case !p.Queue.IsOutbound():
			n.send(ctx, p, p.Queue)
		case len(outbound) == 0, len(outbound) < spool.MaxNotifyQueues && isLikeFirst:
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
		n.Log.Error("cannot list servers that reject mail; will retry", "error", err)
	}
}

// awaitsMail reports whether the notice is postponed because the queue is empty. A smarthost that rejects all mail is
// always reported, because other queues use it too.
func (n *ProblemNotifier) awaitsMail(p *spool.DeliveryProblem) bool {
	if p.Queue.IsOutbound() && !p.Rejection.IsPartial {
		return false
	}
	q, _, err := n.Spool.Queue(p.Queue)
	return err == nil && q.Messages == 0
}

// send queues one notice about a problem that affects the given queues.
func (n *ProblemNotifier) send(ctx context.Context, p spool.DeliveryProblem, queues ...spool.QueueName) {
	operator := n.Operator()
	log := n.Log.With("queue", p.Queue)
	rcpts := n.Recipients(operator, &p)
	id, ok := n.Commit.send(ctx, log, "server failure notification", queues, composeProblem(n.newDraft(rcpts), &p))
	if !ok {
		return
	}
	event := "server rejects all mail; notification queued"
	if p.Rejection.IsPartial {
		event = "server rejects some mail; notification queued"
	}
	addrs := targetAddresses(rcpts.To)
	log.Info(event, "queues", len(queues), "letter", id, "recipients", addrs)
	if operator != "" && !slices.Contains(addrs, operator) {
		n.Log.Warn("smtpd.postmaster not notified: the mailbox does not exist or is on the failing server", "postmaster", operator)
	}
}

// composeProblem returns the notice about a delivery problem.
func composeProblem(d *draft, p *spool.DeliveryProblem) *draft {
	account := string(p.Queue.Login())
	if account == "" {
		account = "other domains"
		if d.Locale == mailgen.Dutch {
			account = "andere domeinen"
		}
	}
	d.Set("account", account)
	d.Set("remote", p.Rejection.Remote)
	d.setTime("arrived", p.Since)
	kind := "rejecting"
	if p.Rejection.IsPartial {
		kind = "rejecting-some"
	}
	reply := p.Rejection.Reply
	intro := kind + "-intro"
	label := "rejecting-reply"
	quote := reply.String()
	if p.Rejection.IsLocal() {
		intro = "rejecting-intro-connection"
		label = "rejecting-error"
		quote = reply.Text
	}
	advice := "rejecting-" + p.Rejection.Fault().RepairCause().String()
	if p.Rejection.IsPartial && replyclass.Classify(replyclass.Mail, reply).Topic.IsVolume() {
		advice = "rejecting-volume"
	}
	if d.Catalog[advice] == "" {
		advice = "rejecting-" + replyclass.RefineClass(replyclass.Class(p.Rejection.Category), reply).String()
	}
	if d.Catalog[advice] == "" {
		advice = "rejecting-" + replyclass.AllMail.String()
	}
	d.Sections(intro, label)
	d.Paragraph(4, mailgen.Printable(quote, true))
	d.Sections(advice, kind+"-queued")
	return d.finish(kind, "trouble.%d", p.Since)
}
