// Package smtpclient implements the client side of SMTP and LMTP for deliveries, probes and callouts. A Client
// finds a server for a Target (mx.go, dial.go), and performs the greeting, TLS and the login (handshake.go,
// starttls.go, auth.go). The resulting Conn exchanges commands and replies, and its Watchdog aborts it if it stalls
// (conn.go, reply.go, watchdog.go). Mail transactions are left to the caller.
package smtpclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/mail/tlspolicy"
)

// MaxAddrs is the maximum number of addresses tried per target.
const MaxAddrs = 12

// Client opens connections for one task, such as a delivery session or a callout.
type Client struct {
	Host        host.Host
	Self        *Identity
	Sources     *Sources    // source IPs; nil lets the system choose
	SourceIndex uint64      // selects one of Sources
	Rand        *LockedRand // spreads the load over servers of equal preference
	Buffers     *BufferPool // may be nil

	// OwnNetworks are the non-public networks to which outbound mail may be sent.
	OwnNetworks []netip.Prefix

	// RouteGuards restricts the targets that customers chose. If it is nil, the zero RouteGuard applies.
	RouteGuards RouteGuardFunc

	// Lines locates the targets that depend on a dynamic address. It may be nil if no target has an Account.
	Lines        Lines
	sessionAddrs []netip.Addr // set by withRouteGuard for a target with Session

	// Policies provides the TLS policies of remote domains. If it is nil, TLS is opportunistic.
	Policies PolicyResolver

	ConnectTimeout  time.Duration // per DNS lookup and per address
	GreetingTimeout time.Duration // for the banner and each reply before MAIL

	// Congested is canceled when other sessions need the slot that this connection attempt occupies. Each lookup
	// and dial is then limited to MinConnectTimeout. It may be nil.
	Congested context.Context

	ConnContext context.Context // the connections are aborted when it is done
	OnConnect   func()          // if set, called for each established connection
	Watchdogs   *WatchdogSet    // if set, each connection's watchdog is added to it
}

// Target is a delivery destination: a list of hosts and the options for connecting to them.
type Target struct {
	Name       string   // display name; the domain if Outbound is set
	Hosts      []string // names or addresses in the order in which they are tried
	Port       uint16
	TLS        nexthop.TLSPolicy
	Outbound   bool // resolved from a recipient domain, not a configured route
	FromMX     bool // Hosts come from MX records
	MXSigned   bool // the MX records are DNSSEC-validated, or there are none
	NoReport   bool // exclude the connections from TLS reports (RFC 8460 section 3)
	SkipPolicy bool // the sender asked to ignore TLS policies (RFC 8689 section 5)
	Truncated  bool // the domain has more MX hosts than Hosts lists

	RequireTLS bool // skip servers that may not carry REQUIRETLS messages (RFC 8689); only with Outbound

	ImplicitTLS bool         // start TLS before the banner (RFC 8314 section 3.3)
	Credentials *Credentials // nil if the client does not log in
	LMTP        bool         // speak LMTP (RFC 2033)
	Pins        []string     // see nexthop.Route.PinList; TLS must be require or verify
	ClientCert  string       // the name of a certificate of Identity.ClientCert; TLS must be require or verify

	MaxMessages int // messages per connection; 0 means no limit

	ChosenBy mail.Login // the account whose RouteGuard applies; empty unless a customer or partner chose the target

	Account   mail.Login // the customer whose server this is; empty for other targets
	Session   bool       // connect to the addresses of Account's sessions; the host is only the name for TLS
	TrustsDNS bool       // the host is a name, and no certificate shows that DNS leads to the right server
	Stale     bool       // see nexthop.Route.IsStale

	Fallback *Target // for the caller to try if Connect fails; may be nil

	Exclude []netip.AddrPort // servers to skip because they were already tried
	Only    netip.AddrPort   // if valid, all other servers are skipped
}

// RouteTarget returns the Target for a route.
func RouteTarget(r nexthop.Route) Target {
	r = r.WithPort()
	t := Target{Name: r.String(), Hosts: []string{r.Host}, Port: r.Port, TLS: r.Policy(), ImplicitTLS: r.ImplicitTLS, LMTP: r.LMTP, Pins: r.PinList(), ClientCert: r.ClientCert}
	t.MaxMessages = int(r.MaxMessages)
	t.Stale = r.IsStale()
	_, notIP := netip.ParseAddr(r.Host)
	t.Session, t.TrustsDNS = r.Session, notIP != nil && !r.AuthenticatesServer()
	if r.User != "" {
		t.Credentials = &Credentials{User: r.User, Password: r.Password}
	}
	return t
}

// String returns the target's name and port, for logs.
func (t Target) String() string { return fmt.Sprintf("%s port %d", t.Name, t.Port) }

// LockedRand is a random number generator that is safe for concurrent use.
type LockedRand struct {
	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

// NewLockedRand wraps rng, which must not be used elsewhere.
func NewLockedRand(rng *rand.Rand) *LockedRand { return &LockedRand{rng: rng} }

func (r *LockedRand) shuffle(n int, swap func(i, j int)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rng.Shuffle(n, swap)
}

// Connect tries a target's hosts and their addresses in order, and returns the first connection that completes the
// handshake.
func (c *Client) Connect(ctx context.Context, t Target) (*Conn, *ConnectError) {
	c, err := c.withRouteGuard(ctx, t)
	if err != nil {
		return nil, &ConnectError{Err: err}
	}
	if t.RequireTLS {
		return c.connectRequireTLS(ctx, t)
	}
	return c.tryHosts(ctx, t, func(h server, dest netip.AddrPort) (*Conn, *ConnectError) { return c.connectAddr(ctx, t, h, dest) })
}

// server is a resolved host of a target.
type server struct {
	name    string
	addrs   []netip.Addr
	policy  *tlspolicy.HostPolicy // nil if no TLS policy lookup applies
	dnsInfo tlspolicy.MXHost

	lookupTime time.Duration // for addrs
}

// tryHosts calls try for each address of each of the target's hosts, in order, until one succeeds.
func (c *Client) tryHosts(ctx context.Context, t Target, try func(h server, dest netip.AddrPort) (*Conn, *ConnectError)) (_ *Conn, cerr *ConnectError) {
	var last *ConnectError
	missing, tried := 0, 0 // nonexistent hosts; addresses tried
	reached := false       // some server answered
	defer func() {
		if cerr != nil && reached {
			cerr.Unreachable = false
		}
	}()
	for i, name := range t.Hosts {
		h, err := c.resolveHost(ctx, t, name)
		if err != nil {
			if host.IsNotFound(err) {
				missing++
			}
			var policyErr *tlspolicy.Failure
			last = moreSevere(last, &ConnectError{Err: fmt.Errorf("host %s: %w", name, host.SimplifyError(err)), PolicyFailed: errors.As(err, &policyErr)})
			continue
		}
		for k, a := range h.addrs {
			dest := netip.AddrPortFrom(a.Unmap(), t.Port)
			if tried++; tried > MaxAddrs {
				return nil, last
			}
			isOther := t.Only.IsValid() && dest != t.Only
			if isOther || slices.Contains(t.Exclude, dest) {
				last = moreSevere(last, &ConnectError{Remote: dest.String(), Err: errExcluded})
				continue
			}
			conn, cerr := try(h, dest)
			switch {
			case cerr == nil:
				conn.LastServer = i == len(t.Hosts)-1 && k == len(h.addrs)-1
				return conn, nil
			case ctx.Err() != nil:
				return nil, cerr
			case cerr.Loop && t.Outbound && last == nil:
				return nil, mxLoopError(mail.Domain(t.Name))
			case cerr.Loop && t.Outbound:
				return nil, last // all MX hosts that are preferred to this server have been tried
			}
			if k+1 < len(h.addrs) || i+1 < len(t.Hosts) { // the caller traces the last failure
				smtptrace.FromContext(ctx).Note(cerr.Error())
			}
			last = moreSevere(last, cerr)
			if !cerr.Unreachable && !errors.Is(cerr.Err, errNoSource) {
				reached = true
			}
		}
	}
	if !t.Outbound || t.Truncated || missing < len(t.Hosts) {
		return nil, last
	}
	return nil, missingHostsError(t, last)
}

var (
	errExcluded = errors.New("the server was already tried, and no other is available")
	errNoSource = errors.New("no source address is configured")
)

// moreSevere chooses which of two failures to report. prev may be nil. Of equally severe ones it returns next, unless
// this node has no route to that address, as is common with IPv6.
func moreSevere(prev, next *ConnectError) *ConnectError {
	switch {
	case prev == nil:
		return next
	case prev.severity() > next.severity(), prev.Unreachable && errors.Is(next.Err, syscall.ENETUNREACH):
		return prev
	}
	return next
}

// severity ranks a failure by how much it says about what to correct. Only an address that could not be tried ranks
// below a server that is down.
func (e *ConnectError) severity() int {
	switch cause := e.RepairCause(); {
	case e.PolicyFailed:
		return 5
	case cause == fault.TLSFailed:
		return 3
	case cause != fault.None:
		return 4
	case e.Reply.Code != 0:
		return 2
	case e.Host != "":
		return 1
	case errors.Is(e.Err, errNoSource):
		return -1
	}
	return 0
}

// resolveHost looks up a host's addresses and TLS policy.
func (c *Client) resolveHost(ctx context.Context, t Target, name string) (server, error) {
	h := server{name: name}
	start := time.Now()
	addrs, signed, err := c.lookupAddrs(ctx, t, name)
	if err != nil {
		return h, err
	}
	h.addrs = addrs
	h.lookupTime = time.Since(start)
	if c.Policies == nil || !t.Outbound || t.SkipPolicy || t.Name[0] == '[' {
		return h, nil
	}
	h.dnsInfo = tlspolicy.MXHost{Domain: t.Name, Host: name, Port: t.Port, MXSigned: t.MXSigned, AddrSigned: signed}
	policy, err := c.Policies.Resolve(ctx, h.dnsInfo)
	if err != nil {
		return h, err
	}
	h.policy = &policy
	if f := policy.CheckMX(); f != nil {
		c.Policies.RecordSession(tlspolicy.SessionResult{Policy: h.policy, Server: h.dnsInfo, Failure: f, NoReport: t.NoReport})
		return h, f
	}
	return h, nil
}

// lookupAddrs resolves name unless it is an IP address. signed reports whether the answer is DNSSEC-validated, as
// in host.DNS.
func (c *Client) lookupAddrs(ctx context.Context, t Target, name string) (addrs []netip.Addr, signed bool, err error) {
	if t.Session {
		return c.sessionAddrs, false, nil
	}
	if a, err := netip.ParseAddr(name); err == nil {
		if t.FromMX { // RFC 5321 section 5.1 requires a name, but the mistake is common
			a = a.WithZone("") // a remote domain must not choose the network interface
		}
		addrs = []netip.Addr{a}
	} else {
		ctx, cancel := c.withConnectTimeout(ctx)
		defer cancel()
		addrs, signed, err = c.Host.DNS.Addrs(ctx, name)
		if err == nil && len(addrs) == 0 {
			err = host.NotFoundError(name, host.ErrNoRecord)
		}
		if err != nil {
			return nil, false, err
		}
	}
	if t.Outbound {
		addrs, err = c.filterAllowed(addrs)
	} else {
		addrs, err = t.DropReassigned(c.Lines, addrs)
	}
	return addrs, signed, err
}

// connectAddr dials one address and performs the handshake. If TLS fails and the policy allows it, it retries with
// legacy TLS settings and then without TLS.
func (c *Client) connectAddr(ctx context.Context, t Target, h server, dest netip.AddrPort) (*Conn, *ConnectError) {
	attempt, trace := newTLSAttempt(t.TLS, h), smtptrace.FromContext(ctx)
	cert, err := c.Self.clientCert(t.ClientCert)
	if err != nil {
		return nil, &ConnectError{Remote: dest.String(), Err: err}
	}
	attempt.implicit, attempt.pins, attempt.clientCert = t.ImplicitTLS, t.Pins, cert
	for {
		trace.RecordDial(dest)
		conn, cerr := c.dial(ctx, h.name, dest)
		if cerr != nil {
			return nil, cerr
		}
		conn.policy, conn.SkipPolicy, conn.Trace, conn.LMTP = h.policy, t.SkipPolicy, trace, t.LMTP
		conn.MaxMessages = t.MaxMessages
		conn.ConnectTime += h.lookupTime
		trace.SetState("greeting")
		stop := context.AfterFunc(ctx, func() { conn.raw.Close() })
		cerr = conn.handshake(ctx, c.Self, attempt)
		c.recordSession(t, h, conn, cerr)
		if cerr == nil && t.Credentials != nil {
			cerr = conn.authenticate(t.Credentials)
		}
		if stop() && cerr == nil {
			return conn, nil
		}
		conn.Close()
		if cerr == nil {
			return nil, &ConnectError{Remote: dest.String(), Err: errCanceled}
		}
		switch {
		case cerr.retryLegacyTLS:
			attempt.legacy = true
		case cerr.retryCleartext:
			attempt.fallbackErr = conn.TLSFailure
		default:
			cerr.explainClientCert(cert)
			cerr.MaybeOtherHost = c.Lines != nil && t.Account != "" && c.Lines.HasLeft(t.Account, dest.Addr())
			return nil, cerr
		}
	}
}

var errCanceled = errors.New("the connection attempt was canceled")

func (c *Client) dial(ctx context.Context, name string, dest netip.AddrPort) (*Conn, *ConnectError) {
	dest = netip.AddrPortFrom(dest.Addr().Unmap(), dest.Port())
	fail := func(err error) *ConnectError {
		return &ConnectError{Remote: dest.String(), Err: err, Loop: err == errLoop}
	}
	if c.Self.listensOn(dest, netip.Addr{}) {
		return nil, fail(errLoop)
	}
	src, ok := c.Sources.pick(c.SourceIndex, dest.Addr())
	if !ok {
		return nil, fail(fmt.Errorf("%w for the address family of %s", errNoSource, dest.Addr()))
	}
	dctx, cancel := c.withConnectTimeout(ctx)
	defer cancel()
	start := time.Now()
	nc, err := c.Host.Net.Dial(dctx, "tcp", src, dest.String())
	if err != nil {
		if dctx.Err() != nil && ctx.Err() == nil {
			err = timeoutError(fmt.Sprintf("connection to %s timed out after %s", dest, time.Since(start).Round(time.Second)))
		} else {
			err = fmt.Errorf("connect to %s: %w", dest, host.SimplifyError(err))
		}
		cerr := fail(err)
		cerr.Unreachable = true
		cerr.dialFailed = true
		return nil, cerr
	}
	if c.Self.listensOn(dest, localAddr(nc)) {
		nc.Close()
		return nil, fail(errLoop)
	}
	if c.OnConnect != nil {
		c.OnConnect()
	}
	conn := newConn(c.ConnContext, nc, c.GreetingTimeout, c.Buffers)
	conn.ConnectTime = time.Since(start)
	if c.Watchdogs != nil {
		conn.unregister = c.Watchdogs.add(conn.Watchdog)
	}
	conn.Host, conn.Remote, conn.heloName = name, dest, cmp.Or(c.Sources.heloName(src), c.Self.Hostname)
	return conn, nil
}
