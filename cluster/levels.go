package cluster

import (
	"cmp"
	"fmt"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A command is proposed when all members know it: see machine.ProtocolVersion. What mail cannot wait
// for has a forerunner that older builds know and that does less.

// Speaks is the newest level of commands that all members know.
func (n *store) Speaks() (int, error) {
	level, _, err := n.speaks()
	return level, err
}

// speaks is Speaks, and also names a member with that level. The member records are missing until a joining node has
// its snapshot, and may be missing after a crash until the log is replayed. The other members then count as the
// oldest build, because a newer entry could stop them.
func (n *store) speaks() (level int, node string, err error) {
	level, node, err = n.recordedLevel()
	if node == "" && (n.identity.Joined || n.shown.hadPeers.Load()) {
		return 1, "(not yet known)", err
	}
	return level, node, err
}

// recordedLevel returns the lowest level in the member records, and its member. Without records it returns this
// build's level and no member. It skips records that do not decode.
func (n *store) recordedLevel() (level int, node string, err error) {
	version := n.RosterVersion()
	if k := n.shown.speaks.Load(); k != nil && k.version == version { // it is asked for every message
		return k.level, k.node, nil
	}
	level, node, err = n.Roster().CommonProtocol(machine.ProtocolVersion)
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	if err == nil {
		n.shown.speaks.Store(&spoken{version, level, node})
	}
	return level, node, err
}

// protocol returns the protocol version for a new log entry.
func (n *store) protocol() int {
	level, _, err := n.speaks()
	if err != nil || n.opts.alone { // the active version applies in any case
		return 0
	}
	if level < machine.ProtocolVersion { // a member that reports less than the active version must stop at the entry
		active, _ := machine.ActiveProtocol(n.db)
		level = max(level, active)
	}
	return min(level, machine.ProtocolVersion)
}

// requireProtocol records in the data directory that only builds with a protocol version may open it.
// It must be called before state of that version is written.
func (n *store) requireProtocol(version int) error {
	if version <= max(n.identity.Protocol, int(n.shown.required.Load())) {
		return nil
	}
	err := n.patience.Retry("the data directory's identity", func() error {
		return n.changeIdentity(func(id *datadir.Identity) { id.Protocol = max(id.Protocol, version) })
	})
	if err != nil {
		return fmt.Errorf("record protocol version %d: %w", version, err)
	}
	n.shown.required.Store(int64(version))
	n.log.Info("a new protocol version is active; older builds can no longer open this data directory", "version", version)
	return nil
}

// spoken caches the result of recordedLevel for one RosterVersion.
type spoken struct {
	version uint64
	level   int
	node    string
}

// all reports whether every member knows a command.
func (n *store) all(fields any) bool {
	least, err := n.Speaks()
	return err == nil && least >= machine.RequiredProtocol(fields)
}

// allowed refuses a command that a member does not know. Only those of newer levels than
// the first cost a look at the rows.
func (n *store) allowed(fields any) error {
	if _, back := fields.(machine.Downgrade); back || machine.RequiredProtocol(fields) <= 1 { // StepBack looks more closely
		return nil
	}
	level, node, err := n.speaks()
	if err != nil {
		return err
	}
	return machine.CheckProposal(fields, level, node)
}

// givesUp is the level of builds that push no more while they hear of no leader.
const givesUp = 2

// GivesUp reports whether a node's build pushes no more while it hears of no leader. One
// that was removed hears of none either.
func (n *members) GivesUp(node string) bool {
	m, known := n.book.Load().by[node]
	return !known || m.Protocol >= givesUp
}

// KnowsAccess reports whether all members know the port 25 commands.
func (n *store) KnowsAccess() bool { return n.all(port25.ProcessDeadlines{}) }

// MayWatch says why no DNS watch command can be proposed: a member would have to stop at it.
func (n *store) MayWatch() error { return n.allowed(machine.RecordDNSCheck{}) }

// MayAnnounce says why nothing can be announced: a member would have to stop at it.
func (n *store) MayAnnounce() error { return n.allowed(directory.Announce{}) }

// MayEnter says why nobody can begin a session: a member would have to stop at it.
func (n *store) MayEnter() error { return n.allowed(users.StartSession{}) }

// MayFeed says why no events are written and no webhooks called: they are paused, or a member knows none.
func (n *store) MayFeed() error {
	all, _, err := n.Events().GlobalState()
	if err == nil && all.Paused {
		err = mail.Fail(mail.Conflict, "the provider has paused all events and webhooks; an operator can resume them with: bsmtpd events --all --resume")
	}
	return cmp.Or(err, n.allowed(events.RecordProgress{}))
}

// MayMirror says why not all members support mirrors.
func (n *store) MayMirror() error { return n.allowed(catalog.Configure{}) }

// CheckDomainRetention returns an error if a member is too old to retain the data of removed domains
// and to move their queued mail.
func (n *store) CheckDomainRetention() error { return n.allowed(directory.PurgeDomain{}) }

// SendsOn reports whether all members know SendOn.
func (n *store) SendsOn() bool { return n.all(machine.ForwardQuarantined{}) }

// Screens reports whether all members support the screened commands.
func (n *store) Screens() bool { return n.all(machine.Screened[spool.Act]{}) }
