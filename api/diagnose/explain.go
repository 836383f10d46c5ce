package diagnose

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/lineaccess"
	"bsmtpd/api/queues"
	"bsmtpd/api/topology"
	"bsmtpd/api/tracking"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// maxCheckedDomains limits how many domains one request checks over the network. Any others are reported as
// unchecked.
const maxCheckedDomains = 20

// ExplainHandler explains the state of an account's inbound and outbound mail.
type ExplainHandler struct {
	Node         Node
	Relay        Relay
	Enforcer     Enforcer
	Mirror       Mirror
	DNS          domaindns.Monitor // may be nil
	Rules        RuleStore         // may be nil
	Tracer       Tracer            // may be nil
	Resolver     Resolver
	Verifier     Verifier
	Admit        func() error
	ProbeTimeout func() time.Duration
	ProbeOrigin  func() ProbeOrigin // may be nil

	UnmatchedLogins UnmatchedLoginsFunc
	DeliveryStop    DeliveryStopFunc
	RuleAgainst     RuleAgainstFunc // may be nil

	Addresses  *topology.Addresses
	DNSChecks  *domaindns.CheckHandler
	History    *tracking.HistoryHandler
	Summarizer *queues.Summarizer
}

// ProbeOrigin describes the cluster node that runs the network checks. It is the zero value on a single node.
type ProbeOrigin struct {
	Node  string
	Fault string // why it cannot connect to the servers that other nodes reach, or ""

	// FailedNode returns the node that was unable to connect at a queue's last attempt, or "" if none is known.
	FailedNode func(context.Context, spool.QueueName) (node string, isDegraded bool)
}

// RegisterExplain adds the account explanation endpoints to the API.
func (h *ExplainHandler) RegisterExplain(a huma.API) {
	endpoint.NewGroup(a, "accounts").ForAccount(endpoint.ByLogin).WithoutViewAudit().WithReadScope().
		Handle("GET", "/accounts/{login}/explain", "explain-account",
			"Diagnose an account's inbound mail, with a verdict and advice for each check", h.explain)
}

// inboundExplainer diagnoses one account's inbound mail. It first collects the account's state and then runs the
// checks on it.
type inboundExplainer struct {
	h              *ExplainHandler
	now            time.Time
	acct           *directory.Account
	route          nexthop.Route
	routeDomain    *directory.Domain // the domain whose effective route is route; may be nil
	routeAddress   string            // an address that has route as its own; empty if route is a domain's
	queue          spool.Queue
	queueExists    bool // the queue has a record
	suspension     *spool.Suspension
	usage          quota.Usage
	quotaBytes     int64
	mailboxLevel   quota.Level
	defersWhenFull bool
	settings       spool.Settings
	presence       directory.Presence
	probe          *probeResult
	origin         ProbeOrigin
	deliveryStop   *DeliveryStop          // nil while mail is delivered
	problem        *spool.DeliveryProblem // set if the customer's server refuses all mail
	replies        queuedReplies
	failedRoute    *routeChange      // a route change since which delivery has been failing; nil if there is none
	hasRejected    bool              // legitimate mail was rejected recently
	openCase       *port25.Case      // an open abuse case; nil if there is none
	rcpt           rcptDecision      // about the address in the request
	rcptMailbox    *recipientMailbox // set if that address has a user mailbox
	untriedRoute   *routeChange      // a route change with neither a delivery nor a known failure since; nil if there is none
	out            wire.Explain

	domains  []*domaindns.Result
	failures []failureKey // see failureID

	routes     queues.Routes
	routeID    uint64           // the ID of route
	routeState spool.RouteState // the state of route
	tallies    routeTallies
	delayed    *routeTally // the worst route whose mail waits after a failure; nil if there is none
	groups     delayGroups

	failedNode           string // see ProbeOrigin.FailedNode; set only for staff
	isFailedNodeDegraded bool

	viruses      []queues.HeldVirus
	heldByRule   bool // a rule holds some of the account's mail
	caller       endpoint.Caller
	forCustomer  bool // the caller is restricted to this account
	mailboxOnly  bool // see needsNoServer
	serverless   bool // mailboxOnly, and no mail is left in the push queue
	mailboxBytes int64
	leasedSince  mail.Time // when a POP3 client leased the queue; 0 if there is no lease

	returnedBytes int64        // see quota.Overflow.Returned
	pausedAddress mail.Address // an address whose mail a paused forward defers

	presenceErr error                 // error from reading the online status
	unmatched   []wire.UnmatchedLogin // recent logins without an account; set for staff if the account has had none
}

func (h *ExplainHandler) explain(ctx context.Context, in *struct {
	endpoint.LoginPath
	Address string `query:"address" doc:"also check whether mail for this recipient address is rejected"`
	DNS     bool   `query:"dns" default:"true" doc:"look up MX records and routes"`
	Probe   bool   `query:"probe" default:"true" doc:"connect to the customer's server, including TLS and the login; ignored for callers restricted to an account"`
	Locale  string `query:"locale" enum:"en,nl" doc:"add customer-facing text in this language"`
}) (*endpoint.Response[wire.Explain], error) {
	caller := endpoint.CallerOf(ctx)
	e := &inboundExplainer{h: h, now: h.Node.Now().Std(), caller: caller, forCustomer: caller.Account != ""}
	e.out = wire.Explain{Login: in.Login, At: e.now.UTC(), Domains: []wire.DomainCheck{}}
	if err := e.loadState(in.Login); err != nil {
		return nil, err
	}
	if e.presence.LastEvent == 0 && !e.forCustomer {
		e.unmatched = h.UnmatchedLogins.get(ctx)
	}
	if err := e.loadRecipient(ctx, in.Address); err != nil {
		return nil, err
	}
	e.deliveryStop = h.DeliveryStop.get()
	if h.ProbeOrigin != nil {
		e.origin = h.ProbeOrigin()
	}
	if e.origin.FailedNode != nil && e.lastAttemptFailed() && !e.forCustomer {
		e.failedNode, e.isFailedNodeDegraded = e.origin.FailedNode(ctx, e.queue.Name)
	}
	e.loadProgress(ctx)
	useNetwork := e.origin.Fault == "" // otherwise the checks would blame the customer for this node's fault
	// Customers get no probe. Otherwise they could make this server connect, as often as they like, to any host
	// that their DNS points to.
	if err := e.probeNetwork(ctx, useNetwork && in.DNS, useNetwork && in.Probe && !e.forCustomer); err != nil {
		return nil, err
	}
	e.listRoutes()
	findings, err := e.runChecks()
	if err != nil {
		return nil, err
	}
	e.out.LastFailureID = e.failureID(e.lastFailure())
	e.render(findings, in.Locale)
	return endpoint.Respond(e.out), nil
}

// loadState reads the account's records from the state store.
func (e *inboundExplainer) loadState(login mail.Login) error {
	node := e.h.Node
	var err error
	e.acct, err = node.Directory().Account(login)
	if e.acct, err = endpoint.RequireFound(e.acct, err, "account", login); err != nil {
		return err
	}
	e.route = directory.RouteOf(e.acct, nil)
	name := spool.AccountQueue(login)
	if e.queue, e.queueExists, err = node.Spool().Queue(name); err != nil {
		return err
	}
	e.queue.Hold = e.caller.VisibleHold(e.queue.Hold)
	if t, ok, err := node.Spool().Problem(name); err == nil && ok && !t.Rejection.IsPartial { // see checkDelayGroups
		e.problem = &t
	}
	if e.suspension, err = node.Spool().ActiveSuspension(name, mail.At(e.now)); err != nil {
		return err
	}
	if e.suspension != nil {
		e.suspension.Hold = *e.caller.VisibleHold(&e.suspension.Hold)
	}
	if e.usage, err = node.Quota().Usage(login); err != nil {
		return err
	}
	if err := e.loadMailbox(); err != nil {
		return err
	}
	e.loadReplies()
	e.viruses = queues.HeldViruses(node.Spool(), &e.queue)
	now, lifetime := endpoint.SessionClock(e.h.Node)
	e.presence, e.presenceErr = node.Directory().Presence(login, now, lifetime)
	if e.presenceErr == nil {
		p := lineaccess.PresenceToWire(&e.presence)
		e.out.Presence = &p
	}
	var limits directory.Limits
	e.settings, limits = node.Settings()
	e.quotaBytes = limits.QuotaOf(e.acct)
	e.defersWhenFull = limits.DefersWhenFull(e.acct)
	if e.queueExists {
		sum, err := e.h.Summarizer.Summarize(e.caller, e.queue, true, e.now)
		if err != nil {
			return err
		}
		e.out.Queue = sum
		e.out.Banner = e.queue.LastBanner
	}
	return nil
}

// probeNetwork runs the DNS checks and the connection test concurrently.
func (e *inboundExplainer) probeNetwork(ctx context.Context, useDNS, useProbe bool) error {
	domains, err := e.h.Node.Directory().DomainsOf(e.acct.Login)
	if err != nil {
		return err
	}
	dnsCtx, cancel := context.WithTimeout(ctx, e.h.ProbeTimeout())
	defer cancel()
	e.domains = make([]*domaindns.Result, len(domains))
	e.mailboxOnly = needsNoServer(e.h.Node.Directory(), e.acct, domains)
	e.serverless = e.mailboxOnly && e.queue.Messages == 0
	e.chooseRoute(domains)
	var wg sync.WaitGroup
	if useProbe && !e.serverless && !e.isReceiving() && e.route != (nexthop.Route{}) {
		wg.Go(func() {
			p := e.h.ProbeRoute(ctx, e.acct, e.routeDomain)
			e.probe = &p
		})
	}
	for i := range domains {
		if !useDNS || i >= maxCheckedDomains {
			e.domains[i] = e.h.DNSChecks.RunChecks(dnsCtx, e.acct, &domains[i], false)
			continue
		}
		wg.Go(func() {
			e.domains[i] = e.h.DNSChecks.RunChecks(dnsCtx, e.acct, &domains[i], true)
		})
	}
	wg.Wait()
	return e.findRouteChange()
}

// render puts the findings into the explanation. With a locale, it adds the text for the customer: what is wrong, that
// no mail is lost, and what they can do. Help desk staff also read this text to customers on the phone.
func (e *inboundExplainer) render(findings []finding.Finding, locale string) {
	words := finding.Renderer{Locale: locale, Args: []any{"login", e.acct.Login, "waiting", e.queuedText(),
		"route", e.route, "host", e.route.Host, "now", displayRoute(e.route), "port", cmp.Or(e.route.Port, nexthop.PortSMTP)}}
	e.out.Checks = words.Checks(findings)
	e.out.Verdict, e.out.Summary, e.out.Says = words.Conclude(findings, "healthy")
	for _, d := range e.domains {
		e.out.Domains = append(e.out.Domains, d.Render(words))
	}
	for i := range e.out.Routes {
		e.out.Routes[i].Says = e.routeText(words, &e.out.Routes[i])
	}
	if p := e.out.Progress; p != nil {
		p.Says = progressText(words, p)
	}
}

// queuedText tells the customer that the queued mail is safe.
func (e *inboundExplainer) queuedText() i18n.Text {
	queued := e.queue.Messages - e.queue.Held // held mail is not delivered automatically
	switch {
	case queued <= 0:
		return i18n.T("waiting-none")
	case e.hasRejected: // rejected mail is lost unless the sender resends it
		return i18n.T("waiting-after-rejection", "count", queued)
	}
	return i18n.T("waiting", "count", queued)
}

// displayRoute formats a route for customers, without its TLS mode or the default port.
func displayRoute(r nexthop.Route) string {
	r.TLS = ""
	if r.Port == nexthop.PortSMTP {
		r.Port = 0
	}
	return r.String()
}

// since returns the time that has passed since t.
func (e *inboundExplainer) since(t mail.Time) time.Duration { return mail.At(e.now).Sub(t) }

// runChecks runs all checks. The summary is the first finding with the worst verdict, so likelier causes come first.
// If mail is queued, it was accepted, so the delivery checks then precede the intake checks.
func (e *inboundExplainer) runChecks() ([]finding.Finding, error) {
	if moved, err := e.h.checkMove(e.acct.Login, ""); err != nil || moved != nil {
		e.out.Routes = nil // no attempts are made from here
		return moved, err
	}
	bounces, err := e.checkBounces()
	if err != nil {
		return nil, err
	}
	rules, err := e.checkRules()
	if err != nil {
		return nil, err
	}
	addresses, err := e.h.checkFixedAddresses(e.acct, e.caller)
	if err != nil {
		return nil, err
	}
	quarantine, err := e.checkQuarantine()
	if err != nil {
		return nil, err
	}
	suspension, err := e.h.checkSuspension(e.acct, "")
	if err != nil {
		return nil, err
	}
	// A finding about one address is the most specific.
	first := slices.Concat(only(e.checkActive()), suspension, e.checkRecipient(), e.deliveryStop.check(e.caller), rules, addresses)
	intake := []finding.Finding{e.checkIntake(), e.checkDomains(), e.checkQuota()}
	delivery := slices.Concat(e.deliveryChecks(bounces), quarantine, e.checkForwards(), e.checkMailboxForwards(),
		e.checkRejections(), e.checkRouting(), e.checkMirrors(), e.checkLDAP(), e.checkSPF())
	if e.queue.Messages > 0 {
		return slices.Concat(first, delivery, intake), nil
	}
	return slices.Concat(first, intake, delivery), nil
}

// deliveryChecks returns the findings on delivery from this server to the customer.
func (e *inboundExplainer) deliveryChecks(bounces finding.Finding) []finding.Finding {
	abuseCase := e.checkOpenRelay()
	if e.serverless {
		out := []finding.Finding{finding.OK("mailbox/only"), bounces}
		if e.openCase != nil {
			out = append(out, abuseCase)
		}
		return out
	}
	lastAttempt := e.checkLastAttempt()
	out := []finding.Finding{e.checkHold(), e.checkServer(), e.checkRoute(), e.checkPort25(), e.checkBanner(), abuseCase}
	out = append(out, e.checkDelayGroups()...)
	out = append(out, lastAttempt)
	out = append(out, e.checkSilentRoutes()...)
	if e.delayed != nil && !lastAttempt.IsProblem() {
		out = append(out, e.checkDeferred())
	}
	out = append(out, bounces, e.checkNextAttempt(lastAttempt), e.checkQueue(), e.checkPresence(), e.checkDuplicateLogin(), e.checkDebounce())
	if e.failedRoute != nil { // the other checks describe the new route
		out = moveToFront(out, "route")
	}
	if cause, _ := e.connectionFault(); cause != fault.None {
		out = moveToFront(out, "port25")
	}
	if e.isOffline() { // an offline customer's server cannot be checked, and may be fine
		out = moveToFront(out, "presence")
	}
	if e.openCase != nil && e.openCase.ClosesLine() { // a closed line explains all other failures
		out = moveToFront(out, abuseCase.Name)
	}
	return out
}

func moveToFront(findings []finding.Finding, name string) []finding.Finding {
	i := slices.IndexFunc(findings, func(f finding.Finding) bool { return f.Name == name })
	return slices.Concat(findings[i:i+1], findings[:i], findings[i+1:])
}

// only returns the result of a check that has one finding.
func only(f finding.Finding) []finding.Finding { return []finding.Finding{f} }
