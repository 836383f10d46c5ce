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
	stewardEvery = time.Second
	changeTime   = 10 * time.Second // of one change of raft's configuration

	configPoll    = 100 * time.Millisecond // interval of the checks in upToDate and awaitRemoval
	maxPromoteLag = 1000                   // entries; upToDate does not wait for a node that is further behind
)

// steward makes what raft goes by equal to what the rows say, for as long as this node
// leads, and keeps this node's own row and certificate in order.
type steward struct {
	*proposer
	introduced bool          // the rows have said once what this build knows
	next       *pki.Identity // that is to replace this node's own; nil: none was made yet
	entered    *pki.Identity // that enterRevived has written into the rows
}

func (n *steward) stewardLoop() {
	if n.link == nil {
		return
	}
	t := time.NewTicker(stewardEvery)
	defer t.Stop()
	for {
		select {
		case <-n.stop:
			return
		case <-t.C:
		case <-n.look:
		}
		if err := n.tend(); err != nil && n.ctx.Err() == nil {
			n.log.Warn("membership reconciliation failed; retrying", "error", err)
		}
	}
}

func (n *steward) tend() error {
	if n.Failed() != nil {
		return nil
	}
	// Before anybody's vote depends on a new member.
	if err := n.savePeers(); err != nil {
		return fmt.Errorf("write the peers file: %w", err)
	}
	// Before all that needs a connection to the leader.
	led := n.Leader() != ""
	if err := n.reviveKeys(led); err != nil {
		return fmt.Errorf("replace this node's rejected certificate: %w", err)
	}
	if !led {
		return nil
	}
	if n.leads.Load() {
		if err := n.found(); err != nil {
			return fmt.Errorf("replicate the cluster CA: %w", err)
		}
		if err := n.arrange(); err != nil {
			return fmt.Errorf("update the voters: %w", err)
		}
	}
	if err := n.introduce(); err != nil {
		return fmt.Errorf("publish this node's address and version: %w", err)
	}
	if err := n.renewKeys(); err != nil {
		return fmt.Errorf("renew this node's certificate: %w", err)
	}
	return nil
}

// found writes the authority of a new cluster into the rows.
func (n *steward) found() error {
	_, ok, err := n.Roster().Authority()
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
	ca, err := n.authority()
	if err != nil {
		return err
	}
	text, err := ca.MarshalPEM()
	if err != nil {
		return err
	}
	peer, err := pki.VerifyChain(n.keys.identity.Load().Cert(), ca.Cert)
	if err != nil {
		return err
	}
	me := n.self()
	me.Key, me.Serial, me.NotAfter = peer.Key[:], peer.Serial, mail.At(peer.NotAfter)
	return n.Found(n.ctx, membership.InitCluster{Cluster: n.identity.Cluster, Authority: text, FirstMember: me})
}

// self is what this node says of itself.
func (n *members) self() membership.Member {
	return membership.Member{Node: n.opts.Node, Address: n.opts.Advertise, Site: n.opts.Site, Learner: n.opts.Learner, Version: n.opts.Version, Protocol: machine.ProtocolVersion}
}

// introduce brings this node's own row up to date. The file of members knows too little
// of it: the rows will be there in a moment.
func (n *steward) introduce() error {
	b := n.book.Load()
	m, ok := b.by[n.opts.Node]
	me := n.self()
	switch {
	case !ok || b.filed:
	case m.Protocol == me.Protocol:
		n.introduced = true
	case n.introduced: // the cluster has stepped back since (back.go)
		me.Protocol = m.Protocol
	}
	if !ok || b.filed || m.Address == me.Address && m.Site == me.Site && m.Learner == me.Learner && m.Version == me.Version && m.Protocol == me.Protocol {
		return nil
	}
	_, err := command.Propose(n.ctx, n, membership.PutMember{Node: m.Node, Key: m.Key, Address: me.Address, Site: me.Site, Learner: me.Learner, Version: me.Version, Protocol: me.Protocol})
	return err
}

// arrange makes one change of raft's configuration, if one is due.
func (n *steward) arrange() error {
	f := n.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return err
	}
	conf, book := f.Configuration(), n.book.Load()
	if len(book.members) == 0 || book.filed { // the rows will be there in a moment
		return nil
	}
	known := map[string]raft.ServerSuffrage{}
	for _, s := range conf.Servers {
		known[string(s.ID)] = s.Suffrage
		if _, member := book.by[string(s.ID)]; !member && !book.partial {
			return n.expel(string(s.ID))
		}
	}
	for _, m := range book.members {
		has, there := known[m.Node]
		id, at := raft.ServerID(m.Node), raft.ServerAddress(m.Node)
		switch {
		case !there:
			n.log.Info("starting replication to a new node", "node", m.Node)
			return n.raft.AddNonvoter(id, at, 0, changeTime).Error()
		case has == raft.Voter && m.Learner && m.Node == n.opts.Node:
			return n.handOver() // the next leader does it
		case has == raft.Voter && m.Learner:
			return n.raft.DemoteVoter(id, 0, changeTime).Error()
		case has != raft.Voter && !m.Learner && n.upToDate(m.Node) && n.acquainted(m, conf):
			n.log.Info("promoting a caught-up node to voter", "node", m.Node)
			return n.raft.AddVoter(id, at, 0, changeTime).Error()
		}
	}
	return nil
}

// expel takes a node out of raft's configuration whose row is gone.
func (n *steward) expel(node string) error {
	if node == n.opts.Node {
		return n.handOver() // the next leader does it
	}
	n.log.Info("a node was removed", "node", node)
	return n.raft.RemoveServer(raft.ServerID(node), 0, changeTime).Error()
}

// handOver gives the lead to any other node.
func (n *steward) handOver() error {
	ctx, cancel := context.WithTimeout(n.ctx, changeTime)
	defer cancel()
	return n.Transfer(ctx, "")
}

// upToDate reports whether a node applies, within statusTime, every entry that is committed
// now. It uses only status fields that all builds report.
func (n *steward) upToDate(node string) bool {
	ctx, cancel := context.WithTimeout(n.ctx, statusTime)
	defer cancel()
	target := n.raft.CommitIndex()
	for {
		s, err := n.askStatus(ctx, node)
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
func (n *steward) awaitRemoval(ctx context.Context, node string) error {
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

// Found makes a cluster of this node: its authority and first member.
func (n *steward) Found(ctx context.Context, c membership.InitCluster) error {
	if err := c.Check(); err != nil {
		return err
	}
	_, err := propose[machine.None](ctx, n.proposer, c, nil)
	return err
}
