package queues

import (
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"golang.org/x/sync/errgroup"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxConcurrentTriggers is how many triggers are proposed concurrently, so that they can share Raft log entries.
const maxConcurrentTriggers = 16

// Handler lists, holds, releases and retries queues.
type Handler struct {
	Node Node

	Search     *Search
	Streams    *endpoint.Streamer
	Summarizer *Summarizer
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "queues")
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/queues", "list-queues",
		"List queues with their age distribution, like qshape, as JSON lines of QueueSummary", h.listQueues)
	g.WithReadScope().Handle("GET", "/queues/preview", "preview-queues",
		"Get the totals and the largest queues without reading every message", h.previewQueues)
	g.ForAccount(endpoint.ByCaller).WithScope(endpoint.ScopeHelpdesk).Handle("POST", "/queues/retry", "retry-queues",
		"Retry several or all queues now; returns JSON lines of Progress", h.retryQueues)
	g.ForAccount(endpoint.ByQueue).WithReadScope().Handle("GET", "/queues/{kind}/{name}", "get-queue", "Get a queue", h.getQueue)
	g.ForAccount(endpoint.ByQueue).ForSupport().Handle("POST", "/queues/{kind}/{name}/hold", "hold-queue",
		"Put a queue on hold, including mail that arrives later", h.holdQueue)
	g.ForAccount(endpoint.ByQueue).ForSupport().Handle("POST", "/queues/{kind}/{name}/release", "release-queue",
		"Release a queue; individually held messages stay on hold", h.releaseQueue)
	g.ForAccount(endpoint.ByQueue).WithScope(endpoint.ScopeHelpdesk).Handle("POST", "/queues/{kind}/{name}/retry", "retry-queue",
		"Retry a queue now", h.retryQueue)
}

// QueuePath holds the path parameters that identify a queue.
type QueuePath struct {
	Kind string `path:"kind" enum:"account,mailbox,quarantine,out"`
	Name string `path:"name" doc:"login or domain"`
}

// queueFromPath returns the normalized name of the queue in a path. The queue's account, if it has one, must exist.
func (h *Handler) queueFromPath(in QueuePath) (spool.QueueName, error) {
	return h.checkQueue(spool.QueueName(in.Kind + "/" + in.Name))
}

func (h *Handler) checkQueue(q spool.QueueName) (spool.QueueName, error) {
	switch {
	case q.IsOutbound():
		d, err := endpoint.ParseDomain(string(q.Domain()))
		return spool.OutboundQueue(d), err
	case q.Valid():
		login, err := endpoint.ParseLogin(string(q.Login()))
		if err != nil {
			return "", err
		}
		acct, err := h.Node.Directory().Account(login)
		if _, err := endpoint.RequireFound(acct, err, "account", login); err != nil {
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
	return "", mail.Failf(mail.Invalid, "invalid queue name %q; use account/LOGIN, mailbox/LOGIN, quarantine/LOGIN or out/DOMAIN", q)
}

// AllQueues yields the queues whose names sort after the given one, reading them in pages.
func AllQueues(rd spool.Reader, after spool.QueueName, errp *error) iter.Seq[spool.Queue] {
	return paginateQueues(rd.Queues, after, errp)
}

func paginateQueues(scan func(spool.QueueName, *error) iter.Seq[spool.Queue], after spool.QueueName, errp *error) iter.Seq[spool.Queue] {
	return endpoint.Paginate(endpoint.PageSize, func(last *spool.Queue, err *error) iter.Seq[spool.Queue] {
		if last == nil {
			return scan(after, err)
		}
		return scan(last.Name, err)
	}, errp)
}

// queuesQuery holds the query parameters of the queue list.
type queuesQuery struct {
	endpoint.Page
	Ages  bool `query:"ages" default:"true" doc:"count messages by age, which scans every message"`
	Empty bool `query:"empty" doc:"include empty queues"`

	State string `query:"state" enum:"quarantine,trash,deleted" doc:"quarantine: the quarantine queues, which are otherwise omitted; trash: removed or bounced mail, by original queue; deleted: mail deleted by customers, by mailbox"`
}

func (h *Handler) listQueues(ctx context.Context, in *queuesQuery) (*huma.StreamResponse, error) {
	if in.State == wire.StateDeleted && !endpoint.CallerOf(ctx).CanSeeDeleted() {
		return nil, deletedDeniedError()
	}
	if wire.InTrash(in.State) {
		return h.Search.listTrash(endpoint.CallerOf(ctx), in), nil
	}
	if c := endpoint.CallerOf(ctx); c.Account != "" {
		return h.listAccountQueues(c, in), nil
	}
	return h.Streams.Stream(func(emit func(any) error) error {
		scanner, err := h.Summarizer.NewScanner(h.Node.Now())
		if err != nil {
			return err
		}
		defer scanner.Close()
		remaining := in.Limit
		after := spool.QueueName(in.After)
		if in.State != "" {
			after = max(after, FirstQuarantine)
		}
		for q := range AllQueues(h.Node.Spool(), after, &err) {
			if q.Name.IsQuarantine() && in.State == "" {
				break
			}
			if q.Messages == 0 && !in.Empty {
				continue
			}
			sum, serr := scanner.Summarize(&q, in.Ages)
			if serr != nil {
				return serr
			}
			if werr := emit(sum); werr != nil {
				return werr
			}
			if remaining--; remaining == 0 {
				break
			}
		}
		return err
	}), nil
}

// listAccountQueues lists the queues of one account without scanning any others.
func (h *Handler) listAccountQueues(c endpoint.Caller, in *queuesQuery) *huma.StreamResponse {
	return h.Streams.Stream(func(emit func(any) error) error {
		remaining := in.Limit
		names := AccountQueues(c.Account)
		if in.State != "" {
			names = []spool.QueueName{spool.QuarantineQueue(c.Account)}
		}
		for _, name := range names {
			q, ok, err := h.Node.Spool().Queue(name)
			if err != nil {
				return err
			}
			if !ok || string(name) <= in.After || q.Messages == 0 && !in.Empty {
				continue
			}
			sum, err := h.Summarizer.Summarize(c, q, in.Ages, h.Node.Now().Std())
			if err == nil {
				err = emit(sum)
			}
			if err != nil {
				return err
			}
			if remaining--; remaining == 0 {
				break
			}
		}
		return nil
	})
}

func (h *Handler) getQueue(ctx context.Context, in *QueuePath) (*endpoint.Response[wire.QueueSummary], error) {
	name, err := h.queueFromPath(*in)
	if err != nil {
		return nil, err
	}
	q, ok, err := h.Node.Spool().Queue(name)
	if err == nil && !ok {
		err = mail.Failf(mail.NotFound, "no mail has ever been queued for %s", name)
	}
	if err != nil {
		return nil, err
	}
	sum, err := h.Summarizer.Summarize(endpoint.CallerOf(ctx), q, true, h.Node.Now().Std())
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(*sum), nil
}

func (h *Handler) holdQueue(ctx context.Context, in *struct {
	QueuePath
	Body wire.QueueHold
}) (*WarningResponse, error) {
	name, err := h.queueFromPath(in.QueuePath)
	if err != nil {
		return nil, err
	}
	if !name.IsPushed() {
		return nil, mail.Failf(mail.Invalid, "%s is not a delivery queue and cannot be put on hold", name)
	}
	if err := endpoint.CheckUntil(in.Body.Until); err != nil {
		return nil, err
	}
	p := pauseChecker{h.Node, endpoint.CallerOf(ctx)}
	until := endpoint.StateTime(h.Node.Now(), in.Body.Until)
	old, _, _ := h.Node.Spool().Queue(name) // the command reports a damaged record
	if err := h.Node.HoldQueue(ctx, spool.HoldQueue{Queue: name, By: p.caller.Name, Reason: in.Body.Reason, Until: until}); err != nil {
		return nil, err
	}
	return &WarningResponse{append(p.gaps(name, queuePause{holdCommand, in.Body.Until}), p.replacedPause(old.Hold, until)...)}, nil
}

func (h *Handler) releaseQueue(ctx context.Context, in *QueuePath) (*releaseResponse, error) {
	name, err := h.queueFromPath(*in)
	if err != nil {
		return nil, err
	}
	p := pauseChecker{h.Node, endpoint.CallerOf(ctx)}
	old, _, err := h.Node.Spool().Queue(name)
	if old.Hold != nil || err != nil { // the command reports a damaged record
		err = h.Node.HoldQueue(ctx, spool.HoldQueue{Queue: name, Release: true, By: p.caller.Name})
	}
	if err != nil {
		return nil, err
	}
	return &releaseResponse{p.scopePauses(spool.SuspensionScope(name)), !IsHoldActive(old.Hold, h.Node.Now())}, nil
}

// retryResponse is the response to the retry of a queue.
type retryResponse struct {
	Warnings []string `header:"Bsmtpd-Warning" doc:"what stops the mail, if the state is held"`
	Body     wire.Triggered
}

func (h *Handler) retryQueue(ctx context.Context, in *QueuePath) (*retryResponse, error) {
	name, err := h.queueFromPath(*in)
	if err != nil {
		return nil, err
	}
	if !name.IsPushed() {
		return nil, mail.Failf(mail.Invalid, "%s is not a delivery queue and cannot be retried", name)
	}
	return h.trigger(ctx, name)
}

// trigger makes a queue due, and reports whether any of its mail will be tried. The state is empty unless the queue is pushed.
func (h *Handler) trigger(ctx context.Context, name spool.QueueName) (*retryResponse, error) {
	p := pauseChecker{h.Node, endpoint.CallerOf(ctx)}
	requestedAt := h.Node.Now()
	c := spool.Trigger{Queue: name, Cause: spool.CauseOperator}
	if _, held, _ := h.Summarizer.PushStatus(name, requestedAt); !held { // the audit log omits a retry that cannot happen
		c.By = p.caller.Name
	}
	t, err := command.Propose(ctx, h.Node, c)
	state := map[spool.Denial]string{spool.Granted: "due", spool.AlreadyClaimed: "busy", spool.Empty: "empty", spool.Held: "held"}[t.Denial]
	out := &retryResponse{Body: wire.Triggered{Messages: t.Messages, State: state}}
	if err != nil || t.Denial == spool.Empty {
		return out, err
	}
	var held bool
	if out.Body.Node, held, err = h.Summarizer.PushStatus(name, requestedAt); held && name.IsPushed() {
		out.Body.State, out.Warnings = "held", append(p.queuePauses(name), p.messagePauses(name)...)
	}
	return out, err
}

// retryQueues triggers delivery for several or all queues. The progress counts queues, not messages. A queue counts
// as done if an attempt is now due or already running.
func (h *Handler) retryQueues(ctx context.Context, in *struct{ Body wire.QueueRetry }) (*huma.StreamResponse, error) {
	if in.Body.All == (len(in.Body.Queues) > 0) {
		return nil, mail.Fail(mail.Invalid, "either specify queues or set all to true")
	}
	c := endpoint.CallerOf(ctx)
	var names []spool.QueueName
	if in.Body.All && c.Account != "" {
		in.Body.All, names = false, []spool.QueueName{spool.AccountQueue(c.Account)}
	}
	for _, q := range in.Body.Queues {
		if !c.CanSee(spool.QueueName(strings.ToLower(q)).Login()) {
			return nil, c.NotFoundError()
		}
		name, err := h.checkQueue(spool.QueueName(q))
		if err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return h.Streams.Progress(func(p *endpoint.Reporter) error {
		if !in.Body.All {
			return h.triggerAll(ctx, p, names)
		}
		var err error
		var batch []spool.QueueName
		for q := range AllQueues(h.Node.Spool(), "", &err) {
			if q.Messages == 0 || !q.Name.IsPushed() {
				continue
			}
			if batch = append(batch, q.Name); len(batch) == endpoint.PageSize {
				if terr := h.triggerAll(ctx, p, batch); terr != nil {
					return terr
				}
				batch = batch[:0]
			}
		}
		if terr := h.triggerAll(ctx, p, batch); terr != nil {
			return terr
		}
		return err
	}), nil
}

func (h *Handler) triggerAll(ctx context.Context, p *endpoint.Reporter, names []spool.QueueName) error {
	results := make([]*retryResponse, len(names))
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(maxConcurrentTriggers)
	for i, name := range names {
		g.Go(func() (err error) {
			results[i], err = h.trigger(gctx, name)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for i, r := range results {
		p.Seen++
		switch r.Body.State {
		case "due", "busy":
			p.Done++
		case "held":
			p.Warnings = addWarnings(p.Warnings, r.Warnings...)
			p.Fail(fmt.Sprintf("queue %s is on hold or suspended", names[i]))
		default:
			p.Missing++
		}
	}
	return p.SendIfDue()
}
