package cluster

import (
	"context"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"

	"bsmtpd/internal/concurrent"
)

// statusTimeout limits a status request to one peer.
const statusTimeout = 2 * time.Second

// queryAllSettings is the query of a status request for all of Options.SharedSettings. It names the protocol version,
// so that only nodes of the same release get them: names and defaults may differ between releases.
var queryAllSettings = "settings-" + strconv.Itoa(machine.ProtocolVersion)

// Roles of a member.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner" // receives the log but does not vote
	RoleJoining = "joining" // admitted, but not yet in the Raft configuration
)

// MemberStatus combines a member's record with its current status.
type MemberStatus struct {
	membership.Member
	Role        string
	Reason      string // why the member is unreachable
	Reachable   bool   // the member responded, so the fields below are valid
	Self        SelfStatus
	ClockOffset time.Duration // how far its wall clock is ahead of the median of the reachable members
}

// SelfStatus is the status that a node reports to its peers.
type SelfStatus struct {
	Term          uint64          `json:"term"`
	LastIndex     uint64          `json:"last"`      // last index in its log
	Committed     uint64          `json:"committed"` // its commit index
	Applied       uint64          `json:"applied"`
	LastContact   time.Duration   `json:"last_contact"` // nanoseconds since contact with the leader; 0 on the leader
	Version       string          `json:"version"`
	Protocol      int             `json:"speaks,omitempty"`    // of its build, regardless of its member record
	DiskFree      int64           `json:"disk_free"`           // bytes, or -1 if unknown
	NotReady      []string        `json:"not_ready"`           // why it should receive no traffic
	Leaving       bool            `json:"leaving"`             // it is shutting down; see Resign
	Drained       bool            `json:"settled"`             // it is shutting down and has finished its work
	Clock         time.Time       `json:"clock"`               // its wall clock
	CAFingerprint string          `json:"authority,omitempty"` // of the CA that issued its certificate
	Warnings      []string        `json:"warnings,omitempty"`  // see Options.Warnings
	SourceIPs     []netip.Addr    `json:"sources,omitzero"`    // see Options.SourceIPs
	IPPool        []ippool.Status `json:"pool,omitzero"`       // see Options.IPPool

	WarningTopics  []wire.Topic         `json:"warning_topics,omitempty"`  // of each of Warnings
	WarningDetails []wire.WarningDetail `json:"warning_details,omitempty"` // likewise
	DiskFull       *bool                `json:"disk_full,omitempty"`       // see Options.IsDiskFull

	SharedSettings map[string]string `json:"rules,omitempty"` // see Options.SharedSettings

	Leading bool `json:"leading,omitempty"` // it is the leader

	DroppingVoter bool `json:"dropping_voter,omitempty"` // it is removing or demoting a member; see dropVoter

	FinalizeAfter time.Time `json:"finalize_after,omitzero"` // end of its rollback window; zero if there is none

	Encryption EncryptionStatus `json:"encryption,omitzero"`

	CatchUp *bodysync.Progress `json:"catch_up,omitempty"` // see Node.CatchUpProgress

	Sandbox *host.SandboxStatus `json:"confinement,omitempty"`

	UnmatchedLogins []UnmatchedLogin `json:"unmatched_logins,omitempty"` // newest first
}

// Status fetches the status of all members. It waits at most statusTimeout for their responses.
func (n *Node) Status(ctx context.Context) ([]MemberStatus, error) {
	conf := n.raft.GetConfiguration()
	if err := conf.Error(); err != nil {
		return nil, &mail.Error{Kind: mail.Unavailable, Err: err}
	}
	members := n.view.Load().members
	if len(members) == 0 { // a standalone node has no member record
		members = []membership.Member{n.selfMember()}
	}
	leader := n.Leader()
	out := make([]MemberStatus, len(members))
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	concurrent.Map(len(members), func(i int) error {
		m := members[i]
		out[i] = MemberStatus{Member: m, Role: roleOf(m.Node, leader, conf.Configuration())}
		start := time.Now()
		var s SelfStatus
		var err error
		if m.Node == n.opts.Node {
			s = n.selfStatus(true)
		} else {
			err = rpc.Call(ctx, n.Client(), http.MethodGet, m.Node, pathStatus+"?"+queryAllSettings, nil, &s, maxResponseBytes)
		}
		out[i].Self, out[i].Reachable = s, err == nil
		if s.Leading && leader == "" && n.LeaderlessReason() != "" { // the leader cannot connect to this node
			out[i].Role = RoleLeader
		}
		if err != nil {
			out[i].Reason = rpc.Cause(err).Error()
		} else {
			out[i].ClockOffset = s.Clock.Sub(n.opts.Wall().Round(0)) + time.Since(start)/2
		}
		return err
	})
	centerClockOffsets(out)
	return out, nil
}

// centerClockOffsets makes the clock offsets relative to their median instead of this node's clock.
func centerClockOffsets(statuses []MemberStatus) {
	var offsets []time.Duration
	for _, m := range statuses {
		if m.Reachable {
			offsets = append(offsets, m.ClockOffset)
		}
	}
	if len(offsets) == 0 {
		return
	}
	mid := median(offsets)
	for i := range statuses {
		if statuses[i].Reachable {
			statuses[i].ClockOffset -= mid
		}
	}
}

func roleOf(node, leader string, conf raft.Configuration) string {
	if node == leader {
		return RoleLeader
	}
	for _, s := range conf.Servers {
		if string(s.ID) == node {
			if s.Suffrage == raft.Voter {
				return RoleVoter
			}
			return RoleLearner
		}
	}
	return RoleJoining
}

// SelfStatus returns this node's own status.
func (n *Node) SelfStatus() SelfStatus { return n.selfStatus(false) }

func (n *Node) selfStatus(allSettings bool) SelfStatus {
	s := SelfStatus{Term: n.raft.CurrentTerm(), LastIndex: n.raft.LastIndex(), Committed: n.raft.CommitIndex(), Applied: n.raft.AppliedIndex(),
		Version: n.opts.Version, Protocol: machine.ProtocolVersion, DiskFree: -1, Leaving: n.isLeaving(), Drained: n.departure.drained.Load(), Clock: n.opts.Wall().Round(0).UTC()}
	s.Leading = n.IsLeader()
	s.DroppingVoter = n.droppingVoter.Load()
	if !s.Leading {
		s.LastContact = time.Since(n.raft.LastContact())
	}
	if u, err := n.host.FS.GetDiskUsage(n.opts.Dir); err == nil && u.TotalBytes > 0 {
		s.DiskFree = int64(u.AvailBytes)
	}
	if id := n.certs.identity.Load(); id != nil {
		s.CAFingerprint = pki.FingerprintOf(id.CA).String()
	}
	s.Encryption, s.CatchUp = n.Encryption(), n.CatchUpProgress()
	s.FinalizeAfter = n.finalizeAfter()
	s.UnmatchedLogins = n.unmatched.list()
	warnings := n.Warnings()
	if n.opts.Warnings != nil {
		warnings = append(warnings, n.opts.Warnings()...)
	}
	s.Warnings, s.WarningTopics, s.WarningDetails = warnings.Texts(), warnings.Topics(), warnings.Details()
	if n.opts.IsDiskFull != nil {
		s.DiskFull = new(n.opts.IsDiskFull())
	}
	if n.opts.NotReady != nil {
		s.NotReady = n.opts.NotReady()
	}
	if n.opts.SourceIPs != nil {
		s.SourceIPs = n.opts.SourceIPs()
	}
	if n.opts.IPPool != nil {
		s.IPPool = n.opts.IPPool()
	}
	if n.opts.SharedSettings != nil {
		s.SharedSettings = n.opts.SharedSettings(allSettings)
	}
	if n.opts.Sandbox != nil {
		s.Sandbox = n.opts.Sandbox()
	}
	return s
}

// Warnings returns the problems that need an operator's attention but have not stopped the node.
func (n *Node) Warnings() (out wire.Warnings) {
	rollback, _ := n.RollbackWarning()
	out.Add(wire.TopicDivergence, rollback)
	out.Add(wire.TopicQuorum, n.demotionWarning())
	text, detail := n.oldMembersWarning()
	out.AddDetailed(wire.TopicVersions, text, detail)
	out = append(out, n.faultWarnings()...)
	text, cause := n.damageWarning()
	out.AddDetailed(wire.TopicDamage, text, wire.WarningDetail{Cause: cause})
	out.Add(wire.TopicDamage, n.bodyRepair.Warning(), n.dropWarning())
	out.Add(wire.TopicDivergence, n.comparer.warning(), n.divergedPeersWarning())
	out.Add(wire.TopicErasure, n.ageLimitWarning())
	out.Add(wire.TopicDamage, n.keptWarnings()...)
	out.Add(wire.TopicDivergence, n.recovery.warnings()...)
	return out
}

func (n *Node) serveStatus(w http.ResponseWriter, r *http.Request) {
	rpc.Respond(w, n.selfStatus(r.URL.Query().Has(queryAllSettings)))
}
