package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// RescueResult says what Rescue has done.
type RescueResult struct {
	Cluster string `json:"cluster"` // its new ID
	Entry   uint64 `json:"entry"`   // the last in the rows now
	Tail    uint64 `json:"tail"`    // of which so many were in the log and not known to be agreed on
}

// Rescue makes the node of a data directory that no server uses the only one of a new
// cluster, with the mail that it has: the way out when most of its cluster is gone for
// good. What the others had acknowledged and not sent here yet is lost.
//
// All entries that stand in its log are applied: each may have been acknowledged, and
// nobody is left who could say otherwise. If one was not, its sender sends that mail
// again, and it arrives twice.
//
// The rows of members go, and the authority that vouched for them, so that whatever is
// left of the old cluster does not take this node for one of its own. What ends early
// is done by another call.
func Rescue(h host.Host, dir, node string, keyring atrest.Keyring) (RescueResult, error) {
	n, err := openOffline(h, Options{Dir: dir, Node: node, Keyring: keyring, Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		return RescueResult{}, err
	}
	res, err := n.rescue()
	if err = errors.Join(err, n.closeStores()); err != nil {
		return res, fmt.Errorf("rescue the data directory %s: %w", dir, err)
	}
	return res, nil
}

func (n *Node) rescue() (res RescueResult, err error) {
	if !n.identity.Ready {
		return res, mail.Fail(mail.Denied, "this node never became active in its cluster and holds none of its data")
	}
	if res.Tail, err = n.applyTail(); err != nil {
		return res, err
	}
	res.Entry = n.fsm.machine.Applied()
	if err := n.dropMembers(); err != nil {
		return res, fmt.Errorf("drop the members: %w", err)
	}
	meta, err := n.initRescuedLog(res.Entry)
	if err != nil {
		return res, fmt.Errorf("initialize a new Raft log: %w", err)
	}
	if err := n.snaps.SaveMeta(meta); err != nil {
		return res, err
	}
	for _, name := range []string{datadir.CertificateName, datadir.AuthorityName, peerLogsFile, datadir.PeersName} {
		if err := n.host.FS.Remove(path.Join(n.opts.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return res, err
		}
	}
	standalone := datadir.SingleNodeIdentity(n.host, n.opts.Node, n.identity.Created)
	res.Cluster = standalone.Cluster
	return res, n.updateIdentity(func(id *datadir.Identity) {
		standalone.Format, standalone.Protocol = id.Format, id.Protocol // it may be encrypted
		*id = standalone
	})
}

// applyTail applies all that stands in the log.
func (n *Node) applyTail() (tail uint64, err error) {
	ends, err := n.logs.Bounds()
	if err != nil {
		return 0, err
	}
	for i := n.fsm.machine.Applied() + 1; i <= ends.Last; i++ {
		l := new(raft.Log)
		if err := n.logs.WAL.GetLog(i, l); err != nil {
			return tail, fmt.Errorf("read Raft log entry %d: %w", i, err)
		}
		n.fsm.ApplyBatch([]*raft.Log{l})
		if err := n.Failed(); err != nil {
			return tail, err
		}
		tail++
	}
	return tail, nil
}

func (n *Node) dropMembers() error {
	var err error
	tx := n.db.Begin()
	for k := range n.db.Scan([]byte(membership.Prefix), kv.PrefixEnd([]byte(membership.Prefix)), &err) {
		if derr := tx.Delete(k); derr != nil {
			err = derr
		}
	}
	if err != nil {
		return errors.Join(err, tx.Discard())
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	return n.db.Flush()
}

// initRescuedLog gives the promise from which this node goes on alone. The rows may be ahead of
// the log, if they were taken from another node: what comes must not be taken for what
// they hold already, so the log begins behind them.
func (n *Node) initRescuedLog(applied uint64) (*raft.SnapshotMeta, error) {
	ends, err := n.logs.Bounds()
	if err != nil {
		return nil, err
	}
	if ends.Last == applied {
		var l raft.Log
		err := n.logs.WAL.GetLog(applied, &l)
		return snapshots.SingleNodeMeta(n.opts.Node, applied, l.Term), err
	}
	meta := snapshots.SingleNodeMeta(n.opts.Node, applied, ends.Term)
	tx := n.db.Begin()
	o := datadir.Origin{ID: meta.ID, Index: applied, Term: meta.Term, Applied: applied}
	if err := errors.Join(o.Write(tx), tx.Commit(), n.db.Flush()); err != nil {
		return nil, err
	}
	return meta, n.dropOldLog()
}

// openOffline opens a data directory that no server uses and that was in use before, in
// order to change it without taking part in its cluster. End with closeStores.
func openOffline(h host.Host, o Options) (n *Node, err error) {
	defer func() { err = datadir.ExplainPermissions(h, o.Dir, err) }()
	o = o.withDefaults()
	o.offline = true
	id, _, err := datadir.LoadIdentity(h, o.Dir, o.Node, false)
	if err != nil {
		return nil, err
	}
	n = newNode(h, o, id)
	if finished, err := n.runUnlessFailed(n.openStores); err != nil {
		if !finished {
			return nil, err
		}
		_, cerr := n.runUnlessFailed(n.closeStores)
		return nil, errors.Join(err, cerr)
	}
	return n, nil
}
