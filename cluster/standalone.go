package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// renameProtocol is the protocol version of the first build that can finish an interrupted rename.
const renameProtocol = 17

// errHasPeers reports that the log or the member records name another node.
var errHasPeers = errors.New("the node has peers")

// Rename gives the data directory of a stopped node without peers a new node name, and keeps all accounts and mail.
// It returns the previous name, or "" if it did nothing because datadir.NeedsRename is false. The next call completes
// an interrupted rename, with any name.
//
// The only member of a cluster gets a new cluster ID and CA, as in Rescue, so its join tokens become invalid.
//
// Claims under the old name are left to expire. A locally submitted file that a crash left behind may be queued twice.
func Rename(h host.Host, dir, node string, keyring atrest.Keyring) (previous string, err error) {
	id, needed := datadir.NeedsRename(h, dir, node)
	if !needed {
		return "", nil
	}
	if err := pki.CheckNode(node); err != nil {
		return "", err
	}
	switch err := withNodeAlone(h, dir, keyring, func(n *Node) error { return n.rename(node) }); {
	case errors.Is(err, errHasPeers):
		return "", datadir.WrongNodeError(dir, id.Node, node)
	case err != nil:
		return "", fmt.Errorf("rename node %s to %s: %w", id.Node, node, err)
	}
	return id.Node, nil
}

func (n *Node) rename(name string) error {
	_, hasCA, err := n.Membership().Authority()
	if err != nil {
		return err
	}
	err = n.updateIdentity(func(id *datadir.Identity) {
		if hasCA { // a node that replays the log replaces the old member records only for a new cluster ID
			id.Cluster = datadir.NewClusterID(n.host)
		}
		id.Node, id.Renaming, id.Joined, id.Protocol = name, true, false, max(id.Protocol, renameProtocol)
	})
	if err != nil {
		return err
	}
	n.opts.Node = name
	if hasCA {
		if err := n.dropMembers(); err != nil {
			return fmt.Errorf("drop the member record: %w", err)
		}
	}
	if err := n.renameVoter(); err != nil {
		return fmt.Errorf("update the Raft configuration: %w", err)
	}
	if err := n.removeClusterFiles(); err != nil {
		return err
	}
	return n.updateIdentity(func(id *datadir.Identity) { id.Renaming = false })
}

// renameVoter makes opts.Node the only server in the Raft configuration. The change is also appended to the log,
// because nodes that join later replay it.
func (n *Node) renameVoter() error {
	applied := n.fsm.machine.Applied()
	if applied == 0 {
		return nil // the first start bootstraps the log
	}
	if err := n.db.Flush(); err != nil {
		return err
	}
	meta, err := n.initRescuedLog(applied)
	if err != nil {
		return err
	}
	if err := n.snaps.SaveMeta(meta); err != nil {
		return err
	}
	return n.logs.StoreLog(&raft.Log{Index: applied + 1, Term: meta.Term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(meta.Configuration)})
}

// IfUnused calls fn, with the data directory locked, if its node is stopped, has no peers and has never held an
// account or mail. Otherwise it returns an error. It implements bootstrap.JoinOptions.IfUnused.
func IfUnused(h host.Host, dir string, keyring atrest.Keyring, fn func(datadir.Identity) error) error {
	err := withNodeAlone(h, dir, keyring, func(n *Node) error {
		if err := n.checkUnused(); err != nil {
			return err
		}
		id, _, err := datadir.LoadIdentity(h, dir, "", false) // applying the log may have changed n.identity
		if err != nil {
			return err
		}
		return fn(id)
	})
	if errors.Is(err, errHasPeers) {
		return mail.Fail(mail.Denied, "it has peers")
	}
	return err
}

// checkUnused returns an error unless the log is complete and shows that no account or message was ever stored.
//
// It reads the log because the state would not show what has been deleted.
func (n *Node) checkUnused() error {
	for _, prefix := range []string{datadir.DivergedPrefix, datadir.DamagedPrefix} {
		if dirs, err := datadir.OldDirs(n.host, n.opts.Dir, prefix); err != nil {
			return err
		} else if len(dirs) > 0 {
			return mail.Fail(mail.Denied, "its subdirectory "+dirs[0]+" may hold mail")
		}
	}
	last, err := n.logs.LastIndex()
	if err != nil {
		return err
	}
	return n.checkLogUnused(last)
}

// checkLogUnused is the part of checkUnused that reads the log, up to entry last. It continues where the previous
// call stopped.
func (n *Node) checkLogUnused(last uint64) error {
	first, err := n.logs.FirstIndex()
	if err != nil {
		return err
	}
	if first != 1 && n.progress().applied > 0 {
		return mail.Fail(mail.Denied, "it was restored or has been in use, so it may hold accounts or mail")
	}
	for ; n.unusedThrough < last; n.unusedThrough++ {
		i := n.unusedThrough + 1
		var l raft.Log
		if err := n.logs.WAL.GetLog(i, &l); err != nil {
			return fmt.Errorf("read Raft log entry %d: %w", i, err)
		}
		if l.Type == raft.LogCommand && machine.AddsAccountOrMail(l.Data) {
			return mail.Fail(mail.Denied, "it holds or has held accounts or mail")
		}
	}
	return nil
}

// withNodeAlone opens the directory of a stopped node, applies its whole log and calls fn. It returns errHasPeers if
// the node is not the only member.
func withNodeAlone(h host.Host, dir string, keyring atrest.Keyring, fn func(*Node) error) error {
	if err := datadir.CheckStopped(h, dir); err != nil {
		return datadir.ExplainPermissions(h, dir, err)
	}
	n, err := openOffline(h, Options{Dir: dir, Keyring: keyring, Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		return err
	}
	n.opts.Node = n.identity.Node
	finished, err := n.runUnlessFailed(func() error {
		if err := n.catchUpAlone(); err != nil {
			return err
		}
		return fn(n)
	})
	if !finished {
		return err // the abandoned goroutine still owns the stores
	}
	_, cerr := n.runUnlessFailed(n.closeStores)
	return errors.Join(err, cerr)
}

// catchUpAlone applies the rest of the log if this node is its only server, and would therefore commit all of it at
// the next start. An interrupted rename may have left another name in the log and the records.
func (n *Node) catchUpAlone() error {
	isPeer := func(name string) bool { return name != n.identity.Node && !n.identity.Renaming }
	conf, err := n.storedConfiguration()
	if err != nil {
		return err
	}
	if len(conf.Servers) > 1 || len(conf.Servers) == 1 && isPeer(string(conf.Servers[0].ID)) {
		return errHasPeers
	}
	if _, err := n.applyTail(); err != nil {
		return err
	}
	members, err := n.Membership().Members()
	if len(members) > 1 || slices.ContainsFunc(members, func(m membership.Member) bool { return isPeer(m.Node) }) {
		return errHasPeers
	}
	return err
}

// storedConfiguration returns the newest Raft configuration in the log or the last snapshot. It is empty before the
// first start.
func (n *Node) storedConfiguration() (conf raft.Configuration, err error) {
	metas, err := n.snaps.List()
	if err != nil {
		return conf, err
	}
	last, err := n.logs.LastIndex()
	if err != nil {
		return conf, err
	}
	for i := last; i > snapshots.LastIndex(metas); i-- {
		var l raft.Log
		if err := n.logs.WAL.GetLog(i, &l); err != nil {
			return conf, fmt.Errorf("read Raft log entry %d: %w", i, err)
		}
		if l.Type == raft.LogConfiguration {
			return raft.DecodeConfiguration(l.Data), nil
		}
	}
	if len(metas) > 0 {
		conf = metas[0].Configuration
	}
	return conf, nil
}
