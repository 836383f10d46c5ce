package link

import (
	"context"
	"fmt"
	"io"

	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// maxGreetingBytes limits the size of a hello or greeting frame.
const maxGreetingBytes = 2 << 10

// maxReasonBytes limits the length of a rejection text that is sent or received.
const maxReasonBytes = 600

// hello is the first frame that the dialing node sends. Fields may be added to hello and greeting, because unknown
// fields are ignored.
type hello struct {
	Instance string `json:"instance"`
	Version  string `json:"version,omitempty"`

	// Probe means that the dialer only needs the instance ID, and will not use the connection.
	Probe bool `json:"probe,omitempty"`
}

// helloReply is the response to a hello.
type helloReply struct {
	Instance  string     `json:"instance"`
	Version   string     `json:"version,omitempty"`
	Rejection string     `json:"refused,omitempty"` // explanation for the operator; empty if accepted
	Reason    pki.Reason `json:"reason,omitempty"`
	AbsentAt  uint64     `json:"absent_at,omitempty"` // see pki.AuthError; 0 from older builds
}

func (h hello) check() error {
	if h.Instance == "" || len(h.Instance) > 64 || len(h.Version) > 64 {
		return errFrame
	}
	return nil
}

// greet sends the hello and reads the greeting. The error for a rejection includes the peer's text.
func (l *Link) greet(rw io.ReadWriter, node string, probe bool) (helloReply, error) {
	var g helloReply
	if err := writeFrame(rw, hello{Instance: l.instance, Version: l.opts.Version, Probe: probe}, maxGreetingBytes); err != nil {
		return g, fmt.Errorf("greet node %s: %w", node, host.SimplifyError(err))
	}
	if err := readFrame(rw, &g, maxGreetingBytes); err != nil {
		return g, fmt.Errorf("node %s did not answer the greeting: %w; check its log", node, host.SimplifyError(err))
	}
	if g.Rejection != "" {
		return g, &pki.AuthError{Reason: g.Reason, Text: fmt.Sprintf("node %s rejects this node: %s", node, g.Rejection[:min(len(g.Rejection), maxReasonBytes)])}
	}
	return g, hello{Instance: g.Instance, Version: g.Version}.check()
}

// answerHello reads the hello and sends the greeting. The TLS handshake on rw must have verified that the peer's
// certificate is from this cluster. A non-nil rejectErr rejects the peer. answerHello returns an error if the
// connection must not be used; the reason for a rejection has then been sent to the peer.
func (l *Link) answerHello(rw io.ReadWriter, c *conn, rejectErr error) error {
	var h hello
	if err := readFrame(rw, &h, maxGreetingBytes); err != nil {
		return fmt.Errorf("greeting of node %s: %w", c.peer.Node, err)
	}
	g := helloReply{Instance: l.instance, Version: l.opts.Version}
	c.instance = h.Instance
	if rejectErr == nil {
		rejectErr = h.check()
	}
	if h.Probe && rejectErr == nil {
		return probeError{writeFrame(rw, g, maxGreetingBytes)}
	}
	if rejectErr == nil {
		rejectErr = l.checkDuplicate(c.peer, h)
	}
	if rejectErr == nil {
		rejectErr = l.register(c, h.Version)
	}
	if rejectErr != nil {
		g.Rejection = rejectErr.Error()
		g.Rejection = g.Rejection[:min(len(g.Rejection), maxReasonBytes)]
		if r, ok := rejectErr.(*pki.AuthError); ok {
			g.Reason, g.AbsentAt = r.Reason, r.AbsentAt
		}
	}
	if err := writeFrame(rw, g, maxGreetingBytes); err != nil && rejectErr == nil {
		return err
	}
	return rejectErr
}

// probeError ends a connection that was only a probe.
type probeError struct{ err error }

func (e probeError) Error() string { return "identity probe" }

// register adds a connection to the peer table, and then authorizes the peer again. Recheck sees only registered
// connections, so a removal during the handshake could otherwise be missed.
func (l *Link) register(c *conn, version string) error {
	limit := maxRaftConnsPerPeer
	if c.proto == protoRPC {
		limit = maxRPCConnsPerPeer
	}
	dropped, ok := l.peers.add(c, version, limit)
	l.metrics.dropped.WithLabelValues("crowd").Add(float64(dropped))
	if !ok {
		return errClosed
	}
	open := l.metrics.open.WithLabelValues(protoLabel(c.proto))
	open.Inc()
	c.setOnClose(func(c *conn) {
		open.Dec()
		l.peers.remove(c)
	})
	return l.opts.Authorize(c.peer)
}

// checkDuplicate rejects a second process that uses the name of a running node, as happens if a data directory is
// copied or a machine is started twice. The legitimate process is whichever answers at the node's registered
// address. If none answers there, it is the earlier process, for as long as it keeps sending data. A restarted node
// is thus accepted at once, even if its old connections are still open here.
func (l *Link) checkDuplicate(p pki.Peer, h hello) error {
	if p.Node == l.node && h.Instance != l.instance {
		return duplicateNodeError(p.Node, "the answering node")
	}
	other, alive := l.peers.findDuplicate(p.Node, h.Instance, l.opts.InstanceTimeout)
	if !alive {
		return nil
	}
	if address, ok := l.opts.Address(p.Node); ok {
		switch responder, err := l.probe(l.ctx, p.Node, address); {
		case err == nil && responder.Instance == h.Instance:
			return nil
		case err == nil:
			return duplicateNodeError(p.Node, "at "+address)
		}
	}
	return duplicateNodeError(p.Node, "process "+other[:min(len(other), maxReasonBytes/10)])
}

func duplicateNodeError(node, other string) *pki.AuthError {
	return &pki.AuthError{Reason: pki.DuplicateNode, Text: fmt.Sprintf("another process is already running as node %s (%s); the data directory may have been copied, or the node started twice. "+
		"Stop one of them; an additional node needs its own name and a join token", node, other)}
}

// CheckAddressChange verifies a node's claim that it has a new address. instance identifies the claiming process;
// see InstanceOf. That process must answer at the new address, and no other process may be running under the node's
// name.
func (l *Link) CheckAddressChange(ctx context.Context, node, instance, address string) error {
	if other, alive := l.peers.findDuplicate(node, instance, l.opts.InstanceTimeout); alive {
		return duplicateNodeError(node, "process "+other[:min(len(other), maxReasonBytes/10)])
	}
	if oldAddr, ok := l.opts.Address(node); ok && oldAddr != address {
		if responder, err := l.probe(ctx, node, oldAddr); err == nil && responder.Instance != instance {
			return duplicateNodeError(node, "at "+oldAddr)
		}
	}
	switch responder, err := l.probe(ctx, node, address); {
	case err != nil:
		return mail.Failf(mail.Unavailable, "node %s advertises the new address %s, but is unreachable there (%v); check node.cluster.listen, node.cluster.advertise and the firewall", node, address, err)
	case responder.Instance != instance:
		return duplicateNodeError(node, "at "+address)
	}
	return nil
}

// ProbeResult is the answer of an authenticated node to Link.Probe.
type ProbeResult struct {
	Accepted bool   // the node accepts this node as a peer
	AbsentAt uint64 // if it does not, see pki.AuthError
}

// Probe asks a node whether it accepts this node, without affecting any other connection. It returns an error
// unless the node is running and has proved its identity.
func (l *Link) Probe(ctx context.Context, node string) (ProbeResult, error) {
	address, ok := l.opts.Address(node)
	if !ok {
		return ProbeResult{}, noAddressError(node)
	}
	g, err := l.probe(ctx, node, address)
	if g.Rejection != "" {
		return ProbeResult{AbsentAt: g.AbsentAt}, nil
	}
	return ProbeResult{Accepted: err == nil}, err
}

// probe returns the greeting of the process that answers as node at address.
func (l *Link) probe(ctx context.Context, node, address string) (g helloReply, err error) {
	defer func() { l.metrics.dialed.WithLabelValues("probe", outcomeLabel(err)).Inc() }()
	ctx, cancel := context.WithTimeout(ctx, l.opts.HandshakeTimeout/4)
	defer cancel()
	tc, c, err := l.connect(ctx, node, address, protoRaft)
	if err != nil {
		return g, err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	return l.greet(tc, node, true)
}

func outcomeLabel(err error) string {
	if err != nil {
		return "failed"
	}
	return "done"
}

// noAddressError returns the error for a node that is unknown to Options.Address.
func noAddressError(node string) error {
	return mail.Failf(mail.Unavailable, "node %s has no known address: it is not a member (see \"bsmtpd cluster status\")", node)
}
