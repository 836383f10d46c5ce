package notice

import (
	"cmp"
	"context"

	"bsmtpd/account/directory"
	"bsmtpd/account/outage"
	"bsmtpd/account/recipient"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Limits for outage notices.
const (
	maxOutageReports = 100 // per poll
	maxListedRoutes  = 5   // in one notice
)

// OutageNotifier notifies customers that their server is down, and that delivery has resumed. Package outage decides
// when. Only the leader sends the notices.
type OutageNotifier struct {
	Base
	Outages *outage.Scanner
	Env     func() outage.Env
	// Commit records the report and queues its notice. It returns mail.NotFound if the report is already recorded or no
	// longer due.
	Commit CommitFunc[outage.Report]

	isWithholding bool // the last poll suspected the provider's network
}

// Run polls for outages until ctx is done.
func (n *OutageNotifier) Run(ctx context.Context) error { return n.pollAsLeader(ctx, n.poll) }

func (n *OutageNotifier) poll(ctx context.Context) {
	due, err := n.Outages.Due(n.Env(), maxOutageReports)
	if err != nil {
		n.Log.Error("cannot list the outages of customers; will retry", "error", err)
	}
	if due.Withheld > 0 && !n.isWithholding {
		n.Log.Warn("outage notices are withheld, because many customers are unreachable and none has received mail; "+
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
	log := n.Log.With("account", f.Login)
	d := n.newDraft(Recipients{})
	if f.Change != outage.Abandoned && !f.IsCovered {
		rcpts, err := n.Router.ForOutage(f.Account, n.Hostname)
		if err != nil {
			log.Warn("cannot prepare outage notice; will retry", "error", err)
			return
		}
		d = n.compose(f, rcpts)
	}
	if id, ok := n.Commit.send(ctx, log, "outage notice", f.Report, d); ok && len(d.To) > 0 {
		log.Info("outage notice queued", "resumed", f.Change == outage.Resumed, "letter", id, "recipients", targetAddresses(d.To))
	}
}

// compose returns the notice for a finding.
func (n *OutageNotifier) compose(f *outage.Finding, rcpts Recipients) *draft {
	d := n.newDraft(rcpts)
	d.Set("account", string(f.Login))
	d.Set("queue", formatTotals(&f.Queue))
	d.setTime("since", f.Since)
	kind := "resumed"
	switch {
	case f.Change != outage.Resumed:
		kind = "outage"
		n.addOutage(d, f)
	case f.Queue.Messages > 0:
		d.Section("resumed-intro", "resumed-remaining")
	default:
		d.Section("resumed-intro", "resumed-empty")
	}
	return d.finish(kind, "%s.%d", kind, f.Since)
}

func (n *OutageNotifier) addOutage(d *draft, f *outage.Finding) {
	d.Section("outage-intro", "full-queue", "outage-kept")
	servers, _ := outage.Servers(n.Router.Directory, f.Account) // the notice matters more than its details
	for _, route := range f.Routes[:min(len(f.Routes), maxListedRoutes)] {
		d.Set("remote", cmp.Or(serverName(servers, route.ID), route.LastRemote))
		if d.Values["remote"] == "" { // its last error is an instruction for the operator
			d.Section("outage-no-route")
			continue
		}
		d.Section(outageAdvice(d.Catalog, route.Fault()), "outage-error")
		d.Quote(route.LastReason)
	}
	d.Section("outage-read")
	d.addPortalLink("/my/")
	d.Section("outage-once")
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

// outageAdvice returns the name of the text that says what is wrong with a route.
func outageAdvice(catalog i18n.Catalog, last fault.Info) string {
	switch name := "outage-" + last.Cause.String(); {
	case last.IsRefusal():
		return "outage-refuses"
	case last.Cause == fault.NoSession:
		return "outage-offline"
	case catalog[name] != "":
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
	return out.orMailbox(a.Login, hostname), nil
}
