package session

import (
	"errors"
	"net/netip"
	"time"

	"bsmtpd/mail/smtpclient"
)

// ReachStatus says how far a node got with a server. Higher values are worse. The values are sent between nodes.
type ReachStatus uint8

// Values of ReachStatus.
const (
	ReachNotTried    ReachStatus = 0
	ReachDelivered   ReachStatus = 1 // the server accepted mail
	ReachReplied     ReachStatus = 2 // the server deferred the session, or replied to mail without accepting any
	ReachFailed      ReachStatus = 3 // the session failed without an SMTP deferral, for example in the TLS handshake
	ReachUnreachable ReachStatus = 4 // no connection was established
)

// Server is a server to which a session has connected, or has tried to.
type Server struct {
	Name     string         `json:"name,omitempty"` // the host name, if Addr came from DNS
	Addr     netip.AddrPort `json:"addr"`
	UsesPool bool           `json:"pool,omitempty"` // the source address came from Deps.SourceIP

	Smarthost string `json:"smarthost,omitempty"` // as "host:port", if the server is one
}

// Reachability reports a session's connections to the leader, which chooses the node for the next session.
type Reachability struct {
	Status ReachStatus `json:"status,omitempty"` // the worst of all routes
	Server Server      `json:"server,omitzero"`  // of any route; zero if none accepted a connection
	Reason string      `json:"reason,omitempty"` // why a probe failed

	Delay  time.Duration `json:"delay,omitempty"` // of the DNS lookup and the TCP handshake for Server
	Missed Server        `json:"missed,omitzero"` // an address of any route that did not accept a connection, if no other did
}

func (r *Reachability) add(o Reachability) {
	r.Status = max(r.Status, o.Status)
	if o.Server.Addr.IsValid() {
		r.Server = o.Server
		r.Delay = o.Delay
	}
	if o.Missed.Addr.IsValid() {
		r.Missed = o.Missed
	}
}

// serverAt describes the host to which the attempt has connected.
func (a *attempt) serverAt(name string, addr netip.AddrPort) Server {
	if a.path.route.Session || name == addr.Addr().String() {
		name = ""
	}
	s := Server{Name: name, Addr: addr, UsesPool: a.routing.sourceIP != nil && a.path.hop.IsDirect()}
	if a.path.hop.Route.Host != "" {
		s.Smarthost = a.path.hop.Server()
	}
	return s
}

// reachOfConn returns the Reachability that an established connection shows.
func (a *attempt) reachOfConn(c *conn) Reachability {
	r := Reachability{Status: ReachReplied, Server: a.serverAt(c.Host, c.Remote), Delay: c.ConnectTime}
	if c.mainError != nil { // another node may reach the route itself
		r.Status = ReachFailed
	}
	return r
}

// reachOfError returns the Reachability that the failure of a first connection shows.
func (a *attempt) reachOfError(connErr *smtpclient.ConnectError) Reachability {
	isSkipped := a.req.SkipReason != "" && a.path.hop.IsDirect()
	if isSkipped || errors.Is(connErr, smtpclient.ErrNoSession) {
		return Reachability{}
	}
	addr, _ := netip.ParseAddrPort(connErr.Remote)
	if connErr.Unreachable && addr.IsValid() {
		return Reachability{Status: ReachUnreachable, Missed: a.serverAt("", addr)}
	}
	if connErr.Host == "" {
		return Reachability{Status: ReachUnreachable}
	}
	r := Reachability{Status: ReachFailed, Server: a.serverAt(connErr.Host, addr)}
	if connErr.Reply.Temporary() {
		r.Status = ReachReplied
	}
	return r
}

// reachability returns the Reachability of an attempt that has ended.
func (a *attempt) reachability(n *progress) Reachability {
	r := n.reach
	switch {
	case a.path.isATRN(): // the customer made the connection
		return Reachability{}
	case n.hasBodyError: // another node may have an intact copy
		r.Status = ReachFailed
	case r.Status != ReachReplied:
	case n.sent > 0:
		r.Status = ReachDelivered
	case n.outcome().IsFailure() && !n.fault.IsDeferral(), a.plan.WasReset:
		r.Status = ReachFailed
	}
	return r
}
