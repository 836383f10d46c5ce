package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

const (
	reconcileInterval   = time.Second
	configChangeTimeout = 10 * time.Second // of one change of raft's configuration

	configPoll    = 100 * time.Millisecond // interval of the checks in isUpToDate and awaitRemoval
	maxPromoteLag = 1000                   // entries; isUpToDate does not wait for a node that is further behind
)

// membershipReconciler makes what raft goes by equal to what the rows say, for as long as this node
// leads, and keeps this node's own row and certificate in order.
type membershipReconciler struct {
	*proposer
	protocolPublished bool          // the rows have said once what this build knows
	nextCert          *pki.Identity // that is to replace this node's own; nil: none was made yet
	recordedCert      *pki.Identity // that recordReplacedCert has written into the rows
}

func (n *membershipReconciler) reconcileLoop() {
	if n.link == nil {
		return
	}
	t := time.NewTicker(reconcileInterval)
	defer t.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-t.C:
		case <-n.reconcileWake:
		}
		if err := n.reconcile(); err != nil && n.ctx.Err() == nil {
			n.log.Warn("membership reconciliation failed; retrying", "error", err)
		}
	}
}

func (n *membershipReconciler) reconcile() error {
	if n.Failed() != nil {
		return nil
	}
	// Before anybody's vote depends on a new member.
	if err := n.savePeers(); err != nil {
		return fmt.Errorf("write the peers file: %w", err)
	}
	// Before all that needs a connection to the leader.
	hasLeader := n.Leader() != ""
	if err := n.replaceInvalidCert(hasLeader); err != nil {
		return fmt.Errorf("replace this node's rejected certificate: %w", err)
	}
	if !hasLeader {
		return nil
	}
	if n.leaderReady.Load() {
		if err := n.ensureInitialized(); err != nil {
			return fmt.Errorf("replicate the cluster CA: %w", err)
		}
		if err := n.reconcileRaftConfig(); err != nil {
			return fmt.Errorf("update the voters: %w", err)
		}
	}
	if err := n.publishSelf(); err != nil {
		return fmt.Errorf("publish this node's address and version: %w", err)
	}
	if err := n.renewCert(); err != nil {
		return fmt.Errorf("renew this node's certificate: %w", err)
	}
	return nil
}

// ensureInitialized writes the authority of a new cluster into the rows.
func (n *membershipReconciler) ensureInitialized() error {
	_, ok, err := n.Membership().Authority()
	if err != nil {
		return err
	}
	name := path.Join(n.opts.Dir, datadir.AuthorityName)
	if ok {
		if err := n.host.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	ca, err := n.loadCA()
	if err != nil {
		return err
	}
	caPEM, err := ca.MarshalPEM()
	if err != nil {
		return err
	}
	peer, err := pki.VerifyChain(n.certs.identity.Load().Cert(), ca.Cert)
	if err != nil {
		return err
	}
	self := n.selfMember()
	self.Key, self.Serial, self.NotAfter = peer.Key[:], peer.Serial, mail.At(peer.NotAfter)
	return n.InitCluster(n.ctx, membership.InitCluster{Cluster: n.identity.Cluster, Authority: caPEM, FirstMember: self})
}

// selfMember is what this node says of itself.
func (n *members) selfMember() membership.Member {
	return membership.Member{Node: n.opts.Node, Address: n.opts.Advertise, Site: n.opts.Site, Learner: n.opts.Learner, Version: n.opts.Version, Protocol: machine.ProtocolVersion}
}

// publishSelf brings this node's own row up to date. The file of members knows too little
// of it: the rows will be there in a moment.
func (n *membershipReconciler) publishSelf() error {
	view := n.view.Load()
	m, ok := view.byName[n.opts.Node]
	self := n.selfMember()
	switch {
	case !ok || view.fromPeersFile:
	case m.Protocol == self.Protocol:
		n.protocolPublished = true
	case n.protocolPublished: // the cluster has stepped back since (back.go)
		self.Protocol = m.Protocol
	}
	if !ok || view.fromPeersFile || m.Address == self.Address && m.Site == self.Site && m.Learner == self.Learner && m.Version == self.Version && m.Protocol == self.Protocol {
		return nil
	}
	_, err := command.Propose(n.ctx, n, membership.PutMember{Node: m.Node, Key: m.Key, Address: self.Address, Site: self.Site, Learner: self.Learner, Version: self.Version, Protocol: self.Protocol})
	return err
}

// reconcileRaftConfig makes one change of raft's configuration, if one is due.
func (n *membershipReconciler) reconcileRaftConfig() error {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return err
	}
	conf, view := f.Configuration(), n.view.Load()
	if len(view.members) == 0 || view.fromPeersFile { // the rows will be there in a moment
		return nil
	}
	suffrages := map[string]raft.ServerSuffrage{}
	for _, s := range conf.Servers {
		suffrages[string(s.ID)] = s.Suffrage
		if _, member := view.byName[string(s.ID)]; !member && !view.partial {
			return n.removeFromRaft(string(s.ID))
		}
	}
	for _, m := range view.members {
		suffrage, inConfig := suffrages[m.Node]
		id, address := raft.ServerID(m.Node), raft.ServerAddress(m.Node)
		switch {
		case !inConfig:
			n.log.Info("starting replication to a new node", "node", m.Node)
			return n.raft.AddNonvoter(id, address, 0, configChangeTimeout).Error()
		case suffrage == raft.Voter && m.Learner && m.Node == n.opts.Node:
			return n.stepDown() // the next leader does it
		case suffrage == raft.Voter && m.Learner:
			return n.raft.DemoteVoter(id, 0, configChangeTimeout).Error()
		case suffrage != raft.Voter && !m.Learner && n.isUpToDate(m.Node) && n.isKnownToQuorum(m, conf):
			n.log.Info("promoting a caught-up node to voter", "node", m.Node)
			return n.raft.AddVoter(id, address, 0, configChangeTimeout).Error()
		}
	}
	return nil
}

// removeFromRaft takes a node out of raft's configuration whose row is gone.
func (n *membershipReconciler) removeFromRaft(node string) error {
	if node == n.opts.Node {
		return n.stepDown() // the next leader does it
	}
	n.log.Info("a node was removed", "node", node)
	return n.raft.RemoveServer(raft.ServerID(node), 0, configChangeTimeout).Error()
}

// stepDown gives the lead to any other node.
func (n *membershipReconciler) stepDown() error {
	ctx, cancel := context.WithTimeout(n.ctx, configChangeTimeout)
	defer cancel()
	return n.TransferLeadership(ctx, "")
}

// isUpToDate reports whether a node applies, within statusTimeout, every entry that is committed
// now. It uses only status fields that all builds report.
func (n *membershipReconciler) isUpToDate(node string) bool {
	ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
	defer cancel()
	target := n.raft.CommitIndex()
	for {
		s, err := n.fetchStatus(ctx, node)
		if err == nil && s.Applied >= target {
			return true
		}
		if err != nil || s.Applied+maxPromoteLag < target || host.Sleep(ctx, configPoll) != nil {
			return false
		}
	}
}

// awaitRemoval waits until a removed node's name has left the Raft configuration. A new
// node admitted earlier under that name would inherit the vote without having any state.
func (n *membershipReconciler) awaitRemoval(ctx context.Context, node string) error {
	for {
		conf := n.raft.GetConfiguration()
		if _, member := n.address(node); member || conf.Error() == nil && roleOf(node, "", conf.Configuration()) == RoleJoining {
			return nil
		}
		if host.Sleep(ctx, configPoll) != nil {
			return mail.Fail(mail.Unavailable, fmt.Sprintf("the previous node named %s is still being removed; try again in a moment", node))
		}
	}
}

// InitCluster makes a cluster of this node: its authority and first member.
func (n *membershipReconciler) InitCluster(ctx context.Context, c membership.InitCluster) error {
	if err := c.Check(); err != nil {
		return err
	}
	_, err := propose[machine.None](ctx, n.proposer, c, nil)
	return err
}
