package api

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"golang.org/x/sync/errgroup"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// triggersAtOnce are proposed side by side, so that they share log entries.
const triggersAtOnce = 16

func (s *Server) registerQueues(a huma.API) {
	const tag = "queues"
	register(a, forAccount(ofCaller, call("GET", "/queues", tag, "list-queues", "List queues with their age distribution, like qshape, as JSON lines of QueueSummary", ScopeRead)), s.listQueues)
	register(a, forAccount(ofCaller, call("POST", "/queues/retry", tag, "retry-queues", "Retry several or all queues now; returns JSON lines of Progress", ScopeHelp)), s.retryQueues)
	register(a, forAccount(ofQueue, call("GET", "/queues/{kind}/{name}", tag, "get-queue", "Get a queue", ScopeRead)), s.getQueue)
	register(a, forAccount(ofQueue, call("POST", "/queues/{kind}/{name}/hold", tag, "hold-queue", "Put a queue on hold, including mail that arrives later", ScopeAdmin)), s.holdQueue)
	register(a, forAccount(ofQueue, call("POST", "/queues/{kind}/{name}/release", tag, "release-queue", "Release a queue; individually held messages stay on hold", ScopeAdmin)), s.releaseQueue)
	register(a, forAccount(ofQueue, call("POST", "/queues/{kind}/{name}/retry", tag, "retry-queue", "Retry a queue now", ScopeHelp)), s.retryQueue)
}

// QueuePath names a queue.
type QueuePath struct {
	Kind string `path:"kind" enum:"account,mailbox,quarantine,out"`
	Name string `path:"name" doc:"login or domain"`
}

// queue is the name of a queue that can be: its account exists.
func (s *Server) queue(in QueuePath) (spool.QueueName, error) {
	return s.checkQueue(spool.QueueName(in.Kind + "/" + in.Name))
}

func (s *Server) checkQueue(q spool.QueueName) (spool.QueueName, error) {
	switch {
	case q.IsOut():
		d, err := domainNameOf(string(q.Domain()))
		return spool.OutQueue(d), err
	case q.Valid():
		login, err := loginOf(string(q.Login()))
		if err != nil {
			return "", err
		}
		acct, err := s.deps.Node.Directory().Account(login)
		if _, err := found(acct, err, "account", login); err != nil {
			return "", err
		}
		switch {
		case q.IsMailbox():
			return spool.MailboxQueue(login), nil
		case q.IsQuarantine():
			return spool.QuarantineQueue(login), nil
		}
		return spool.AccountQueue(login), nil
	}
	return "", mail.Fail(mail.Invalid, fmt.Sprintf("invalid queue name %q; use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", q))
}

func (s *Server) allQueues(after spool.QueueName, errp *error) iter.Seq[spool.Queue] {
	rd := s.deps.Node.Spool()
	return pages(pageRows, func(last *spool.Queue, err *error) iter.Seq[spool.Queue] {
		if last == nil {
			return rd.Queues(after, err)
		}
		return rd.Queues(last.Name, err)
	}, errp)
}

// queuesQuery says which queues are wanted, and what of them.
type queuesQuery struct {
	Page
	Ages  bool `query:"ages" default:"true" doc:"count messages by age, which scans every message"`
	Empty bool `query:"empty" doc:"include empty queues"`

	State string `query:"state" enum:"quarantine,trash,deleted" doc:"quarantine: the quarantine queues, which are otherwise omitted; trash: removed or bounced mail, by original queue; deleted: mail deleted by customers, by mailbox"`
}

func (s *Server) listQueues(ctx context.Context, in *queuesQuery) (*huma.StreamResponse, error) {
	if in.State == wire.StateDeleted && !callerOf(ctx).seesDeleted() {
		return nil, deletedDenied()
	}
	if wire.InTrash(in.State) {
		return s.listTrash(callerOf(ctx), in), nil
	}
	if login := callerOf(ctx).Account; login != "" {
		return s.listQueuesOf(login, in), nil
	}
	return s.stream(func(emit func(any) error) error {
		all, err := s.newSummaries(s.deps.Node.Now())
		if err != nil {
			return err
		}
		defer all.close()
		left := in.Limit
		after := spool.QueueName(in.After)
		if in.State != "" {
			after = max(after, firstQuarantine)
		}
		for q := range s.allQueues(after, &err) {
			if q.Name.IsQuarantine() && in.State == "" {
				break
			}
			if q.Messages == 0 && !in.Empty {
				continue
			}
			sum, serr := all.of(&q, in.Ages)
			if serr != nil {
				return serr
			}
			if werr := emit(sum); werr != nil {
				return werr
			}
			if left--; left == 0 {
				break
			}
		}
		return err
	}), nil
}

// listQueuesOf lists the queues of one account, and looks at no other.
func (s *Server) listQueuesOf(login mail.Login, in *queuesQuery) *huma.StreamResponse {
	return s.stream(func(emit func(any) error) error {
		left := in.Limit
		names := queuesOf(login)
		if in.State != "" {
			names = []spool.QueueName{spool.QuarantineQueue(login)}
		}
		for _, name := range names {
			q, ok, err := s.deps.Node.Spool().Queue(name)
			if err != nil {
				return err
			}
			if !ok || string(name) <= in.After || q.Messages == 0 && !in.Empty {
				continue
			}
			sum, err := s.summarize(q, in.Ages, s.now())
			if err == nil {
				err = emit(sum)
			}
			if err != nil {
				return err
			}
			if left--; left == 0 {
				break
			}
		}
		return nil
	})
}

func (s *Server) getQueue(_ context.Context, in *QueuePath) (*body[wire.QueueSummary], error) {
	name, err := s.queue(*in)
	if err != nil {
		return nil, err
	}
	q, ok, err := s.deps.Node.Spool().Queue(name)
	if err == nil && !ok {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("no mail has ever been queued for %s", name))
	}
	if err != nil {
		return nil, err
	}
	sum, err := s.summarize(q, true, s.now())
	if err != nil {
		return nil, err
	}
	return &body[wire.QueueSummary]{*sum}, nil
}

func (s *Server) holdQueue(ctx context.Context, in *struct {
	QueuePath
	Body wire.QueueHold
}) (*struct{}, error) {
	name, err := s.queue(in.QueuePath)
	if err != nil {
		return nil, err
	}
	if !name.Pushed() {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("%s is not a delivery queue and cannot be put on hold", name))
	}
	if err := checkUntil(in.Body.Until); err != nil {
		return nil, err
	}
	return nil, s.deps.Node.HoldQueue(ctx, spool.HoldQueue{Queue: name, By: callerOf(ctx).Name, Reason: in.Body.Reason, Until: s.until(in.Body.Until)})
}

// now is the time that rows are compared with.
func (s *Server) now() time.Time { return s.deps.Node.Now().Std() }

// until is a moment that somebody read off his own clock, as a time of the rows:
// these may be ahead of the clock on the wall (see cluster.Node.Now).
func (s *Server) until(t time.Time) mail.Time {
	if t.IsZero() {
		return 0
	}
	if ahead := time.Until(s.now()); ahead > time.Second {
		t = t.Add(ahead)
	}
	return mail.At(t)
}

func checkUntil(t time.Time) error {
	if !t.IsZero() && !t.After(time.Now()) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("until %s is in the past", t.Format(time.RFC3339)))
	}
	return nil
}

func (s *Server) releaseQueue(ctx context.Context, in *QueuePath) (*struct{}, error) {
	name, err := s.queue(*in)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.Node.HoldQueue(ctx, spool.HoldQueue{Queue: name, Release: true, By: callerOf(ctx).Name})
}

func (s *Server) retryQueue(ctx context.Context, in *QueuePath) (*body[wire.Triggered], error) {
	name, err := s.queue(*in)
	if err != nil {
		return nil, err
	}
	asked := s.deps.Node.Now()
	t, err := s.deps.Node.Trigger(ctx, spool.Trigger{Queue: name, Cause: spool.CauseOperator, By: callerOf(ctx).Name})
	if err == nil && t.Denial == spool.NotPushed {
		err = mail.Fail(mail.Invalid, fmt.Sprintf("%s is not a delivery queue and cannot be retried", name))
	}
	if err != nil {
		return nil, err
	}
	state := map[spool.Denial]string{spool.Granted: "due", spool.Taken: "busy", spool.Empty: "empty", spool.Held: "held"}[t.Denial]
	out := wire.Triggered{Messages: t.Messages, State: state}
	if t.Denial == spool.Granted || t.Denial == spool.Taken {
		node, held, err := s.pushing(name, asked)
		if err != nil {
			return nil, err
		}
		if out.Node = node; held {
			out.State = "held"
		}
	}
	return &body[wire.Triggered]{out}, nil
}

// retryQueues counts queues: seen, and done where an attempt is due or at work.
func (s *Server) retryQueues(ctx context.Context, in *struct{ Body wire.QueueRetry }) (*huma.StreamResponse, error) {
	if in.Body.All == (len(in.Body.Queues) > 0) {
		return nil, mail.Fail(mail.Invalid, "either specify queues or set all to true")
	}
	c := callerOf(ctx)
	var names []spool.QueueName
	if in.Body.All && c.Account != "" {
		in.Body.All, names = false, []spool.QueueName{spool.AccountQueue(c.Account)}
	}
	for _, q := range in.Body.Queues {
		if !c.sees(spool.QueueName(strings.ToLower(q)).Login()) {
			return nil, c.notHis()
		}
		name, err := s.checkQueue(spool.QueueName(q))
		if err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return s.progress(func(p *reporter) error {
		if !in.Body.All {
			return s.triggerAll(ctx, p, names)
		}
		var err error
		var some []spool.QueueName
		for q := range s.allQueues("", &err) {
			if q.Messages == 0 || !q.Name.Pushed() {
				continue
			}
			if some = append(some, q.Name); len(some) == pageRows {
				if terr := s.triggerAll(ctx, p, some); terr != nil {
					return terr
				}
				some = some[:0]
			}
		}
		if terr := s.triggerAll(ctx, p, some); terr != nil {
			return terr
		}
		return err
	}), nil
}

func (s *Server) triggerAll(ctx context.Context, p *reporter, names []spool.QueueName) error {
	by := callerOf(ctx).Name
	results := make([]spool.Triggered, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(triggersAtOnce)
	for i, name := range names {
		g.Go(func() (err error) {
			results[i], err = s.deps.Node.Trigger(gctx, spool.Trigger{Queue: name, Cause: spool.CauseOperator, By: by})
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for i, r := range results {
		p.Seen++
		switch r.Denial {
		case spool.Granted, spool.Taken:
			p.Done++
		case spool.Held:
			p.fail(fmt.Sprintf("queue %s is on hold or suspended", names[i]))
		default:
			p.Missing++
		}
	}
	return p.tell()
}
