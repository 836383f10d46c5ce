package diagnose

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/api/accounts"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/lineaccess"
	"bsmtpd/api/queues"
	"bsmtpd/api/topology"
	"bsmtpd/api/tracking"
	"bsmtpd/api/wire"
	"bsmtpd/host"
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
	Host         host.Host
	Admit        func() error
	ProbeTimeout func() time.Duration
	ProbeOrigin  func() ProbeOrigin // may be nil

	UnmatchedLogins UnmatchedLoginsFunc
	DeliveryStop    DeliveryStopFunc
	RuleAgainst     RuleAgainstFunc // may be nil

	Addresses  *topology.Addresses
	DNSChecks  *domaindns.CheckHandler
	History    *tracking.HistoryHandler
	Settings   *accounts.SettingsHandler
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
	endpoint.Register(a, endpoint.WithoutViewAudit(endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation("GET", "/accounts/{login}/explain", "accounts", "explain-account", "Diagnose an account's inbound mail, with a verdict and advice for each check", endpoint.ScopeRead))), h.explain)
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
	failedForward  *failedForward // a forward whose mail bounces; nil if there is none
	failedRoute    *routeChange   // a route change since which delivery has been failing; nil if there is none
	rejected       rejectionStats
	openCase       *port25.Case      // an open abuse case; nil if there is none
	bypassedDomain mail.Domain       // a domain with a hostname that bypasses the filter
	rcpt           rcptDecision      // about the address in the request
	rcptMailbox    *recipientMailbox // set if that address has a user mailbox
	failedLDAP     mail.Domain       // a domain whose last LDAP sync failed
	untriedRoute   *routeChange      // a route change with neither a delivery nor a known failure since; nil if there is none
	out            wire.Explain

	domainCauses     []domaindns.Causes // parallel to out.Domains
	routeCause       fault.Cause        // why the route check has failed
	routeCauseDomain mail.Domain        // the domain for which it has failed
	routeFailures    []failureKey       // parallel to out.Routes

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

	addressChecks []wire.Check // see checkFixedAddresses

	bounced, quarantined int       // message counts
	requeueDeadline      mail.Time // until when the most recently bounced message can be requeued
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
	e.out = wire.Explain{Login: in.Login, At: e.now.UTC(), Verdict: wire.Skipped, Domains: []wire.DomainCheck{}}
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
	if err := e.runChecks(); err != nil {
		return nil, err
	}
	e.numberFailures()
	e.localize(in.Locale)
	return &endpoint.Response[wire.Explain]{Body: e.out}, nil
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
	if e.addressChecks, err = e.h.checkFixedAddresses(e.acct, e.caller); err != nil {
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
	e.out.Domains = make([]wire.DomainCheck, len(domains))
	e.domainCauses = make([]domaindns.Causes, len(domains))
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
			e.out.Domains[i], e.domainCauses[i] = e.h.DNSChecks.RunChecks(dnsCtx, e.acct, &domains[i], false)
			continue
		}
		wg.Go(func() {
			e.out.Domains[i], e.domainCauses[i] = e.h.DNSChecks.RunChecks(dnsCtx, e.acct, &domains[i], true)
		})
	}
	wg.Wait()
	return e.findRouteChange()
}

// runChecks runs all checks and sets the overall verdict and summary. The summary is the first check with the worst
// verdict, so likelier causes come first. If mail is queued, it was accepted, so the delivery checks then precede
// the intake checks.
func (e *inboundExplainer) runChecks() error {
	if c, found, err := e.h.checkMove(e.acct.Login); err != nil || found {
		e.out.Checks, e.out.Verdict, e.out.Summary = []wire.Check{c}, c.Verdict, c.Found+"; "+c.Advice
		return err
	}
	bounces, err := e.checkBounces()
	if err != nil {
		return err
	}
	ruleChecks, err := e.checkRules()
	if err != nil {
		return err
	}
	intakeChecks := []wire.Check{e.checkIntake(), e.checkDomains(), e.checkQuota()}
	checks := e.deliveryChecks(bounces)
	if c, ok, err := e.checkQuarantine(); err != nil {
		return err
	} else if ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkForwards(); ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkMailboxForwards(); ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkRejections(); ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkRouting(); ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkMirrors(); ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkLDAP(); ok {
		checks = append(checks, c)
	}
	if c, ok := e.checkSPF(); ok {
		checks = append(checks, c)
	}
	if e.queue.Messages > 0 {
		checks = append(checks, intakeChecks...)
	} else {
		checks = slices.Insert(checks, 1, intakeChecks...)
	}
	checks = slices.Insert(checks, 1, append(ruleChecks, e.addressChecks...)...)
	if e.deliveryStop != nil {
		checks = slices.Insert(checks, 1, e.deliveryStop.check(e.caller))
	}
	if c, ok := e.checkRecipient(); ok { // a finding about one address is the most specific
		checks = slices.Insert(checks, 1, c)
	}
	for _, c := range checks {
		e.out.Checks = append(e.out.Checks, c)
		e.out.Verdict = wire.Worse(e.out.Verdict, c.Verdict)
	}
	e.out.Summary = "no problems found with this account's inbound mail"
	for _, c := range e.out.Checks {
		if c.Verdict == e.out.Verdict && c.Verdict != wire.OK && c.Verdict != wire.Skipped {
			e.out.Summary = c.Found
			if c.Advice != "" {
				e.out.Summary += "; " + c.Advice
			}
			break
		}
	}
	return nil
}

// deliveryChecks returns the checks on delivery from this server to the customer.
func (e *inboundExplainer) deliveryChecks(bounces wire.Check) []wire.Check {
	if e.serverless {
		checks := []wire.Check{e.checkActive(), e.checkMailboxOnly(), bounces}
		if c := e.checkOpenRelay(); e.openCase != nil {
			checks = append(checks, c)
		}
		return checks
	}
	abuseCase := e.checkOpenRelay()
	lastAttempt := e.checkLastAttempt()
	checks := []wire.Check{e.checkActive(), e.checkHold(), e.checkServer(), e.checkRoute(), e.checkPort25(), e.checkBanner(), abuseCase,
		lastAttempt, bounces, e.checkNextAttempt(), e.checkQueue(), e.checkPresence(), e.checkDuplicateLogin(), e.checkDebounce()}
	if c, found := e.checkDeferred(lastAttempt.Verdict); found {
		checks = slices.Insert(checks, slices.Index(checks, lastAttempt)+1, c)
	}
	checks = slices.Insert(checks, slices.Index(checks, lastAttempt), e.checkDelayGroups()...)
	checks = slices.Insert(checks, slices.Index(checks, lastAttempt)+1, e.checkSilentRoutes()...)
	if e.failedRoute != nil { // the other checks describe the new route
		checks = prioritizeCheck(checks, "route")
	}
	if cause, _ := e.connectionFault(); cause != fault.None {
		checks = prioritizeCheck(checks, "port25")
	}
	if e.isOffline() { // an offline customer's server cannot be checked, and may be fine
		checks = prioritizeCheck(checks, "presence")
	}
	if e.openCase != nil && e.openCase.ClosesLine() { // a closed line explains all other failures
		checks = prioritizeCheck(checks, abuseCase.Name)
	}
	return checks
}

// prioritizeCheck moves the named check to second place, after the account check.
func prioritizeCheck(checks []wire.Check, name string) []wire.Check {
	i := slices.IndexFunc(checks, func(c wire.Check) bool { return c.Name == name })
	c := checks[i]
	return slices.Insert(slices.Delete(checks, i, i+1), 1, c)
}

// checkMirrors warns about a mirror that makes no copies because its key is missing. The customer would otherwise
// not notice until they needed the copies.
func (e *inboundExplainer) checkMirrors() (wire.Check, bool) {
	for m := range e.h.Mirror.Catalog().Mirrors(e.acct.Login, nil, new(error)) { // the status reports corrupt mirrors
		if !e.h.Mirror.HasSecret(m.Key.ID) {
			return endpoint.NewCheck("mirror", wire.Warn, "if all nodes are up, the mirror needs a new password: bsmtpd mirror show "+string(m.Domain),
				"no reachable node has the mirror key for %s, so its mail is not being mirrored", m.Domain), true
		}
	}
	return wire.Check{}, false
}

// checkQuarantine reports the number of quarantined messages. It returns false if there are none.
func (e *inboundExplainer) checkQuarantine() (wire.Check, bool, error) {
	q, _, err := e.h.Node.Spool().Queue(spool.QuarantineQueue(e.acct.Login))
	if err != nil && mail.KindOf(err) != mail.Broken || q.Messages == 0 {
		return wire.Check{}, false, err
	}
	e.quarantined = int(q.Messages)
	return endpoint.NewCheck("quarantine", wire.OK, fmt.Sprintf("if a message is missing: bsmtpd quarantine list --account %s", e.acct.Login),
		"%s in quarantine", endpoint.Plural(int(q.Messages), "message")), true, nil
}

// checkSPF returns the worst SPF result among the account's domains, which affects the mail that the customer sends
// through this server. ok is false if none was checked.
func (e *inboundExplainer) checkSPF() (worst wire.Check, ok bool) {
	for _, d := range e.out.Domains {
		for _, c := range d.Checks {
			if c.Name == "spf" && (!ok || wire.Worse(worst.Verdict, c.Verdict) != worst.Verdict) {
				worst, ok = c, true
			}
		}
	}
	return worst, ok
}
