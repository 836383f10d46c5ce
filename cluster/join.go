package cluster

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// NewToken creates a join token that admits up to uses nodes within its lifetime.
func (n *membershipReconciler) NewToken(ctx context.Context, uses int, lifetime time.Duration, by string) (pki.Token, error) {
	if n.IsTestCopy() {
		return pki.Token{}, mail.Fail(mail.Conflict, "this server is a test copy, so no node can join it")
	}
	if n.link == nil {
		return pki.Token{}, mail.Fail(mail.Conflict, "this node has no cluster port; set node.cluster.listen and restart it")
	}
	if err := n.Barrier(ctx); err != nil {
		return pki.Token{}, err
	}
	if _, ok, err := n.Membership().Authority(); err != nil || !ok {
		return pki.Token{}, errors.Join(err, mail.Fail(mail.Unavailable, "the cluster CA has not been created yet; try again in a moment"))
	}
	ca, err := n.loadCA()
	if err != nil {
		return pki.Token{}, err
	}
	t, record, err := pki.NewToken(host.RandReader(n.host.Rand("cluster-token")), n.identity.Cluster, pki.FingerprintOf(ca.Cert), uses, n.Now().Std().Add(lifetime))
	if err != nil {
		return pki.Token{}, err
	}
	if err := command.Do(ctx, n, membership.PutToken{Token: record, By: by}); err != nil {
		return t, err
	}
	// Revoke the token if the CA was rotated meanwhile. It would make a joining node trust any holder of the old CA
	// key.
	if current, err := n.loadCA(); err != nil || !current.Cert.Equal(ca.Cert) {
		if derr := command.Do(ctx, n, membership.RevokeToken{ID: t.ID, By: by}); derr != nil && mail.KindOf(derr) != mail.NotFound {
			err = errors.Join(err, derr)
		}
		return pki.Token{}, errors.Join(err, mail.Fail(mail.Unavailable, "the cluster CA has just been rotated; try again"))
	}
	return t, nil
}

// joinTimeout is how long a join request may wait to be committed.
const joinTimeout = 20 * time.Second

// handleJoin implements link.JoinHandler. Any member can handle a join, because the state machine makes the final
// decision.
func (n *membershipReconciler) handleJoin(ctx context.Context, r pki.JoinRequest, from netip.Addr) (pki.JoinReply, error) {
	var reply pki.JoinReply
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	select {
	case <-n.started: // the port opens before Raft has started
	case <-ctx.Done():
		return reply, mail.Fail(mail.Unavailable, "the node is starting; try again in a moment")
	}
	token, err := pki.ParseToken(r.Token) // parse first: the client is unauthenticated, and Barrier costs a log entry
	if err != nil {
		return reply, err
	}
	if err := n.Barrier(ctx); err != nil {
		return reply, err
	}
	record, ok, err := n.Membership().Token(token.ID)
	if err != nil {
		return reply, err
	}
	memberKey := n.view.Load().byName[r.Node].KeyFingerprint()
	ca, err := n.loadCA()
	if err != nil {
		return reply, err
	}
	redeemed, cert, err := ca.Admit(host.RandReader(n.host.Rand("cluster-admit")), r, record, ok, memberKey, n.Now())
	if err != nil {
		return reply, err
	}
	peer, err := pki.VerifyChain(cert, ca.Cert)
	if err != nil {
		return reply, err
	}
	if r.Settings && r.Protocol != machine.ProtocolVersion {
		return reply, mail.Failf(mail.Conflict, "member %s runs another release (%s) than the new node, so its settings cannot be copied; "+
			"install the same release on both, and run this command again", n.opts.Node, n.opts.Version)
	}
	var settings []byte
	if r.Settings && n.opts.JoinSettings != nil {
		if settings, err = n.opts.JoinSettings(); err != nil {
			return reply, err
		}
	}
	if err := n.awaitRemoval(ctx, r.Node); err != nil {
		return reply, err
	}
	if _, err := command.Propose(ctx, n, membership.NewAdmit(r, redeemed, peer)); err != nil {
		return reply, err
	}
	n.log.Info("node joined the cluster", "node", r.Node, "address", r.Address, "from", from, "version", r.Version)
	view := n.view.Load()
	reply = pki.JoinReply{Certificate: cert.Raw, CA: ca.Cert.Raw, Applied: view.peers.Applied, Settings: settings}
	for _, m := range view.members {
		reply.Members = append(reply.Members, pki.Member{Node: m.Node, Address: m.Address, Voter: !m.Learner, Key: m.Key})
	}
	return reply, nil
}

// isKnownToken implements link.Options.IsKnownToken.
func (n *membershipReconciler) isKnownToken(t pki.Token) bool {
	record, ok, err := n.Membership().Token(t.ID)
	return err == nil && ok && record.Matches(t)
}
