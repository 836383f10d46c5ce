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
	*base
	logs  *raftlog.Log
	db    *kv.Store
	snaps *snapshots.Store

	stateFS *atrest.FS // for all files that hold rows

	stateLock      chan struct{} // 1 deep: holds a token while rows are changed, by entries or by writeLocal; no mutex, for it is held while the disk is waited for
	published      publishedState
	trafficCounter traffic.Counter
}

// publishedState is what readers beside the log see of the machine.
type publishedState struct {
	directoryVersion atomic.Uint64 // see DirectoryVersion
	membersVersion   atomic.Uint64 // see MembersVersion
	protocol         atomic.Pointer[protocolCache]
	hadPeers         atomic.Bool  // the Raft configuration had other nodes at the start
	requiredProtocol atomic.Int64 // see requireProtocol
	mirrors          atomic.Pointer[mirrorCache]

	mu       sync.Mutex // guards the rest
	settings machine.Settings
	progress applyProgress
}

// applyProgress is where a machine stands: the last entry that it has applied, and its time.
type applyProgress struct {
	applied uint64
	now     mail.Time
}

// publishState lets readers see where the machine stands.
func (n *store) publishState(m *machine.Machine) {
	n.published.mu.Lock()
	defer n.published.mu.Unlock()
	n.published.settings, n.published.progress = m.Settings(), applyProgress{m.Applied(), m.Now()}
}

func (n *store) progress() applyProgress {
	n.published.mu.Lock()
	defer n.published.mu.Unlock()
	return n.published.progress
}

// AppliedTime is the time in the rows: that of the last entry that was applied here.
func (n *store) AppliedTime() mail.Time { return n.progress().now }

// Settings are those in force.
func (n *store) Settings() machine.Settings {
	n.published.mu.Lock()
	defer n.published.mu.Unlock()
	return n.published.settings
}

// Directory reads the directory as applied here.
func (n *store) Directory() directory.Reader {
	return directory.Reader{R: n.db, ProviderDomains: n.opts.ProviderDomains}
}

// DirectoryVersion changes after each change of an account or domain is seen by
// Directory, and before whoever asked for it hears that it is done. What was read
// after a version was, is not older than that version.
func (n *store) DirectoryVersion() uint64 { return n.published.directoryVersion.Load() }

// Policy reads what customers want of the filter. DirectoryVersion changes with it, too.
func (n *store) Policy() policy.Reader { return policy.Reader{R: n.db} }

// Relay reads what customers may send to the world, as applied here.
func (n *store) Relay() relay.Reader { return relay.Reader{R: n.db} }

// Secrets reads by what customers sign in, as applied here.
func (n *store) Secrets() credentials.Reader { return credentials.Reader{R: n.db} }

// Users reads who may look at the pages, and who is logged in, as applied here.
func (n *store) Users() users.Reader { return users.Reader{R: n.db} }

// Learned reads what the filter remembers, as applied here.
func (n *store) Learned() learned.Reader { return learned.Reader{R: n.db} }

// Membership reads who belongs to the cluster, as this node knows it.
func (n *store) Membership() membership.Reader { return membership.Reader{R: n.db} }

// MembersVersion changes whenever members, tokens or revocations may have changed.
func (n *store) MembersVersion() uint64 { return n.published.membersVersion.Load() }

// Quota reads usage as applied here.
func (n *store) Quota() quota.Reader { return quota.Reader{R: n.db} }

// Lists reads whom somebody blocks or allows, as applied here. DirectoryVersion changes with them, too.
func (n *store) Lists() lists.Reader { return lists.Reader{R: n.db} }

// History reads what became of mail.
func (n *store) History() history.Reader { return history.Reader{R: n.db} }

// Port25 reads who may be reached on port 25, and the cases, as applied here.
func (n *store) Port25() port25.Reader { return port25.Reader{R: n.db} }

// DNSFindings reads the DNS findings for customers' domains.
func (n *store) DNSFindings() findings.Reader { return findings.Reader{R: n.db} }

// Rulebook reads the operators' rules, as applied here.
func (n *store) Rulebook() rulebook.Reader { return rulebook.Reader{R: n.db} }

// RulesVersion changes when there may be other rules. A step back, which drops them, is a change of the members.
func (n *store) RulesVersion() uint64 { return n.DirectoryVersion() + n.MembersVersion() }

// Folders reads customers' folders, as applied here.
func (n *store) Folders() folders.Reader { return folders.Reader{R: n.db} }

// Events reads accounts' feeds and webhooks, as applied here.
func (n *store) Events() events.Reader { return events.Reader{R: n.db} }

// Mirrors reads which domains have encrypted copies, as applied here. DirectoryVersion changes with that, too.
func (n *store) Mirrors() catalog.Reader { return catalog.Reader{R: n.db} }

// mirrorCache is what HasMirrors has found in the rows of a DirectoryVersion.
type mirrorCache struct {
	version uint64
	found   bool
}

// HasMirrors reports whether any domain has a mirror, or may have. It is asked for every message.
func (n *store) HasMirrors() bool {
	version := n.DirectoryVersion()
	if cached := n.published.mirrors.Load(); cached != nil && cached.version == version {
		return cached.found
	}
	found, err := n.Mirrors().HasMirrors()
	if err != nil {
		return true
	}
	n.published.mirrors.Store(&mirrorCache{version, found})
	return found
}

// Traffic returns the traffic of each minute of the last day, and the time of the first minute.
func (n *store) Traffic(now mail.Time) (from mail.Time, minutes []spool.Flow) {
	return n.trafficCounter.Minutes(now)
}

// StateStore gives all rows, for tests and verification.
func (n *store) StateStore() *kv.Store { return n.db }

// CheckDataDir stops the node if its data directory is not where it was. It costs one
// look at a name; the mark asks the same a second after mail was stored.
func (n *store) CheckDataDir() {
	if err := n.logs.CheckDir(); err != nil {
		n.fail(err)
	}
}

// writeLocal changes rows of this replica alone beside the machine, and so takes turns
// with it.
func (n *store) writeLocal(change func(tx kv.Tx) error) error {
	n.stateLock <- struct{}{}
	defer func() { <-n.stateLock }()
	if err := n.Failed(); err != nil {
		return err
	}
	tx := n.db.BeginSized(2 * copyOutBatchBytes)
	if err := change(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}
