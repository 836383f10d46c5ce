// Package smtpclient is one client's side of SMTP, for pushes, probes and call-outs: it finds
// a server (mx.go, dial.go), greets it (greet.go, starttls.go), and speaks with it as long
// as something moves (conn.go, reply.go, stall.go). What is said there about mail is the
// caller's affair.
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
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/mail/tlspolicy"
)

// MaxPlaces is how many addresses are dialled before a target is given up.
const MaxPlaces = 12

// Client makes connections for one purpose: a session, a question.
type Client struct {
	Host    host.Host
	Self    *Self
	Sources *Sources // addresses to leave from; nil: the system chooses
	Turn    uint64   // which of them
	Chance  *Chance  // spreads the load over servers of equal preference

	// Own are networks to which mail to the world may go though they are not public.
	Own []netip.Prefix

	// Fences restrict the targets that customers chose. If it is nil, the zero Fence applies.
	Fences Fences

	// Guide says how mail travels to servers in the world; nil: encrypted where that works.
	Guide Guide

	ConnectTimeout  time.Duration // for each look-up and each address
	GreetingTimeout time.Duration // for the banner, and each answer until mail can be sent

	// Rushed ends when others need the room that a search takes: then each address and look-up
	// gets no more than Hasty. Nil: nobody else does.
	Rushed context.Context

	Life      context.Context // when it ends, the connections are closed
	Connected func()          // is told of every connection that stands; nil: nobody is
	Watches   *Watches        // gets those of the connections; nil: nobody hurries them
}

// Target is where mail goes.
type Target struct {
	Text  string   // for people
	Hosts []string // names or addresses in the order in which they are tried
	Port  uint16
	TLS   TLSPolicy
	World bool // found by a domain, and not set by somebody
	MX    bool // Hosts come from MX records
	Vouch bool // DNSSEC vouches for these, or for there being none
	Quiet bool // connections are not reported (RFC 8460 section 3)
	Lax   bool // the sender wants no policy to be asked (RFC 8689 section 5)
	More  bool // there are more servers than Hosts

	RequireTLS bool // skip servers that may not carry REQUIRETLS messages (RFC 8689); only with World

	ChosenBy mail.Login // the account whose Fence applies; empty unless a customer or partner chose the target

	Passed []netip.AddrPort // servers that are not to be asked, because they have been
}

// String is for logs.
func (t Target) String() string { return fmt.Sprintf("%s port %d", t.Text, t.Port) }

// Chance is a stream of randomness for many goroutines.
type Chance struct {
	mu  sync.Mutex // guards rng
	rng *rand.Rand
}

// NewChance makes one of a stream that nobody else draws from.
func NewChance(rng *rand.Rand) *Chance { return &Chance{rng: rng} }

func (c *Chance) shuffle(n int, swap func(i, j int)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rng.Shuffle(n, swap)
}

// Connect tries a target's hosts and their addresses in order until one greets.
func (c *Client) Connect(ctx context.Context, t Target) (*Conn, *Refusal) {
	c, err := c.fenced(ctx, t)
	if err != nil {
		return nil, &Refusal{Err: err}
	}
	if t.RequireTLS {
		return c.connectRequireTLS(ctx, t)
	}
	return c.visit(ctx, t, func(h server, dest netip.AddrPort) (*Conn, *Refusal) { return c.try(ctx, t, h, dest) })
}

// server is one host of a target.
type server struct {
	name  string
	addrs []netip.Addr
	way   *tlspolicy.Way // nil: nobody asks for one
	found tlspolicy.Server
}

// visit tries a target's places in order, until one is as it should be.
func (c *Client) visit(ctx context.Context, t Target, try func(h server, dest netip.AddrPort) (*Conn, *Refusal)) (_ *Conn, ref *Refusal) {
	var last *Refusal
	missing, tried := 0, 0 // hosts that do not exist, and addresses
	answers := false       // one of them has answered
	defer func() {
		if ref != nil && answers {
			ref.Unreached = false
		}
	}()
	for i, name := range t.Hosts {
		h, err := c.lookUp(ctx, t, name)
		if err != nil {
			if host.IsNotFound(err) {
				missing++
			}
			var unsafe *tlspolicy.Fault
			last = graver(last, &Refusal{Err: fmt.Errorf("host %s: %w", name, host.Plain(err)), Unsafe: errors.As(err, &unsafe)})
			continue
		}
		for k, a := range h.addrs {
			place := netip.AddrPortFrom(a.Unmap(), t.Port)
			if tried++; tried > MaxPlaces {
				return nil, last
			}
			if slices.Contains(t.Passed, place) {
				last = graver(last, &Refusal{Remote: place.String(), Err: errPassed})
				continue
			}
			conn, ref := try(h, place)
			switch {
			case ref == nil:
				conn.Last = i == len(t.Hosts)-1 && k == len(h.addrs)-1
				return conn, nil
			case ctx.Err() != nil:
				return nil, ref
			case ref.Loop && t.World && last == nil:
				return nil, loopsOut(mail.Domain(t.Text))
			case ref.Loop && t.World:
				return nil, last // servers that are preferred to us were tried
			}
			if k+1 < len(h.addrs) || i+1 < len(t.Hosts) { // of the last one the caller tells
				smtptrace.From(ctx).Note(ref.Error())
			}
			last, answers = graver(last, ref), answers || !ref.Unreached
		}
	}
	switch {
	case !t.World || t.More || missing < len(t.Hosts):
		return nil, last
	case t.MX:
		return nil, final(550, mail.Status{5, 4, 4}, "the MX hosts of domain %s do not exist in DNS: %s", t.Text, last)
	}
	return nil, final(550, mail.Status{5, 1, 2}, "domain %s does not exist or has no mail server: %s", t.Text, last)
}

var errPassed = errors.New("the server was already tried, and no other is available")

// graver is what is told of two servers in vain: that one of them is not safe is what somebody must
// see to, and that another one was down is not.
func graver(before, now *Refusal) *Refusal {
	if before != nil && before.Unsafe && !now.Unsafe {
		return before
	}
	return now
}

// lookUp finds out where a host is, and how mail travels there.
func (c *Client) lookUp(ctx context.Context, t Target, name string) (server, error) {
	h := server{name: name}
	signed, err := false, error(nil)
	if h.addrs, signed, err = c.addrs(ctx, t, name); err != nil {
		return h, err
	}
	if c.Guide == nil || !t.World || t.Lax || t.Text[0] == '[' {
		return h, nil
	}
	h.found = tlspolicy.Server{Domain: t.Text, Host: name, Port: t.Port, Signed: t.Vouch, Addressed: signed}
	way, err := c.Guide.Way(ctx, h.found)
	if err != nil {
		return h, err
	}
	h.way = &way
	if f := way.Barred(); f != nil {
		c.Guide.Saw(tlspolicy.Seen{Way: h.way, Server: h.found, Fault: f, Quiet: t.Quiet})
		return h, f
	}
	return h, nil
}

// addrs looks up a host, unless it is an address already. signed is as host.DNS has it.
func (c *Client) addrs(ctx context.Context, t Target, name string) (addrs []netip.Addr, signed bool, err error) {
	if a, err := netip.ParseAddr(name); err == nil {
		addrs = []netip.Addr{a}
		if t.World && !c.owns(a) { // an MX record must have a name (RFC 5321 section 5.1)
			return nil, false, errors.New("the MX record contains a numeric address instead of a host name")
		}
	} else {
		ctx, cancel := c.patience(ctx)
		defer cancel()
		addrs, signed, err = c.Host.DNS.Addrs(ctx, name)
		if err == nil && len(addrs) == 0 {
			err = host.NotFound(name, host.ErrNoRecord)
		}
		if err != nil {
			return nil, false, err
		}
	}
	if t.World {
		addrs, err = c.public(addrs)
	}
	return addrs, signed, err
}

// try dials one address and greets. Where TLS is broken there, and the policy allows
// that, it tries the TLS of old servers, and then none.
func (c *Client) try(ctx context.Context, t Target, h server, dest netip.AddrPort) (*Conn, *Refusal) {
	tls, seen := newChoice(t.TLS, h), smtptrace.From(ctx)
	for {
		seen.Dials(dest)
		conn, ref := c.dial(ctx, h.name, dest)
		if ref != nil {
			return nil, ref
		}
		conn.way, conn.Lax, conn.Tap = h.way, t.Lax, seen
		seen.Doing("greeting")
		stopped := context.AfterFunc(ctx, func() { conn.raw.Close() })
		ref = conn.greet(ctx, c.Self, tls)
		c.saw(t, h, conn, ref)
		if stopped() && ref == nil {
			return conn, nil
		}
		conn.Close()
		if ref == nil {
			return nil, &Refusal{Remote: dest.String(), Err: errStopped}
		}
		switch {
		case ref.oldTLS:
			tls.old = true
		case ref.noTLS:
			tls.broken = conn.Fault
		default:
			return nil, ref
		}
	}
}

var errStopped = errors.New("the connection attempt was canceled")

func (c *Client) dial(ctx context.Context, name string, dest netip.AddrPort) (*Conn, *Refusal) {
	dest = netip.AddrPortFrom(dest.Addr().Unmap(), dest.Port())
	refuse := func(err error) *Refusal { return &Refusal{Remote: dest.String(), Err: err, Loop: err == errLoop} }
	if c.Self.listensOn(dest, netip.Addr{}) {
		return nil, refuse(errLoop)
	}
	src, ok := c.Sources.pick(c.Turn, dest.Addr())
	if !ok {
		return nil, refuse(fmt.Errorf("no source address is configured for the address family of %s", dest.Addr()))
	}
	dctx, cancel := c.patience(ctx)
	defer cancel()
	began := time.Now()
	nc, err := c.Host.Net.Dial(dctx, "tcp", src, dest.String())
	if err != nil {
		if dctx.Err() != nil && ctx.Err() == nil {
			err = fmt.Errorf("connection to %s timed out after %s", dest, time.Since(began).Round(time.Second))
		} else {
			err = fmt.Errorf("connect to %s: %w", dest, host.Plain(err))
		}
		ref := refuse(err)
		ref.Unreached = true
		return nil, ref
	}
	if c.Self.listensOn(dest, localAddr(nc)) {
		nc.Close()
		return nil, refuse(errLoop)
	}
	if c.Connected != nil {
		c.Connected()
	}
	conn := newConn(c.Life, nc, c.GreetingTimeout)
	if c.Watches != nil {
		conn.leave = c.Watches.add(conn.Watch)
	}
	conn.Host, conn.Remote, conn.ehlo = name, dest, cmp.Or(c.Sources.name(src), c.Self.Hostname)
	return conn, nil
}
