package cluster

import (
	"context"
	"encoding/json"
	"net/http"
	"net/netip"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/delivery/ippool"
	"bsmtpd/host"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// statusTimeout bounds what a status may wait for one node.
const statusTimeout = 2 * time.Second

// Roles of a member.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner" // it receives the log and has no vote
	RoleJoining = "joining" // it is a member, and does not receive the log yet
)

// MemberStatus is what can be said of a member now.
type MemberStatus struct {
	membership.Member
	Role        string
	Reason      string // it could not be asked
	Reachable   bool   // it answered; what follows is its own answer
	Self        SelfStatus
	ClockOffset time.Duration // how far its wall clock is ahead of the middle of all that answered
}

// SelfStatus is what a node says of itself to the others.
type SelfStatus struct {
	Term          uint64          `json:"term"`
	LastIndex     uint64          `json:"last"`      // entry of its log
	Committed     uint64          `json:"committed"` // as it knows
	Applied       uint64          `json:"applied"`
	LastContact   time.Duration   `json:"last_contact"` // with the leader, nanoseconds; 0 on the leader
	Version       string          `json:"version"`
	Protocol      int             `json:"speaks,omitempty"`    // level of commands that its build knows, whatever its row says; 0: an older build
	DiskFree      int64           `json:"disk_free"`           // bytes; -1: not known
	NotReady      []string        `json:"not_ready"`           // why no traffic should come to it
	Leaving       bool            `json:"leaving"`             // it is stopping, see Resign
	Drained       bool            `json:"settled"`             // and has nothing under way any more
	Clock         time.Time       `json:"clock"`               // its wall clock; zero: an older build
	CAFingerprint string          `json:"authority,omitempty"` // the fingerprint of the one that its certificate is of
	Warnings      []string        `json:"warnings,omitempty"`  // see Options.Warnings
	SourceIPs     []netip.Addr    `json:"sources,omitzero"`    // see Options.Sources; nil: an older build
	IPPool        []ippool.Status `json:"pool,omitzero"`       // see Options.Pool; likewise

	SharedSettings map[string]string `json:"rules,omitempty"` // see Options.Rules; likewise

	Encryption EncryptionStatus `json:"encryption,omitzero"`

	Sandbox *host.SandboxStatus `json:"confinement,omitempty"` // likewise
}

// Status asks all members how they are. It waits statusTimeout for those that do not
// answer.
func (n *Node) Status(ctx context.Context) ([]MemberStatus, error) {
	conf := n.raft.GetConfiguration()
	if err := conf.Error(); err != nil {
		return nil, &mail.Error{Kind: mail.Unavailable, Err: err}
	}
	members := n.view.Load().members
	if len(members) == 0 { // it is alone
		members = []membership.Member{n.selfMember()}
	}
	leader := n.Leader()
	out := make([]MemberStatus, len(members))
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	inParallel(len(members), func(i int) error {
		m := members[i]
		out[i] = MemberStatus{Member: m, Role: roleOf(m.Node, leader, conf.Configuration())}
		start := time.Now()
		s, err := n.SelfStatus(), error(nil)
		if m.Node != n.opts.Node {
			s, err = n.fetchStatus(ctx, m.Node)
		}
		out[i].Self, out[i].Reachable = s, err == nil
		if err != nil {
			out[i].Reason = rpcErrorText(err)
		} else if !s.Clock.IsZero() {
			out[i].ClockOffset = s.Clock.Sub(n.opts.Wall().Round(0)) + time.Since(start)/2
		}
		return err
	})
	centerClockOffsets(out)
	return out, nil
}

// centerClockOffsets counts the clocks from the middle of them, and not from this node's.
func centerClockOffsets(statuses []MemberStatus) {
	var offsets []time.Duration
	for _, m := range statuses {
		if !m.Self.Clock.IsZero() {
			offsets = append(offsets, m.ClockOffset)
		}
	}
	if len(offsets) == 0 {
		return
	}
	mid := median(offsets)
	for i := range statuses {
		if !statuses[i].Self.Clock.IsZero() {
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

// SelfStatus is this node's part of Status.
func (n *Node) SelfStatus() SelfStatus {
	s := SelfStatus{Term: n.raft.CurrentTerm(), LastIndex: n.raft.LastIndex(), Committed: n.raft.CommitIndex(), Applied: n.raft.AppliedIndex(),
		Version: n.opts.Version, Protocol: machine.ProtocolVersion, DiskFree: -1, Leaving: n.isLeaving(), Drained: n.departure.drained.Load(), Clock: n.opts.Wall().Round(0).UTC()}
	if !n.IsLeader() {
		s.LastContact = time.Since(n.raft.LastContact())
	}
	if u, err := n.host.FS.GetDiskUsage(n.opts.Dir); err == nil && u.TotalBytes > 0 {
		s.DiskFree = int64(u.AvailBytes)
	}
	if id := n.certs.identity.Load(); id != nil {
		s.CAFingerprint = pki.FingerprintOf(id.CA).String()
	}
	s.Warnings, s.Encryption = n.Warnings(), n.Encryption()
	if n.opts.Warnings != nil {
		s.Warnings = append(s.Warnings, n.opts.Warnings()...)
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
		s.SharedSettings = n.opts.SharedSettings()
	}
	if n.opts.Sandbox != nil {
		s.Sandbox = n.opts.Sandbox()
	}
	return s
}

// Warnings are what an operator must look at although the node serves.
func (n *Node) Warnings() (out []string) {
	rollback, _ := n.RollbackWarning()
	for _, w := range []string{rollback, n.DamageWarning(), n.dropWarning(), n.comparer.warning(), n.divergedPeersWarning(), n.logAgeWarning()} {
		if w != "" {
			out = append(out, w)
		}
	}
	return append(append(out, n.keptWarnings()...), n.recovery.warnings()...)
}

func (n *Node) serveStatus(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(n.SelfStatus())
}
