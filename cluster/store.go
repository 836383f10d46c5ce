package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/inbox"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/dryrun"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/traffic"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/votes"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// store is the component of a Node that holds the Raft log, the state store and the snapshots. Its readers see the
// local replica, which may lag behind the leader.
type store struct {
	*base
	logs  *raftlog.Log
	db    *kv.Store
	snaps *snapshots.Store

	stateFS *atrest.FS // encrypts all files that contain records

	// stateLock, with capacity 1, is held while log entries or writeLocal modify the state. It is not a mutex
	// because it is held during disk I/O.
	stateLock      chan struct{}
	published      publishedState
	trafficCounter traffic.Counter
}

// publishedState holds the values of the state machine that other goroutines may read.
type publishedState struct {
	directoryVersion atomic.Uint64 // see DirectoryVersion
	membersVersion   atomic.Uint64 // see MembersVersion
	protocol         atomic.Pointer[protocolCache]
	hadPeers         atomic.Bool  // the Raft configuration had other nodes at the start
	requiredProtocol atomic.Int64 // see requireProtocol
	mirrors          atomic.Pointer[mirrorCache]

	mu       sync.Mutex // guards the fields below
	settings machine.Settings
	progress applyProgress
}

// applyProgress is the index and timestamp of the last applied entry.
type applyProgress struct {
	applied uint64
	now     mail.Time
}

// publishState makes the state machine's settings and progress visible to other goroutines.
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

// AppliedTime returns the timestamp of the last entry that this node has applied.
func (n *store) AppliedTime() mail.Time { return n.progress().now }

// Settings returns the replicated settings that are in effect.
func (n *store) Settings() machine.Settings {
	n.published.mu.Lock()
	defer n.published.mu.Unlock()
	return n.published.settings
}

// Directory returns a reader for accounts and domains.
func (n *store) Directory() directory.Reader {
	return directory.Reader{R: n.db, ProviderDomains: n.opts.ProviderDomains, Delimiters: n.opts.Delimiters, Servers: n.Relay()}
}

// DirectoryVersion returns a number that changes with every change to an account or domain. It changes after
// Directory shows the change and before the proposer gets its reply. Data that is read after the version is at
// least as recent as that version.
func (n *store) DirectoryVersion() uint64 { return n.published.directoryVersion.Load() }

// Policy returns a reader for customers' filter settings. DirectoryVersion covers changes to them.
func (n *store) Policy() policy.Reader { return policy.Reader{R: n.db} }

// Relay returns a reader for customers' outbound mail settings and limits.
func (n *store) Relay() relay.Reader { return relay.Reader{R: n.db} }

// NewDryRun returns a Proposer that only simulates commands, and the directory as those commands change it.
func (n *Node) NewDryRun() (command.Proposer, directory.Reader, error) {
	run, err := dryrun.New(n.db, n.Now)
	dir := n.Directory()
	dir.R, dir.Servers = run.State(), relay.Reader{R: run.State()}
	return run, dir, err
}

// Credentials returns a reader for customers' credentials.
func (n *store) Credentials() credentials.Reader { return credentials.Reader{R: n.db} }

// Users returns a reader for portal users and their sessions.
func (n *store) Users() users.Reader { return users.Reader{R: n.db} }

// InboxLinks returns a reader for the links of emergency inboxes.
func (n *store) InboxLinks() inbox.Reader { return inbox.Reader{R: n.db} }

// Learned returns a reader for the filter's learned data.
func (n *store) Learned() learned.Reader {
	return learned.Reader{R: n.db, Delimiters: n.opts.Delimiters, LastStopped: spool.Reader{R: n.db}.LastStopped}
}

// Votes returns a reader for customers' spam votes.
func (n *store) Votes() votes.Reader { return votes.Reader{R: n.db} }

// Membership returns a reader for the member records, join tokens and CA.
func (n *store) Membership() membership.Reader { return membership.Reader{R: n.db} }

// MembersVersion returns a number that changes whenever members, tokens or revocations may have changed.
func (n *store) MembersVersion() uint64 { return n.published.membersVersion.Load() }

// Quota returns a reader for quota usage.
func (n *store) Quota() quota.Reader { return quota.Reader{R: n.db} }

// Lists returns a reader for blocklists and allowlists. DirectoryVersion covers changes to them.
func (n *store) Lists() lists.Reader { return lists.Reader{R: n.db} }

// History returns a reader for the message history.
func (n *store) History() history.Reader { return history.Reader{R: n.db} }

// Port25 returns a reader for port 25 exceptions and abuse cases.
func (n *store) Port25() port25.Reader { return port25.Reader{R: n.db} }

// DNSFindings returns a reader for the DNS findings of customers' domains.
func (n *store) DNSFindings() findings.Reader { return findings.Reader{R: n.db} }

// Rulebook returns a reader for the operators' rules.
func (n *store) Rulebook() rulebook.Reader { return rulebook.Reader{R: n.db} }

// RulesVersion returns a number that changes whenever the rules may have changed.
func (n *store) RulesVersion() uint64 { return n.DirectoryVersion() }

// Folders returns a reader for customers' mailbox folders.
func (n *store) Folders() folders.Reader { return folders.Reader{R: n.db} }

// Events returns a reader for accounts' event feeds and webhooks.
func (n *store) Events() events.Reader { return events.Reader{R: n.db} }

// Mirrors returns a reader for the mirror catalog. DirectoryVersion covers changes to which domains have a mirror.
func (n *store) Mirrors() catalog.Reader { return catalog.Reader{R: n.db} }

// mirrorCache caches the result of HasMirrors for one DirectoryVersion.
type mirrorCache struct {
	version uint64
	found   bool
}

// HasMirrors reports whether any domain has a mirror. It returns true after a read error. The result is cached
// because every message needs it.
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

// Traffic returns the traffic of the period that ends now. See traffic.Counter.Series.
func (n *store) Traffic(now mail.Time, period time.Duration) (from mail.Time, step time.Duration, counts []spool.Flow) {
	return n.trafficCounter.Series(now, period)
}

// AppliedIndex returns the index of the last log entry that this node has applied.
func (n *store) AppliedIndex() uint64 { return n.progress().applied }

// StateStore returns the underlying state store, for tests and verification.
func (n *store) StateStore() *kv.Store { return n.db }

// CheckDataDir stops the node if its data directory has been moved or deleted. It costs one path lookup. The log's
// sync marker runs the same check a second after mail was stored.
func (n *store) CheckDataDir() {
	if err := n.logs.CheckDir(); err != nil {
		n.fail(err)
	}
}

// writeLocal modifies this replica directly, without a log entry. It holds stateLock to exclude the state machine.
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

// discardPrefetched deletes the body chunks that were fetched for a snapshot, and their prefetch.Marker.
func (n *store) discardPrefetched() error {
	n.stateLock <- struct{}{}
	defer func() { <-n.stateLock }()
	if err := n.Failed(); err != nil {
		return err
	}
	return prefetch.Discard(n.db)
}
