package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path"
	"strings"

	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"

	"bsmtpd/internal/concurrent"
)

// RescueResult is the result of Rescue.
type RescueResult struct {
	Cluster string `json:"cluster"` // ID of the new cluster
	Entry   uint64 `json:"entry"`   // index of the last applied entry
	Tail    uint64 `json:"tail"`    // entries applied from the log that were not known to be committed
}

// CheckQuorumLost asks the other members whether a stopped node needs a Rescue. It returns an error of kind Conflict
// if a majority of the voters is running, or would be once this node is started. It only reads the data directory.
func CheckQuorumLost(ctx context.Context, h host.Host, dir, node string) error {
	id, _, err := datadir.LoadIdentity(h, dir, node, false)
	if err != nil {
		return datadir.ExplainPermissions(h, dir, err)
	}
	peers, err := datadir.LoadPeers(h, dir)
	if errors.Is(err, fs.ErrNotExist) { // a standalone node, or an interrupted rescue
		return nil
	}
	if err != nil {
		return cannotAskError(datadir.ExplainPermissions(h, dir, err))
	}
	var others []string
	self := 0 // this node's votes
	for _, m := range peers.Members {
		switch {
		case m.Learner:
		case m.Node == node:
			self = 1
		default:
			others = append(others, m.Node)
		}
	}
	if len(others) == 0 {
		return nil
	}
	running, err := runningMembers(ctx, h, dir, id, viewFromPeers(peers), others)
	if err != nil {
		return cannotAskError(datadir.ExplainPermissions(h, dir, err))
	}
	voters := len(others) + self
	var finding string
	switch {
	case 2*len(running) > voters:
		finding = fmt.Sprintf("a majority of the %d voters is still running (%s). Start this node if it is stopped, or replace it",
			voters, strings.Join(running, ", "))
	case 2*(len(running)+self) > voters:
		finding = fmt.Sprintf("this node and those still running (%s) are a majority of the %d voters. Start this node if it is stopped",
			strings.Join(running, ", "), voters)
	default:
		return nil
	}
	return mail.Fail(mail.Conflict, "nothing was changed, because "+finding+`; "bsmtpd cluster status" on a running node shows the members. `+
		"A rescue would create a second cluster that delivers the same mail; --force does so anyway")
}

func cannotAskError(cause error) error {
	return fmt.Errorf("nothing was changed, because the other members cannot be asked whether they are running: %w; if they are all stopped, add --force", cause)
}

// runningMembers returns those of the named members that answer and prove their identity. It opens no port.
func runningMembers(ctx context.Context, h host.Host, dir string, id datadir.Identity, view *memberView, names []string) (running []string, err error) {
	cert, err := datadir.LoadCertificate(h, dir, id)
	if err != nil {
		return nil, err
	}
	l, err := link.Open(h, link.Options{
		Identity: func() *pki.Identity { return cert },
		IsMember: func(p pki.Peer) bool { return view.peers.Contains(p.Node, p.Key[:]) }, // the CA may have been rotated
		Address:  view.address,
		Log:      slog.New(slog.DiscardHandler),
		Registry: metric.New(),
	})
	if err != nil {
		return nil, err
	}
	defer l.Close()
	errs := concurrent.Map(len(names), func(i int) error {
		_, err := l.Probe(ctx, names[i])
		return err
	})
	for i, err := range errs {
		if err == nil {
			running = append(running, names[i])
		}
	}
	return running, ctx.Err() // an interrupted probe proves nothing
}

// Rescue turns a stopped node, with all its mail, into the only member of a new cluster. It is the last resort when
// a majority of the nodes is permanently lost. Changes that the other nodes had acknowledged but not yet replicated
// to this node are lost. Callers use CheckQuorumLost first.
//
// Rescue applies every entry in the log, because each may have been acknowledged and no peer is left to confirm
// that. If an entry was not acknowledged, the sender retries and the message is duplicated.
//
// The member records and the CA are deleted, so that survivors of the old cluster do not accept this node as a
// peer. An interrupted rescue is completed by another call.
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
	if err := n.discardPrefetched(); err != nil { // the new cluster uses their IDs for other mail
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
	if err := n.removeClusterFiles(); err != nil {
		return res, err
	}
	standalone := datadir.SingleNodeIdentity(n.host, n.opts.Node, n.identity.Created)
	res.Cluster = standalone.Cluster
	return res, n.updateIdentity(func(id *datadir.Identity) {
		standalone.Format, standalone.Protocol = id.Format, id.Protocol // the format records whether the data is encrypted
		standalone.TestCopy = id.TestCopy
		*id = standalone
	})
}

// removeClusterFiles durably deletes the node's certificate and what it has recorded about its peers. The member
// list goes first, because CheckQuorumLost needs the certificate for as long as there is one.
func (n *Node) removeClusterFiles() error {
	for _, name := range []string{datadir.PeersName, datadir.CertificateName, datadir.AuthorityName, peerLogsFile} {
		if err := n.host.FS.Remove(path.Join(n.opts.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := host.SyncDir(n.host.FS, n.opts.Dir); err != nil {
			return err
		}
	}
	return nil
}

// applyTail applies all remaining log entries, committed or not, and returns their number.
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

// initRescuedLog returns the snapshot metadata from which the rescued node restarts as the only voter. The state
// may be ahead of the log if it came from another node. The log then restarts after the applied index, so that new
// entries are not skipped as already applied.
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
	o := datadir.Origin{ID: meta.ID, Index: applied, Term: meta.Term, Applied: applied}
	if err := o.Write(kv.Direct{Store: n.db}); err != nil {
		return nil, err
	}
	if err := n.db.Flush(); err != nil {
		return nil, err
	}
	return meta, n.dropOldLog()
}

// openOffline opens the existing data directory of a stopped node for modification, without starting Raft. The
// caller must call closeStores.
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
