package cluster

import (
	"sync"
	"sync/atomic"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/cluster/traffic"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// store is the data directory: the log, the rows, and what is promised of both.
type store struct {
	*ground
	logs  *raftlog.Log
	db    *kv.Store
	snaps *snapshots.Store

	rowFiles *atrest.FS // for all files that hold rows

	turn  chan struct{} // 1 deep: holds a token while rows are changed, by entries or by writeOwn; no mutex, for it is held while the disk is waited for
	shown shown
	flow  traffic.Counter
}

// shown is what readers beside the log see of the machine.
type shown struct {
	directory atomic.Uint64 // see DirectoryVersion
	members   atomic.Uint64 // see RosterVersion
	speaks    atomic.Pointer[spoken]
	hadPeers  atomic.Bool  // the Raft configuration had other nodes at the start
	required  atomic.Int64 // see requireProtocol
	mirrors   atomic.Pointer[mirroring]

	mu       sync.Mutex // guards the rest
	settings machine.Settings
	place    place
}

// place is where a machine stands: the last entry that it has applied, and its time.
type place struct {
	applied uint64
	now     mail.Time
}

// show lets readers see where the machine stands.
func (n *store) show(m *machine.Machine) {
	n.shown.mu.Lock()
	defer n.shown.mu.Unlock()
	n.shown.settings, n.shown.place = m.Settings(), place{m.Applied(), m.Now()}
}

func (n *store) place() place {
	n.shown.mu.Lock()
	defer n.shown.mu.Unlock()
	return n.shown.place
}

// Stands is the time in the rows: that of the last entry that was applied here.
func (n *store) Stands() mail.Time { return n.place().now }

// Settings are those in force.
func (n *store) Settings() machine.Settings {
	n.shown.mu.Lock()
	defer n.shown.mu.Unlock()
	return n.shown.settings
}

// Directory reads the directory as applied here.
func (n *store) Directory() directory.Reader {
	return directory.Reader{R: n.db, ProviderDomains: n.opts.Provider}
}

// DirectoryVersion changes after each change of an account or domain is seen by
// Directory, and before whoever asked for it hears that it is done. What was read
// after a version was, is not older than that version.
func (n *store) DirectoryVersion() uint64 { return n.shown.directory.Load() }

// Policy reads what customers want of the filter. DirectoryVersion changes with it, too.
func (n *store) Policy() policy.Reader { return policy.Reader{R: n.db} }

// Relay reads what customers may send to the world, as applied here.
func (n *store) Relay() relay.Reader { return relay.Reader{R: n.db} }

// Secrets reads by what customers sign in, as applied here.
func (n *store) Secrets() credentials.Reader { return credentials.Reader{R: n.db} }

// People reads who may look at the pages, and who is logged in, as applied here.
func (n *store) People() users.Reader { return users.Reader{R: n.db} }

// Remembered reads what the filter remembers, as applied here.
func (n *store) Remembered() learned.Reader { return learned.Reader{R: n.db} }

// Roster reads who belongs to the cluster, as this node knows it.
func (n *store) Roster() membership.Reader { return membership.Reader{R: n.db} }

// RosterVersion changes whenever members, tokens or revocations may have changed.
func (n *store) RosterVersion() uint64 { return n.shown.members.Load() }

// Quota reads usage as applied here.
func (n *store) Quota() quota.Reader { return quota.Reader{R: n.db} }

// Lists reads whom somebody blocks or allows, as applied here. DirectoryVersion changes with them, too.
func (n *store) Lists() lists.Reader { return lists.Reader{R: n.db} }

// History reads what became of mail.
func (n *store) History() history.Reader { return history.Reader{R: n.db} }

// Access reads who may be reached on port 25, and the cases, as applied here.
func (n *store) Access() port25.Reader { return port25.Reader{R: n.db} }

// Watched reads the DNS findings for customers' domains.
func (n *store) Watched() findings.Reader { return findings.Reader{R: n.db} }

// Rulebook reads the operators' rules, as applied here.
func (n *store) Rulebook() rulebook.Reader { return rulebook.Reader{R: n.db} }

// RulesVersion changes when there may be other rules. A step back, which drops them, is a change of the members.
func (n *store) RulesVersion() uint64 { return n.DirectoryVersion() + n.RosterVersion() }

// Folders reads customers' folders, as applied here.
func (n *store) Folders() folders.Reader { return folders.Reader{R: n.db} }

// Events reads accounts' feeds and webhooks, as applied here.
func (n *store) Events() events.Reader { return events.Reader{R: n.db} }

// Mirrors reads which domains have encrypted copies, as applied here. DirectoryVersion changes with that, too.
func (n *store) Mirrors() catalog.Reader { return catalog.Reader{R: n.db} }

// mirroring is what HasMirrors has found in the rows of a DirectoryVersion.
type mirroring struct {
	version uint64
	some    bool
}

// HasMirrors reports whether any domain has a mirror, or may have. It is asked for every message.
func (n *store) HasMirrors() bool {
	version := n.DirectoryVersion()
	if k := n.shown.mirrors.Load(); k != nil && k.version == version {
		return k.some
	}
	some, err := n.Mirrors().HasMirrors()
	if err != nil {
		return true
	}
	n.shown.mirrors.Store(&mirroring{version, some})
	return some
}

// Flow returns the traffic of each minute of the last day, and the time of the first minute.
func (n *store) Flow(now mail.Time) (from mail.Time, minutes []spool.Flow) {
	return n.flow.Minutes(now)
}

// Rows gives all rows, for tests and verification.
func (n *store) Rows() *kv.Store { return n.db }

// CheckPlace stops the node if its data directory is not where it was. It costs one
// look at a name; the mark asks the same a second after mail was stored.
func (n *store) CheckPlace() {
	if err := n.logs.CheckDir(); err != nil {
		n.fail(err)
	}
}

// writeOwn changes rows of this replica alone beside the machine, and so takes turns
// with it.
func (n *store) writeOwn(change func(tx kv.Tx) error) error {
	n.turn <- struct{}{}
	defer func() { <-n.turn }()
	if err := n.Failed(); err != nil {
		return err
	}
	tx := n.db.BeginSized(2 * homeBytes)
	if err := change(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}
