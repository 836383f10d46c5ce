package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

const (
	reconcileInterval   = time.Second
	configChangeTimeout = 10 * time.Second // for one change of the Raft configuration

	configPoll    = 100 * time.Millisecond // interval of the checks in awaitUpToDate and awaitRemoval
	maxPromoteLag = 1000                   // entries; awaitUpToDate does not wait for a node that is further behind
)

// membershipReconciler is the component of a Node that, on the leader, updates the Raft configuration to match the
// member records. On every node, it keeps the node's own member record and certificate up to date.
type membershipReconciler struct {
	*proposer
	caughtUp           atomic.Bool   // set by WaitReady
	reportedOldMembers string        // see reportOldMembers
	nextCert           *pki.Identity // latest result of signNextCert, or nil
	recordedCert       *pki.Identity // latest certificate that recordReplacedCert has recorded

	droppingVoter   atomic.Bool                 // dropVoter is running
	demotionRefusal atomic.Pointer[quorumError] // see demotionWarning

	rollbackTimer rollbackTimer

	caPEM  []byte            // the CA that hasOutdatedCA parsed last
	caCert *x509.Certificate // its certificate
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
	// Save the peers file before any election can depend on a new member.
	if err := n.savePeers(); err != nil {
		return fmt.Errorf("write the peers file: %w", err)
	}
	// Replace an invalid certificate before the steps that connect to the leader.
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
	if err := n.publishSelf(n.ctx); err != nil {
		return fmt.Errorf("publish this node's address and version: %w", err)
	}
	if n.caughtUp.Load() {
		n.reportOldMembers()
	}
	if err := n.renewCert(); err != nil {
		return fmt.Errorf("renew this node's certificate: %w", err)
	}
	return nil
}

// ensureInitialized replicates the CA and the first member of a new cluster. Once the state store has the CA, it
// deletes the CA file.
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

// selfMember returns this node's member record according to its configuration and build.
func (n *members) selfMember() membership.Member {
	return membership.Member{Node: n.opts.Node, Address: n.opts.Advertise, Site: n.opts.Site, Learner: n.opts.Learner, Version: n.opts.Version, Protocol: machine.ProtocolVersion}
}

// publishSelf updates this node's member record. It does nothing while the view comes from a peer list, which lacks
// some of the fields; the records catch up shortly.
func (n *membershipReconciler) publishSelf(ctx context.Context) error {
	caughtUp := n.caughtUp.Load()
	view := n.view.Load()
	m, ok := view.byName[n.opts.Node]
	self := n.selfMember()
	if n.link == nil { // the record is from a time when the node had a cluster port
		self.Address, self.Site, self.Learner = m.Address, m.Site, m.Learner
	}
	if !ok || view.fromPeerList {
		return nil
	}
	if self.Learner && !m.Learner {
		if !caughtUp { // the voters are not known yet
			return nil
		}
		if done, err := n.becomeLearner(ctx, func() error { return n.updateSelf(ctx, m, self) }); done {
			return err
		}
		self.Learner = false
	}
	return n.updateSelf(ctx, m, self)
}

// updateSelf replaces the attributes in this node's member record m with those of self, if they differ.
func (n *membershipReconciler) updateSelf(ctx context.Context, m, self membership.Member) error {
	if m.Address == self.Address && m.Site == self.Site && m.Learner == self.Learner && m.Version == self.Version && m.Protocol == self.Protocol {
		return nil
	}
	if m.Protocol < self.Protocol { // first, because the new record allows finalization
		if err := n.recordUpgrade(true); err != nil {
			return err
		}
	}
	_, err := command.Propose(ctx, n, membership.PutMember{Node: m.Node, Key: m.Key, Address: self.Address, Site: self.Site, Learner: self.Learner, Version: self.Version, Protocol: self.Protocol})
	return err
}

// reconcileRaftConfig makes at most one change to bring the Raft configuration in line with the member records.
func (n *membershipReconciler) reconcileRaftConfig() error {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return err
	}
	conf, view := f.Configuration(), n.view.Load()
	if len(view.members) == 0 || view.fromPeerList { // wait for the member records to catch up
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
			return n.stepDown() // the next leader demotes this node
		case suffrage == raft.Voter && m.Learner:
			return n.raft.DemoteVoter(id, 0, configChangeTimeout).Error()
		case suffrage != raft.Voter && !m.Learner && n.isUpToDate(m.Node) && n.isKnownToQuorum(m, conf):
			n.log.Info("promoting a caught-up node to voter", "node", m.Node)
			return n.raft.AddVoter(id, address, 0, configChangeTimeout).Error()
		}
	}
	return nil
}

// removeFromRaft removes a node that has no member record from the Raft configuration.
func (n *membershipReconciler) removeFromRaft(node string) error {
	if node == n.opts.Node {
		return n.stepDown() // the next leader removes this node
	}
	n.log.Info("a node was removed", "node", node)
	return n.raft.RemoveServer(raft.ServerID(node), 0, configChangeTimeout).Error()
}

// stepDown transfers leadership to any other node.
func (n *membershipReconciler) stepDown() error {
	ctx, cancel := context.WithTimeout(n.ctx, configChangeTimeout)
	defer cancel()
	return n.TransferLeadership(ctx, "")
}

// isUpToDate reports whether awaitUpToDate succeeds.
func (n *membershipReconciler) isUpToDate(node string) bool {
	_, err := n.awaitUpToDate(n.ctx, node)
	return err == nil
}

// awaitUpToDate waits at most statusTimeout until a node has applied every entry that is committed now, and returns
// its latest status. The error is errBehind if the node responds but lacks entries. It uses only status fields that
// all builds report.
func (n *membershipReconciler) awaitUpToDate(ctx context.Context, node string) (SelfStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	target := n.raft.CommitIndex()
	status, err := n.fetchStatus(ctx, node)
	if err != nil {
		return status, err
	}
	for status.Applied < target {
		if status.Applied+maxPromoteLag < target || host.Sleep(ctx, configPoll) != nil {
			return status, errBehind
		}
		next, err := n.fetchStatus(ctx, node)
		if err != nil {
			return status, errBehind
		}
		status = next
	}
	return status, nil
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
			return mail.Failf(mail.Unavailable, "the previous node named %s is still being removed; try again in a moment", node)
		}
	}
}

// InitCluster stores the CA and the first member of a new cluster.
func (n *membershipReconciler) InitCluster(ctx context.Context, c membership.InitCluster) error {
	if err := c.Check(); err != nil {
		return err
	}
	_, err := propose[machine.None](ctx, n.proposer, c, nil)
	return err
}
