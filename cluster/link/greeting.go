package link

import (
	"context"
	"fmt"
	"io"

	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// maxGreetingBytes bounds what two nodes say before anything else.
const maxGreetingBytes = 2 << 10

// maxReasonBytes is how much of a text from outside is kept.
const maxReasonBytes = 600

// hello is what whoever dials says first, and greeting the answer to it. Fields may
// be added; one that is not known is left out.
type hello struct {
	Instance string `json:"instance"`
	Version  string `json:"version,omitempty"`

	// Probe: the connection is not used; the question is only who answers here.
	Probe bool `json:"probe,omitempty"`
}

type greeting struct {
	Instance  string     `json:"instance"`
	Version   string     `json:"version,omitempty"`
	Rejection string     `json:"refused,omitempty"` // why, for an operator
	Reason    pki.Reason `json:"reason,omitempty"`
}

func (h hello) check() error {
	if h.Instance == "" || len(h.Instance) > 64 || len(h.Version) > 64 {
		return errFrame
	}
	return nil
}

// greet is the dialing side. The text of a refusal is the peer's own.
func (l *Link) greet(rw io.ReadWriter, node string, probe bool) (greeting, error) {
	var g greeting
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

// answerHello is the side that was dialed: rw has been through TLS, and c.peer's
// certificate is from this cluster. An error says why nothing came of it, and was
// told to the peer as far as it concerns him.
func (l *Link) answerHello(rw io.ReadWriter, c *conn, rejectErr error) error {
	var h hello
	if err := readFrame(rw, &h, maxGreetingBytes); err != nil {
		return fmt.Errorf("greeting of node %s: %w", c.peer.Node, err)
	}
	g := greeting{Instance: l.instance, Version: l.opts.Version}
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
			g.Reason = r.Reason
		}
	}
	if err := writeFrame(rw, g, maxGreetingBytes); err != nil && rejectErr == nil {
		return err
	}
	return rejectErr
}

// probeError ends a connection that was a question only.
type probeError struct{ err error }

func (e probeError) Error() string { return "identity probe" }

// register takes a connection in. A removal looks at the connections that are in;
// so whoever is in is asked once more, or the two could miss each other.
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

// checkDuplicate refuses a second process with the name of a node that is at work: a
// copied data directory, or a machine started twice. Which of the two is the
// node? The one that answers at the node's address, if any does; else the one that
// was there first, while something is heard of it. So a node that was restarted is
// let in at once, though its connections of before may not have ended here.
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
		case err == nil && responder == h.Instance:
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

// CheckAddressChange says why it is not to be believed that a node is at another address now;
// nil: it is. instance is the process that says so, see InstanceOf: it must be the one
// that answers there, and no other of the node's name may be at work.
func (l *Link) CheckAddressChange(ctx context.Context, node, instance, address string) error {
	if other, alive := l.peers.findDuplicate(node, instance, l.opts.InstanceTimeout); alive {
		return duplicateNodeError(node, "process "+other[:min(len(other), maxReasonBytes/10)])
	}
	if oldAddr, ok := l.opts.Address(node); ok && oldAddr != address {
		if responder, err := l.probe(ctx, node, oldAddr); err == nil && responder != instance {
			return duplicateNodeError(node, "at "+oldAddr)
		}
	}
	switch responder, err := l.probe(ctx, node, address); {
	case err != nil:
		return mail.Fail(mail.Unavailable, fmt.Sprintf("node %s advertises the new address %s, but is unreachable there (%v); check node.cluster.listen, node.cluster.advertise and the firewall", node, address, err))
	case responder != instance:
		return duplicateNodeError(node, "at "+address)
	}
	return nil
}

// probe asks which process answers as a node at an address.
func (l *Link) probe(ctx context.Context, node, address string) (instance string, err error) {
	defer func() { l.metrics.dialed.WithLabelValues("probe", outcomeLabel(err)).Inc() }()
	ctx, cancel := context.WithTimeout(ctx, l.opts.HandshakeTimeout/4)
	defer cancel()
	tc, c, err := l.connect(ctx, node, address, protoRaft)
	if err != nil {
		return "", err
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	g, err := l.greet(tc, node, true)
	return g.Instance, err
}

func outcomeLabel(err error) string {
	if err != nil {
		return "failed"
	}
	return "done"
}

// noAddressError is the answer to a node that the address book does not have.
func noAddressError(node string) error {
	return mail.Fail(mail.Unavailable, fmt.Sprintf("node %s has no known address: it is not a member (see \"bsmtpd cluster status\")", node))
}
