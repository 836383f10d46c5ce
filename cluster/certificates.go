package cluster

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"bsmtpd/cluster/datadir"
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
	if !ok || b.filed || n.entered == id || !id.Cert().NotAfter.After(m.NotAfter.Std()) {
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
	_, err = command.Propose(n.ctx, n, membership.PutMember{Node: n.opts.Node, Key: peer.Key[:], Serial: peer.Serial, NotAfter: mail.At(peer.NotAfter)})
	return err
}

func (n *steward) useKeys(id *pki.Identity) error {
	if err := datadir.WriteCertificate(n.host, n.opts.Dir, id); err != nil {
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
	request, err := id.CSR()
	if err != nil {
		return nil, err
	}
	cert, err := ca.Sign(host.RandReader(n.host.Rand("cluster-keys")), request, n.opts.Node, now)
	if err != nil {
		return nil, err
	}
	n.next, err = id.WithCert(cert, ca.Cert)
	return n.next, err
}

// The authority of a cluster can be exchanged while it runs. One command of the log names the
// new one, and each node that has applied it signs a new certificate for its own key
// (renewKeys). Until all have, nodes with certificates of the old and of the new authority
// meet, and so do those that were off in the meantime: they know each other by their keys,
// which stay (pki.SelectCA).

const (
	rotateTime = 10 * time.Second // for the nodes that are there to take the new one
	rotateLook = 250 * time.Millisecond
)

// Rotated says what came of an exchange of the authority.
type Rotated struct {
	Tokens  []string // that were withdrawn
	Pending []string // members that have not taken the new authority yet: they do when they are there
}

// Rotate gives the cluster a new authority.
func (n *Node) Rotate(ctx context.Context, by, reason string) (done Rotated, err error) {
	if err := n.Barrier(ctx); err != nil {
		return done, err
	}
	if err := n.mayRotate(); err != nil {
		return done, err
	}
	ca, err := pki.NewAuthority(host.RandReader(n.host.Rand("cluster-authority")), n.identity.Cluster, n.Now().Std())
	if err != nil {
		return done, err
	}
	text, err := ca.MarshalPEM()
	if err != nil {
		return done, err
	}
	c := membership.RotateCA{Cluster: n.identity.Cluster, Authority: text, By: by, Reason: reason}
	if err := c.Check(); err != nil {
		return done, err
	}
	r, err := propose[membership.RotateResult](ctx, &n.proposer, c, nil)
	if err != nil {
		return done, err
	}
	done.Tokens = r.Tokens
	ctx, cancel := context.WithTimeout(ctx, rotateTime)
	defer cancel()
	silent := map[string]int{} // how often in a row a member has not answered: once it may be busy
	for {
		members, err := n.Status(ctx)
		if err != nil {
			return done, nil // it is exchanged all the same
		}
		if another, err := n.authority(); err == nil { // somebody may have done the same
			ca = another
		}
		now := pki.FingerprintOf(ca.Cert).String()
		done.Pending = nil
		waits := false
		for _, m := range members {
			if m.Self.Authority == now {
				continue
			}
			done.Pending = append(done.Pending, m.Node)
			if silent[m.Node]++; m.Reachable {
				silent[m.Node] = 0
			}
			waits = waits || silent[m.Node] < 2
		}
		if !waits || host.Sleep(ctx, rotateLook) != nil {
			return done, nil
		}
	}
}

// mayRotate refuses where a member could not take a new certificate, now or when it is next to
// be renewed: it would be kept out in the end.
func (n *Node) mayRotate() error {
	members, err := n.Roster().Members()
	if err != nil {
		return fmt.Errorf("%w; remove the node with the damaged record before rotating the cluster CA", err)
	}
	for _, m := range members {
		live := 0
		for _, c := range m.PreviousCerts {
			if c.NotAfter > n.Now() {
				live++
			}
		}
		if live >= membership.MaxPreviousCerts/2 {
			return mail.Fail(mail.Limit, fmt.Sprintf("node %s already has %d unexpired certificates; rotate the cluster CA again when some have expired, which takes at most %s", m.Node, live+1, pki.NodeCertLifetime))
		}
	}
	return nil
}

// rotated reports whether the cluster has another authority than that of this node's
// certificate. Rows that are behind may still have one of before.
func (n *steward) rotated(id *pki.Identity) bool {
	text, ok, err := n.Roster().Authority()
	if err != nil || !ok || n.book.Load().filed {
		return false
	}
	ca, err := pki.ParseAuthority(text, n.identity.Cluster)
	return err == nil && !ca.Cert.Equal(id.CA)
}
