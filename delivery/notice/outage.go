package notice

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/account/outage"
	"bsmtpd/account/recipient"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/spool"
)

// Limits for outage notices.
const (
	maxOutageReports = 100 // per poll
	maxListedRoutes  = 5   // in one notice
)

// OutageDeps are the dependencies of an OutageNotifier.
type OutageDeps struct {
	Hostname  string
	Outages   *outage.Scanner
	Router    Router
	Env       func() outage.Env
	PortalURL func() string // returns "" if there is no portal
	// Commit records the report and queues its notice. It returns mail.NotFound if the report is already recorded or no
	// longer due.
	Commit    func(ctx context.Context, r outage.Report, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Log       *slog.Logger
	Clustered bool // if set, no notice is sent before SetLeader(true)
}

// OutageNotifier notifies customers that their server is down, and that delivery has resumed. Package outage decides
// when. Only the leader sends the notices.
type OutageNotifier struct {
	deps          OutageDeps
	leader        atomic.Bool
	isWithholding bool // the last poll suspected the provider's network
}

// NewOutageNotifier returns an OutageNotifier.
func NewOutageNotifier(d OutageDeps) *OutageNotifier {
	n := &OutageNotifier{deps: d}
	n.leader.Store(!d.Clustered)
	return n
}

// SetLeader sets whether this node sends the notices.
func (n *OutageNotifier) SetLeader(on bool) { n.leader.Store(on) }

// Run polls for outages until ctx is done.
func (n *OutageNotifier) Run(ctx context.Context) error {
	for host.Sleep(ctx, pollInterval) == nil {
		if n.leader.Load() {
			n.poll(ctx)
		}
	}
	return nil
}

func (n *OutageNotifier) poll(ctx context.Context) {
	due, err := n.deps.Outages.Due(n.deps.Env(), maxOutageReports)
	if err != nil {
		n.deps.Log.Error("cannot list the outages of customers; will retry", "error", err)
	}
	if due.Withheld > 0 && !n.isWithholding {
		n.deps.Log.Warn("outage notices are withheld, because many customers are unreachable and none has received mail; "+
			"check the network and the DNS resolver", "accounts", due.Withheld)
	}
	n.isWithholding = due.Withheld > 0
	for i := range due.Findings {
		if ctx.Err() != nil {
			return
		}
		n.send(ctx, &due.Findings[i])
	}
}

// send records a report, with its notice if it needs one.
func (n *OutageNotifier) send(ctx context.Context, f *outage.Finding) {
	var notice spool.Enqueue
	var body []byte
	if f.Change != outage.Abandoned && !f.IsCovered {
		rcpts, err := n.deps.Router.ForOutage(f.Account, n.deps.Hostname)
		if err == nil {
			body, err = n.compose(f, rcpts)
		}
		if err != nil {
			n.deps.Log.Warn("cannot prepare outage notice; will retry", "account", f.Login, "error", err)
			return
		}
		notice = enqueueCommand(rcpts, body)
	}
	res, err := n.deps.Commit(ctx, f.Report, notice, body)
	switch {
	case err != nil && mail.KindOf(err) == mail.NotFound: // already sent by another node, or no longer due
	case err != nil:
		n.deps.Log.Warn("cannot queue outage notice; will retry", "account", f.Login, "error", err)
	case body != nil:
		n.deps.Log.Info("outage notice queued", "account", f.Login, "resumed", f.Change == outage.Resumed, "letter", res.ID,
			"recipients", targetAddresses(notice.Targets))
	}
}

// compose returns the notice for a finding as a complete plain-text message.
func (n *OutageNotifier) compose(f *outage.Finding, rcpts Recipients) ([]byte, error) {
	locale := rcpts.locale()
	text := &mailgen.Text{Catalog: catalogs[locale], Host: n.deps.Hostname, Account: mailgen.Printable(string(f.Login), true), Placeholders: []string{
		"{since}", mailgen.DisplayTime(f.Since), "{queue}", fmt.Sprintf("%d (%s)", f.Queue.Messages, mail.Size(f.Queue.Bytes))}}
	name, addBody := "outage", n.addOutage
	if f.Change == outage.Resumed {
		name, addBody = "resumed", addResumed
	}
	subject, err := text.Sentence("subject-" + name)
	if err != nil {
		return nil, err
	}
	if err := addBody(text, f); err != nil {
		return nil, err
	}
	now := n.deps.Env().Now
	return buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<%s.%d.%s@%s>", name, f.Since, mail.ID(now), n.deps.Hostname), now), nil
}

func addResumed(text *mailgen.Text, f *outage.Finding) error {
	if f.Queue.Messages > 0 {
		return text.Add(0, "resumed-intro", "resumed-remaining")
	}
	return text.Add(0, "resumed-intro", "resumed-empty")
}

func (n *OutageNotifier) addOutage(text *mailgen.Text, f *outage.Finding) error {
	if err := text.Add(0, "outage-intro", "full-queue", "outage-kept"); err != nil {
		return err
	}
	servers, _ := outage.Servers(n.deps.Router.Directory, f.Account) // the notice matters more than its details
	for i := range f.Routes[:min(len(f.Routes), maxListedRoutes)] {
		route := &f.Routes[i]
		text.Remote = mailgen.Printable(cmp.Or(serverName(servers, route.ID), route.LastRemote), true)
		text.BlankLine()
		if err := addRouteProblem(text, route); err != nil {
			return err
		}
	}
	text.BlankLine()
	portalURL := strings.TrimRight(n.deps.PortalURL(), "/")
	if err := text.Add(0, "outage-read"); err != nil {
		return err
	}
	if portalURL != "" {
		text.Body.WriteString(crlf + portalURL + "/my/" + crlf) // URLs are never wrapped
	}
	text.BlankLine()
	return text.Add(0, "outage-once")
}

// serverName returns the host of the route with a spool.RouteState.ID, or "" if it is unknown.
func serverName(servers []outage.Server, id uint64) string {
	for _, s := range servers {
		if s.RouteID == id || id == 0 {
			return s.Route.Host
		}
	}
	return ""
}

// addRouteProblem says what is wrong with the route to text.Remote.
func addRouteProblem(text *mailgen.Text, route *spool.RouteState) error {
	if text.Remote == "" { // its last error is an instruction for the operator
		return text.Add(0, "outage-no-route")
	}
	if err := text.Add(0, outageAdvice(text, route), "outage-error"); err != nil {
		return err
	}
	text.BlankLine()
	text.Paragraph(4, mailgen.Printable(route.LastReason, true))
	return nil
}

// outageAdvice returns the name of the text that says what is wrong with a route.
func outageAdvice(text *mailgen.Text, route *spool.RouteState) string {
	last := route.Fault()
	switch name := "outage-" + last.Cause.String(); {
	case last.IsRefusal():
		return "outage-refuses"
	case last.Cause == fault.NoSession:
		return "outage-offline"
	case text.Catalog[name] != "":
		return name
	}
	return "outage-other"
}

// ForOutage returns the recipients of an outage notice: the account's contact, except where that mail would wait for
// the same server. If none is left, it returns the account's mailbox.
func (rt Router) ForOutage(a *directory.Account, hostname string) (Recipients, error) {
	out := Recipients{Locale: mailgen.Locale(a.Locale)}
	if a.Contact != "" {
		err := rt.addExcept(&out, a.Contact, func(d recipient.Delivery) bool { return outage.WouldWait(rt.Directory, a, d.Queue, d.Destination) })
		if err != nil && mail.KindOf(err) != mail.NotFound {
			return out, err
		}
	}
	if len(out.To) == 0 {
		out.To = rt.ownMailbox(a)
	}
	if len(out.To) == 0 {
		out.To = mailboxTarget(a.Login, hostname)
	}
	return out, nil
}
