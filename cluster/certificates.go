package cluster

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// renewCert renews this node's certificate when renewal is due or the cluster CA has been rotated. Every node has
// the CA key and signs its own certificate.
func (n *membershipReconciler) renewCert() error {
	id := n.certs.identity.Load()
	// Use the earlier of the local time and the cluster time, both to decide on renewal and to date the
	// certificate. A certificate that is not yet valid would lock this node out, even after its clock was
	// corrected. A certificate that is due as soon as it is issued would be renewed endlessly.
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
	// Record the certificate before using it, so that removing the node revokes both the old and the new one.
	if err := n.recordCert(next); err != nil {
		return err
	}
	return n.installCert(next)
}

// replaceInvalidCert replaces a certificate that is invalid by this node's clock, either because it expired while
// the node was down or because the clock was wrong when it was issued. Otherwise the peers would reject the node
// forever, and after a long outage of all nodes they would reject each other.
//
// Peers authorize a node by its key, which does not change (members_auth.go), so a removed node is still rejected.
// A node that has applied its own removal keeps its revoked certificate, because predatesJoin would otherwise make
// it accept unknown peers.
func (n *membershipReconciler) replaceInvalidCert(hasLeader bool) error {
	id, now := n.certs.identity.Load(), n.opts.Wall()
	if isValidAt(id.Cert(), now) || n.IsRemoved() {
		return nil
	}
	// The leader may still be in contact over an old connection. The time of the last applied entry then shows
	// whether the certificate or the local clock is wrong.
	if hasLeader && isValidAt(id.Cert(), n.AppliedTime().Std()) {
		return nil
	}
	n.nextCert = nil // it may be misdated too
	next, err := n.signNextCert(id, now)
	if err != nil {
		return err
	}
	return n.installCert(next)
}

func isValidAt(cert *x509.Certificate, t time.Time) bool {
	return !t.Before(cert.NotBefore) && !t.After(cert.NotAfter)
}

// recordReplacedCert adds a certificate issued by replaceInvalidCert to the member record, once.
func (n *membershipReconciler) recordReplacedCert(id *pki.Identity) error {
	view := n.view.Load()
	m, ok := view.byName[n.opts.Node]
	if !ok || view.fromPeerList || n.recordedCert == id || !id.Cert().NotAfter.After(m.NotAfter.Std()) {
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

// signNextCert issues this node's next certificate. It returns the same certificate until that is installed,
// because a member record holds a limited number of them, which retries on a briefly full disk must not use up.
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

// The cluster CA can be rotated while the cluster runs. One command installs the new CA, and each node that has
// applied it signs a new certificate for its own key (renewCert). Until all nodes have done so, including any that
// were down, certificates of both CAs are in use. The nodes then recognize each other by their keys, which do not
// change (pki.SelectCA).

const (
	rotateTimeout      = 10 * time.Second // how long RotateCA waits for reachable nodes to adopt the new CA
	rotatePollInterval = 250 * time.Millisecond
)

// RotateResult is the result of a CA rotation.
type RotateResult struct {
	RevokedTokens []string // join tokens revoked by the rotation
	Pending       []string // members that still use the old CA; they switch when they reconnect
}

// RotateCA replaces the cluster CA, and waits up to rotateTimeout for the reachable members to adopt it.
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
	missed := map[string]int{} // consecutive failed polls per member; after one it may just be busy
	for {
		members, err := n.Status(ctx)
		if err != nil {
			return res, nil // the rotation has succeeded regardless
		}
		if current, err := n.loadCA(); err == nil { // the CA may have been rotated again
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

// checkCanRotate returns an error if a member has so many unexpired certificates that the rotation or the next
// renewal could fail to record another. That member would eventually be locked out.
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
			return mail.Failf(mail.Limit, "node %s already has %d unexpired certificates; rotate the cluster CA again when some have expired, which takes at most %s", m.Node, live+1, pki.NodeCertLifetime)
		}
	}
	return nil
}

// hasOutdatedCA reports whether the cluster CA differs from the issuer of this node's certificate. It returns false
// while the state store is behind the peers file, because the store may then hold an earlier CA.
func (n *membershipReconciler) hasOutdatedCA(id *pki.Identity) bool {
	caPEM, ok, err := n.Membership().Authority()
	if err != nil || !ok || n.view.Load().fromPeerList {
		return false
	}
	if n.caCert == nil || !bytes.Equal(caPEM, n.caPEM) { // parsing verifies a signature
		ca, err := pki.ParseAuthority(caPEM, n.identity.Cluster)
		if err != nil {
			return false
		}
		n.caPEM, n.caCert = caPEM, ca.Cert
	}
	return !n.caCert.Equal(id.CA)
}
