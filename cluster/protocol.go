package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// A command is proposed only if all members support it; see machine.ProtocolVersion. Below the previous release's
// protocol version, a node only replays and replicates the log, and proposes membership commands.

// upgradePollInterval is the time between the checks of AwaitUpgrade.
const upgradePollInterval = 100 * time.Millisecond

// CommonProtocol returns the highest protocol version that all members support and the rollback window allows.
//
// The member records are missing until a joining node has its snapshot, and may be missing after a crash until the log
// is replayed. The other members then count as version 1, because a newer entry could stop them.
func (n *store) CommonProtocol() (int, error) {
	protocol, node, err := n.recordedProtocol()
	if node == "" && (n.identity.Joined || n.published.hadPeers.Load()) {
		return 1, err
	}
	return min(protocol, machine.MaxProtocol(n.directoryProtocol())), err
}

// CheckMembers returns machine.ErrOldMembers while this node may only replay and replicate the log.
func (n *store) CheckMembers() error {
	protocol, err := n.CommonProtocol()
	if err == nil && protocol < machine.PreviousProtocol {
		return machine.ErrOldMembers
	}
	return err
}

// AwaitUpgrade waits until CheckMembers succeeds. It raises the protocol version of an older release's data, and
// replicates the settings that have waited for that. Call it after WaitReady.
func (n *Node) AwaitUpgrade(ctx context.Context) error {
	for !n.tryUpgrade(ctx) {
		if err := host.Sleep(ctx, upgradePollInterval); err != nil {
			return err
		}
	}
	n.proposeWithheldSettings(ctx) // finalizeLoop retries
	return nil
}

// tryUpgrade reports whether the node can handle mail.
func (n *Node) tryUpgrade(ctx context.Context) bool {
	if n.CheckMembers() != nil {
		return false
	}
	// The barrier's entry carries the new protocol version.
	return n.directoryProtocol() >= machine.PreviousProtocol || n.Barrier(ctx) == nil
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
	protocol, err := n.CommonProtocol()
	if err != nil { // the active version applies in any case
		return 0
	}
	if protocol >= machine.ProtocolVersion {
		return machine.ProtocolVersion
	}
	active, _ := machine.ActiveProtocol(n.db)
	if protocol < machine.PreviousProtocol { // a higher version could end the older release's rollback window
		return active
	}
	return max(protocol, active) // a member that reports less than the active version must stop at the entry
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

// checkSupport returns an error if a member does not support a command.
func (n *store) checkSupport(payload any) error {
	if _, ok := payload.(machine.Finalize); ok { // Node.Finalize asks the members itself
		return nil
	}
	protocol, err := n.CommonProtocol()
	if err != nil {
		return err
	}
	return machine.CheckProposal(payload, protocol)
}

// oldMembersWarning returns a warning that names the members to upgrade, or "" if the node handles mail.
func (n *store) oldMembersWarning() (text string, detail wire.WarningDetail) {
	if n.CheckMembers() == nil {
		return "", detail
	}
	members, _ := n.Membership().Members()
	var names []string
	runPrevious := true // all named members run the previous release
	for _, m := range members {
		if m.Protocol < machine.ProtocolVersion {
			names = append(names, fmt.Sprintf("%s (version %d)", m.Node, max(m.Protocol, 1)))
			runPrevious = runPrevious && m.Protocol == machine.PreviousProtocol
		}
	}
	advice := "upgrade and restart each named node, or remove it if it is permanently down"
	switch {
	case len(names) == 0:
		names = []string{"the members are not known"}
		advice = "wait until this node has caught up, or replace it if its member records are damaged"
	case runPrevious: // this also makes a rollback possible
		advice = `run "bsmtpd cluster finalize" on a named node; otherwise ` + advice
	}
	reason := fmt.Sprintf("%s%d: %s", wire.OldMembers, machine.ProtocolVersion, strings.Join(names, ", "))
	return reason + "; " + advice, wire.WarningDetail{Cause: wire.WarningOldMembers, Reason: reason, Advice: advice}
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
		n.log.Info("the members have been upgraded; accepting and delivering mail")
	}
	n.reportedOldMembers = warning
}

// CheckEventsAvailable returns an error if events and webhooks are paused.
func (n *store) CheckEventsAvailable() error {
	global, _, err := n.Events().GlobalState()
	if err == nil && global.Paused {
		return mail.Fail(mail.Conflict, "the provider has paused all events and webhooks; an operator can resume them with: bsmtpd events --all --resume")
	}
	return err
}
