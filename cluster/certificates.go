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

// renewCert gets the next certificate when it is time, or when the cluster has another
// authority. Every node has that, and so signs for itself.
func (n *membershipReconciler) renewCert() error {
	id := n.certs.identity.Load()
	// By this clock or the cluster's, whichever is earlier, both when it is due and what it is
	// dated: a certificate that is only valid later would keep this node out, also when its clock
	// was set, and one that is due as soon as it is made would be made for ever.
	now := n.opts.Wall()
	if clusterTime := n.Now().Std(); clusterTime.Before(now) {
		now = clusterTime
	}
	if now.Before(id.RenewAt()) && !n.hasOutdatedCA(id) {
		return n.recordReplacedCert(id)
	}
	next, err := n.signNextCert(id, now)
	if err != nil {
		return err
	}
	// The rows first: when the node is removed, both must be known.
	if err := n.recordCert(next); err != nil {
		return err
	}
	return n.installCert(next)
}

// replaceInvalidCert replaces a certificate that is not valid by this node's clock: the node was off for longer than it lasts,
// or the clock was wrong when it was made. The others would refuse the node for ever; and where all were off, each
// other. What counts is the key behind it, which stays (members_auth.go), so a node that was removed is refused as
// before. One that knows of that keeps its own: by that it knows whom to refuse (early).
func (n *membershipReconciler) replaceInvalidCert(hasLeader bool) error {
	id, now := n.certs.identity.Load(), n.opts.Wall()
	if isValidAt(id.Cert(), now) || n.IsRemoved() {
		return nil
	}
	// A leader may be heard on a connection from before. Then the rows tell whether the certificate is wrong, or this clock.
	if hasLeader && isValidAt(id.Cert(), n.AppliedTime().Std()) {
		return nil
	}
	n.nextCert = nil // it may be of another time, too
	next, err := n.signNextCert(id, now)
	if err != nil {
		return err
	}
	return n.installCert(next)
}

func isValidAt(cert *x509.Certificate, t time.Time) bool {
	return !t.Before(cert.NotBefore) && !t.After(cert.NotAfter)
}

// recordReplacedCert writes a certificate of replaceInvalidCert into the rows, once.
func (n *membershipReconciler) recordReplacedCert(id *pki.Identity) error {
	view := n.view.Load()
	m, ok := view.byName[n.opts.Node]
	if !ok || view.fromPeersFile || n.recordedCert == id || !id.Cert().NotAfter.After(m.NotAfter.Std()) {
		return nil
	}
	if err := n.recordCert(id); err != nil {
		return err
	}
	n.recordedCert = id
	return nil
}

func (n *membershipReconciler) recordCert(id *pki.Identity) error {
	peer, err := pki.VerifyChain(id.Cert(), id.CA)
	if err != nil {
		return err
	}
	if m, ok, err := n.Membership().Member(n.opts.Node); err == nil && ok && m.Serial == peer.Serial {
		return nil
	}
	_, err = command.Propose(n.ctx, n, membership.PutMember{Node: n.opts.Node, Key: peer.Key[:], Serial: peer.Serial, NotAfter: mail.At(peer.NotAfter)})
	return err
}

func (n *membershipReconciler) installCert(id *pki.Identity) error {
	if err := datadir.WriteCertificate(n.host, n.opts.Dir, id); err != nil {
		return err
	}
	n.certs.identity.Store(id)
	n.log.Info("this node's certificate was renewed", "until", id.Cert().NotAfter.UTC().Format(time.DateOnly))
	return nil
}

// signNextCert signs the next certificate. Until it is in use that is the same one: rows remember
// only so many, and a disk that is full for a moment must not use them up.
func (n *membershipReconciler) signNextCert(id *pki.Identity, now time.Time) (*pki.Identity, error) {
	ca, err := n.loadCA()
	if err != nil {
		return nil, err
	}
	if n.nextCert != nil && n.nextCert != id && n.nextCert.CA.Equal(ca.Cert) && now.Before(n.nextCert.RenewAt()) {
		return n.nextCert, nil
	}
	csr, err := id.CSR()
	if err != nil {
		return nil, err
	}
	cert, err := ca.Sign(host.RandReader(n.host.Rand("cluster-keys")), csr, n.opts.Node, now)
	if err != nil {
		return nil, err
	}
	n.nextCert, err = id.WithCert(cert, ca.Cert)
	return n.nextCert, err
}

// The authority of a cluster can be exchanged while it runs. One command of the log names the
// new one, and each node that has applied it signs a new certificate for its own key
// (renewCert). Until all have, nodes with certificates of the old and of the new authority
// meet, and so do those that were off in the meantime: they know each other by their keys,
// which stay (pki.SelectCA).

const (
	rotateTimeout      = 10 * time.Second // for the nodes that are there to take the new one
	rotatePollInterval = 250 * time.Millisecond
)

// RotateResult says what came of an exchange of the authority.
type RotateResult struct {
	RevokedTokens []string // that were withdrawn
	Pending       []string // members that have not taken the new authority yet: they do when they are there
}

// RotateCA gives the cluster a new authority.
func (n *Node) RotateCA(ctx context.Context, by, reason string) (res RotateResult, err error) {
	if err := n.Barrier(ctx); err != nil {
		return res, err
	}
	if err := n.checkCanRotate(); err != nil {
		return res, err
	}
	ca, err := pki.NewAuthority(host.RandReader(n.host.Rand("cluster-authority")), n.identity.Cluster, n.Now().Std())
	if err != nil {
		return res, err
	}
	caPEM, err := ca.MarshalPEM()
	if err != nil {
		return res, err
	}
	c := membership.RotateCA{Cluster: n.identity.Cluster, Authority: caPEM, By: by, Reason: reason}
	if err := c.Check(); err != nil {
		return res, err
	}
	r, err := propose[membership.RotateResult](ctx, &n.proposer, c, nil)
	if err != nil {
		return res, err
	}
	res.RevokedTokens = r.Tokens
	ctx, cancel := context.WithTimeout(ctx, rotateTimeout)
	defer cancel()
	missed := map[string]int{} // how often in a row a member has not answered: once it may be busy
	for {
		members, err := n.Status(ctx)
		if err != nil {
			return res, nil // it is exchanged all the same
		}
		if current, err := n.loadCA(); err == nil { // somebody may have done the same
			ca = current
		}
		fingerprint := pki.FingerprintOf(ca.Cert).String()
		res.Pending = nil
		waiting := false
		for _, m := range members {
			if m.Self.CAFingerprint == fingerprint {
				continue
			}
			res.Pending = append(res.Pending, m.Node)
			if missed[m.Node]++; m.Reachable {
				missed[m.Node] = 0
			}
			waiting = waiting || missed[m.Node] < 2
		}
		if !waiting || host.Sleep(ctx, rotatePollInterval) != nil {
			return res, nil
		}
	}
}

// checkCanRotate refuses where a member could not take a new certificate, now or when it is next to
// be renewed: it would be kept out in the end.
func (n *Node) checkCanRotate() error {
	members, err := n.Membership().Members()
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

// hasOutdatedCA reports whether the cluster has another authority than that of this node's
// certificate. Rows that are behind may still have one of before.
func (n *membershipReconciler) hasOutdatedCA(id *pki.Identity) bool {
	caPEM, ok, err := n.Membership().Authority()
	if err != nil || !ok || n.view.Load().fromPeersFile {
		return false
	}
	ca, err := pki.ParseAuthority(caPEM, n.identity.Cluster)
	return err == nil && !ca.Cert.Equal(id.CA)
}
