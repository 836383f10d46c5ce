package cluster

import (
	"context"
	"fmt"
	"time"

	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// The authority of a cluster can be exchanged while it runs. One command of the log names the
// new one, and each node that has applied it signs a new certificate for its own key
// (renewKeys). Until all have, nodes with certificates of the old and of the new authority
// meet, and so do those that were off in the meantime: they know each other by their keys,
// which stay (pki.Behind).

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
	ca, err := pki.NewAuthority(host.Bytes(n.host.Rand("cluster-authority")), n.identity.Cluster, n.Now().Std())
	if err != nil {
		return done, err
	}
	text, err := ca.MarshalPEM()
	if err != nil {
		return done, err
	}
	c := membership.Rotate{Cluster: n.identity.Cluster, Authority: text, By: by, Reason: reason}
	if err := c.Check(); err != nil {
		return done, err
	}
	r, err := propose[membership.Rotated](ctx, &n.proposer, c, nil)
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
		for _, c := range m.Earlier {
			if c.Until > n.Now() {
				live++
			}
		}
		if live >= membership.MaxEarlier/2 {
			return mail.Fail(mail.Limit, fmt.Sprintf("node %s already has %d unexpired certificates; rotate the cluster CA again when some have expired, which takes at most %s", m.Node, live+1, pki.NodeLife))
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
