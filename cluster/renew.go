package cluster

import (
	"crypto/x509"
	"time"

	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// renewKeys gets the next certificate when it is time, or when the cluster has another
// authority. Every node has that, and so signs for itself.
func (n *steward) renewKeys() error {
	id := n.keys.identity.Load()
	// By this clock or the cluster's, whichever is earlier, both when it is due and what it is
	// dated: a certificate that is only valid later would keep this node out, also when its clock
	// was set, and one that is due as soon as it is made would be made for ever.
	now := n.opts.Wall()
	if agreed := n.Now().Std(); agreed.Before(now) {
		now = agreed
	}
	if now.Before(id.RenewAt()) && !n.rotated(id) {
		return n.enterRevived(id)
	}
	next, err := n.nextKeys(id, now)
	if err != nil {
		return err
	}
	// The rows first: when the node is removed, both must be known.
	if err := n.enterKeys(next); err != nil {
		return err
	}
	return n.useKeys(next)
}

// reviveKeys replaces a certificate that is not valid by this node's clock: the node was off for longer than it lasts,
// or the clock was wrong when it was made. The others would refuse the node for ever; and where all were off, each
// other. What counts is the key behind it, which stays (members_unknown.go), so a node that was removed is refused as
// before. One that knows of that keeps its own: by that it knows whom to refuse (early).
func (n *steward) reviveKeys(led bool) error {
	id, now := n.keys.identity.Load(), n.opts.Wall()
	if validAt(id.Cert(), now) || n.Removed() {
		return nil
	}
	// A leader may be heard on a connection from before. Then the rows tell whether the certificate is wrong, or this clock.
	if led && validAt(id.Cert(), n.Stands().Std()) {
		return nil
	}
	n.next = nil // it may be of another time, too
	next, err := n.nextKeys(id, now)
	if err != nil {
		return err
	}
	return n.useKeys(next)
}

func validAt(cert *x509.Certificate, t time.Time) bool {
	return !t.Before(cert.NotBefore) && !t.After(cert.NotAfter)
}

// enterRevived writes a certificate of reviveKeys into the rows, once.
func (n *steward) enterRevived(id *pki.Identity) error {
	b := n.book.Load()
	m, ok := b.by[n.opts.Node]
	if !ok || b.filed || n.entered == id || !id.Cert().NotAfter.After(m.Until.Std()) {
		return nil
	}
	if err := n.enterKeys(id); err != nil {
		return err
	}
	n.entered = id
	return nil
}

func (n *steward) enterKeys(id *pki.Identity) error {
	peer, err := pki.VerifyChain(id.Cert(), id.CA)
	if err != nil {
		return err
	}
	if m, ok, err := n.Roster().Member(n.opts.Node); err == nil && ok && m.Serial == peer.Serial {
		return nil
	}
	_, err = command.Propose(n.ctx, n, membership.PutMember{Node: n.opts.Node, Key: peer.Key[:], Serial: peer.Serial, Until: mail.At(peer.NotAfter)})
	return err
}

func (n *steward) useKeys(id *pki.Identity) error {
	if err := writeKeys(n.host, n.opts.Dir, id); err != nil {
		return err
	}
	n.keys.identity.Store(id)
	n.log.Info("this node's certificate was renewed", "until", id.Cert().NotAfter.UTC().Format(time.DateOnly))
	return nil
}

// nextKeys signs the next certificate. Until it is in use that is the same one: rows remember
// only so many, and a disk that is full for a moment must not use them up.
func (n *steward) nextKeys(id *pki.Identity, now time.Time) (*pki.Identity, error) {
	ca, err := n.authority()
	if err != nil {
		return nil, err
	}
	if n.next != nil && n.next != id && n.next.CA.Equal(ca.Cert) && now.Before(n.next.RenewAt()) {
		return n.next, nil
	}
	request, err := id.Request()
	if err != nil {
		return nil, err
	}
	cert, err := ca.Sign(host.Bytes(n.host.Rand("cluster-keys")), request, n.opts.Node, now)
	if err != nil {
		return nil, err
	}
	n.next, err = id.Renewed(cert, ca.Cert)
	return n.next, err
}
