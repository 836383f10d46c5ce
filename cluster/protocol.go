package cluster

import (
	"cmp"
	"fmt"
	"strings"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
)

// A command is proposed only if all members support it; see machine.ProtocolVersion. New mail is accepted only if
// every member runs at least the previous release; see CheckIntake. Commands for membership and delivery always
// work: they fall back to a simpler command, so that an upgrade from any release finishes and no delivery repeats.

// CommonProtocol returns the highest protocol version that all members support and the rollback window allows.
func (n *store) CommonProtocol() (int, error) {
	protocol, _, err := n.lowestProtocol()
	return protocol, err
}

// lowestProtocol is like CommonProtocol, but also returns the member with the oldest build. The member records are
// missing until a joining node has its snapshot, and may be missing after a crash until the log is replayed. The
// other members then count as version 1, because a newer entry could stop them.
func (n *store) lowestProtocol() (protocol int, node string, err error) {
	protocol, node, err = n.recordedProtocol()
	if node == "" && (n.identity.Joined || n.published.hadPeers.Load()) {
		return 1, "(not yet known)", err
	}
	return min(protocol, machine.MaxProtocol(n.directoryProtocol())), node, err
}

// directoryProtocol returns the protocol version that the data directory requires. Unlike the active version in the
// state, it is already correct before the log is replayed after a crash.
func (n *store) directoryProtocol() int {
	return max(n.identity.Protocol, int(n.published.requiredProtocol.Load()))
}

// recordedProtocol is machine.CommonProtocol for the current state. It skips member records that do not decode.
func (n *store) recordedProtocol() (protocol int, node string, err error) {
	version := n.MembersVersion()
	if cached := n.published.protocol.Load(); cached != nil && cached.membersVersion == version { // cached because every message needs it
		return cached.protocol, cached.node, nil
	}
	protocol, node, err = machine.CommonProtocol(n.db)
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	if err == nil {
		n.published.protocol.Store(&protocolCache{version, protocol, node})
	}
	return protocol, node, err
}

// entryProtocol returns the protocol version for a new log entry.
func (n *store) entryProtocol() int {
	protocol, _, err := n.lowestProtocol()
	if err != nil { // the active version applies in any case
		return 0
	}
	if protocol < machine.ProtocolVersion { // a member that reports less than the active version must stop at the entry
		active, _ := machine.ActiveProtocol(n.db)
		protocol = max(protocol, active)
	}
	return min(protocol, machine.ProtocolVersion)
}

// requireProtocol records in the data directory that only builds that support the given protocol version may open
// it. It must be called before state of that version is written.
func (n *store) requireProtocol(version int) error {
	if version <= n.directoryProtocol() {
		return nil
	}
	err := n.diskRetrier.Retry("the data directory's identity", func() error {
		return n.updateIdentity(func(id *datadir.Identity) {
			id.Protocol = max(id.Protocol, version)
			id.Upgrade = datadir.Upgrade{}
		})
	})
	if err != nil {
		return fmt.Errorf("record protocol version %d: %w", version, err)
	}
	n.published.requiredProtocol.Store(int64(version))
	n.log.Info("the protocol version is finalized; older builds can no longer open this data directory", "version", version)
	return nil
}

// protocolCache caches the result of recordedProtocol for one MembersVersion.
type protocolCache struct {
	membersVersion uint64
	protocol       int
	node           string
}

// allSupport reports whether every member supports a command.
func (n *store) allSupport(payload any) bool {
	common, err := n.CommonProtocol()
	return err == nil && common >= machine.RequiredProtocol(payload)
}

// checkSupport returns an error if a member does not support a command. Commands of protocol version 1 need no
// lookup.
func (n *store) checkSupport(payload any) error {
	if _, ok := payload.(machine.Finalize); ok { // Node.Finalize asks the members itself
		return nil
	}
	if machine.RequiredProtocol(payload) <= 1 {
		return nil
	}
	protocol, node, err := n.lowestProtocol()
	if err != nil {
		return err
	}
	return machine.CheckProposal(payload, protocol, node)
}

// oldMembersWarning returns a warning that names the members older than the previous release, or "" if there are none.
func (n *store) oldMembersWarning() (text string, detail wire.WarningDetail) {
	if protocol, _ := n.CommonProtocol(); protocol >= machine.PreviousProtocol {
		return "", detail
	}
	names, advice := n.describeOldMembers()
	reason := fmt.Sprintf("%s%d%s", wire.OldMembers, machine.PreviousProtocol, names)
	return reason + "; " + advice, wire.WarningDetail{Cause: wire.WarningOldMembers, Reason: reason, Advice: advice}
}

// describeOldMembers returns the end of the reason in oldMembersWarning, and its advice.
func (n *store) describeOldMembers() (suffix, advice string) {
	members, _ := n.Membership().Members()
	if len(members) == 0 {
		return " or unknown", "wait until this node has caught up, or replace it if its member records are damaged"
	}
	var names []string
	advice = "upgrade and restart each named node, or remove it if it is permanently down"
	for _, m := range members {
		if m.Protocol >= machine.PreviousProtocol {
			continue
		}
		names = append(names, fmt.Sprintf("%s (version %d)", m.Node, max(m.Protocol, 1)))
	}
	return ": " + strings.Join(names, ", "), advice
}

// reportOldMembers updates the metric for oldMembersWarning, and logs each change of it.
func (n *membershipReconciler) reportOldMembers() {
	warning, _ := n.oldMembersWarning()
	switch {
	case warning == n.reportedOldMembers:
	case warning != "":
		n.metrics.membersTooOld.Set(1)
		n.log.Warn(warning)
	default:
		n.metrics.membersTooOld.Set(0)
		n.log.Info("no member is older than the previous release; accepting new mail")
	}
	n.reportedOldMembers = warning
}

// leaderlessStopProtocol is the first protocol version whose builds stop delivering when they lose contact with the
// leader.
const leaderlessStopProtocol = 2

// StopsWhenLeaderless reports whether a node's build stops delivering when it loses contact with the leader. It
// returns true for a removed node, which has no leader either.
func (n *members) StopsWhenLeaderless(node string) bool {
	m, known := n.view.Load().byName[node]
	return !known || m.Protocol >= leaderlessStopProtocol
}

// SupportsPort25 reports whether all members support the port 25 commands.
func (n *store) SupportsPort25() bool { return n.allSupport(port25.ProcessDeadlines{}) }

// CheckDNSWatchSupport returns an error if a member does not support the DNS watch commands.
func (n *store) CheckDNSWatchSupport() error { return n.checkSupport(machine.RecordDNSCheck{}) }

// CheckAnnounceSupport returns an error if a member does not support announcements.
func (n *store) CheckAnnounceSupport() error { return n.checkSupport(directory.Announce{}) }

// CheckSessionSupport returns an error if a member does not support portal sessions.
func (n *store) CheckSessionSupport() error { return n.checkSupport(users.StartSession{}) }

// CheckEventsAvailable returns an error if events and webhooks are paused, or a member does not support them.
func (n *store) CheckEventsAvailable() error {
	global, _, err := n.Events().GlobalState()
	if err == nil && global.Paused {
		err = mail.Fail(mail.Conflict, "the provider has paused all events and webhooks; an operator can resume them with: bsmtpd events --all --resume")
	}
	return cmp.Or(err, n.checkSupport(events.RecordProgress{}))
}

// CheckMirrorSupport returns an error if a member does not support mirrors.
func (n *store) CheckMirrorSupport() error { return n.checkSupport(catalog.Configure{}) }

// CheckDomainRetention returns an error if a member is too old to retain the data of removed domains
// and to move their queued mail.
func (n *store) CheckDomainRetention() error { return n.checkSupport(directory.PurgeDomain{}) }
