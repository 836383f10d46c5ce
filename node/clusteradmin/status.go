package clusteradmin

import (
	"context"
	"time"

	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/host"
	"bsmtpd/node/config"
)

// State implements nodes.Cluster.
func (a Admin) State(ctx context.Context) (wire.Cluster, error) {
	members, err := a.Status(ctx)
	if err != nil {
		return wire.Cluster{}, err
	}
	self := a.SelfStatus()
	id := a.Identity()
	out := wire.Cluster{Cluster: id.Cluster, Node: id.Node, Leader: a.Leader(), Term: self.Term}
	if out.Speaks, err = a.CommonProtocol(); err != nil {
		return out, err
	}
	out.Rollback = a.RollbackWindow(members)
	leaderIndex := self.Committed
	for _, m := range members {
		if out.Leader == "" && m.Role == cluster.RoleLeader {
			out.Leader = m.Node
		}
		if m.Node == out.Leader && m.Reachable {
			leaderIndex = m.Self.LastIndex
		}
	}
	var settings []config.Shared
	for _, m := range members {
		out.Members = append(out.Members, memberToWire(m, out.Leader, leaderIndex))
		settings = append(settings, m.Self.SharedSettings)
	}
	for i, compared := range config.Compare(settings) {
		out.Members[i].Rules = compared
	}
	if b, err := a.Membership().LastBackup(); err == nil && b != nil { // a damaged record must not hide the rest of the status
		out.Backup = &wire.ClusterBackup{At: b.At.Std(), Node: b.Node, Bytes: b.Bytes, By: b.By}
		if a.Backups != nil {
			if r := a.Backups.Recovery(); r != nil && r.Unusable != nil {
				out.Backup.Problem = r.Unusable.Problem
			}
		}
	}
	return out, nil
}

// memberToWire converts a member's status to its API form. leaderIndex is the index of the leader's last log entry.
func memberToWire(m cluster.MemberStatus, leader string, leaderIndex uint64) wire.ClusterMember {
	s := m.Self
	out := wire.ClusterMember{Node: m.Node, Address: m.Address, Site: m.Site, Role: m.Role, Reachable: m.Reachable, Version: m.Version, Speaks: max(1, m.Protocol),
		CertificateUntil: m.NotAfter.Std(), LastContactMS: -1, DiskFree: -1}
	if !m.Reachable {
		out.Reasons = []string{wire.MemberUnreachable}
		if m.Reason != "" {
			out.Reasons = append(out.Reasons, m.Reason)
		}
		return out
	}
	out.Term, out.Applied, out.DiskFree, out.Reasons = s.Term, s.Applied, s.DiskFree, s.NotReady
	out.Encryption, out.Confinement = EncryptionToWire(s.Encryption), SandboxToWire(s.Sandbox)
	out.Warnings, out.WarningTopics, out.WarningDetails = s.Warnings, s.WarningTopics, s.WarningDetails
	out.DiskFull = s.DiskFull
	out.Sources, out.Pool = s.SourceIPs, topology.PoolToWire(m.Node, s.IPPool)
	out.CatchUp = CatchUpToWire(s.CatchUp)
	out.Lag = leaderIndex - min(leaderIndex, s.Applied)
	out.ClockOffMS = m.ClockOffset.Milliseconds()
	switch {
	case m.Node == leader:
		out.LastContactMS = 0
	case s.LastContact < maxLastContact:
		out.LastContactMS = s.LastContact.Milliseconds()
	}
	if s.Version != "" {
		out.Version = s.Version
	}
	out.Ready = len(out.Reasons) == 0
	return out
}

// maxLastContact exceeds any real time since the last contact with a leader. A node that has never had contact
// measures from the zero time.
const maxLastContact = 365 * 24 * time.Hour

// EncryptionToWire converts the status of encryption at rest to its API form. It returns nil if there is no key.
func EncryptionToWire(e cluster.EncryptionStatus) *wire.Encryption {
	if e.Key == "" {
		return nil
	}
	return (*wire.Encryption)(&e)
}

// SandboxToWire converts a sandbox status to its API form. It returns nil if status is nil.
func SandboxToWire(status *host.SandboxStatus) *wire.Sandbox {
	if status == nil {
		return nil
	}
	return &wire.Sandbox{
		User:          status.User,
		Root:          status.Root,
		Capabilities:  status.Capabilities,
		Unprivileged:  status.Unprivileged,
		WhyPrivileged: status.PrivilegedReason,
		Landlock:      status.Landlock,
		WhyNoLandlock: status.NoLandlockReason,
		Reads:         status.ReadPaths,
		Writes:        status.WritePaths,
		Seccomp:       status.Seccomp,
		WhyNoSeccomp:  status.NoSeccompReason,
	}
}
