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

// statusTime bounds what a status may wait for one node.
const statusTime = 2 * time.Second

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
	Role      string
	Why       string // it could not be asked
	Reachable bool   // it answered; what follows is its own answer
	Self      SelfStatus
	ClockOff  time.Duration // how far its wall clock is ahead of the middle of all that answered
}

// SelfStatus is what a node says of itself to the others.
type SelfStatus struct {
	Term        uint64          `json:"term"`
	Last        uint64          `json:"last"`      // entry of its log
	Committed   uint64          `json:"committed"` // as it knows
	Applied     uint64          `json:"applied"`
	LastContact time.Duration   `json:"last_contact"` // with the leader, nanoseconds; 0 on the leader
	Version     string          `json:"version"`
	Speaks      int             `json:"speaks,omitempty"`    // level of commands that its build knows, whatever its row says; 0: an older build
	DiskFree    int64           `json:"disk_free"`           // bytes; -1: not known
	NotReady    []string        `json:"not_ready"`           // why no traffic should come to it
	Leaving     bool            `json:"leaving"`             // it is stopping, see Resign
	Settled     bool            `json:"settled"`             // and has nothing under way any more
	Clock       time.Time       `json:"clock"`               // its wall clock; zero: an older build
	Authority   string          `json:"authority,omitempty"` // the fingerprint of the one that its certificate is of
	Warnings    []string        `json:"warnings,omitempty"`  // see Options.Warnings
	Sources     []netip.Addr    `json:"sources,omitzero"`    // see Options.Sources; nil: an older build
	Pool        []ippool.Status `json:"pool,omitzero"`       // see Options.Pool; likewise

	Rules map[string]string `json:"rules,omitempty"` // see Options.Rules; likewise

	Encryption Encryption `json:"encryption,omitzero"`

	Confinement *host.SandboxStatus `json:"confinement,omitempty"` // likewise
}

// Status asks all members how they are. It waits statusTime for those that do not
// answer.
func (n *Node) Status(ctx context.Context) ([]MemberStatus, error) {
	conf := n.raft.GetConfiguration()
	if err := conf.Error(); err != nil {
		return nil, &mail.Error{Kind: mail.Unavailable, Err: err}
	}
	members := n.book.Load().members
	if len(members) == 0 { // it is alone
		members = []membership.Member{n.self()}
	}
	leader := n.Leader()
	out := make([]MemberStatus, len(members))
	ctx, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	each(len(members), func(i int) error {
		m := members[i]
		out[i] = MemberStatus{Member: m, Role: roleOf(m.Node, leader, conf.Configuration())}
		began := time.Now()
		s, err := n.SelfStatus(), error(nil)
		if m.Node != n.opts.Node {
			s, err = n.askStatus(ctx, m.Node)
		}
		out[i].Self, out[i].Reachable = s, err == nil
		if err != nil {
			out[i].Why = plain(err)
		} else if !s.Clock.IsZero() {
			out[i].ClockOff = s.Clock.Sub(n.opts.Wall().Round(0)) + time.Since(began)/2
		}
		return err
	})
	fromMiddle(out)
	return out, nil
}

// fromMiddle counts the clocks from the middle of them, and not from this node's.
func fromMiddle(all []MemberStatus) {
	var ahead []time.Duration
	for _, m := range all {
		if !m.Self.Clock.IsZero() {
			ahead = append(ahead, m.ClockOff)
		}
	}
	if len(ahead) == 0 {
		return
	}
	from := middle(ahead)
	for i := range all {
		if !all[i].Self.Clock.IsZero() {
			all[i].ClockOff -= from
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
	s := SelfStatus{Term: n.raft.CurrentTerm(), Last: n.raft.LastIndex(), Committed: n.raft.CommitIndex(), Applied: n.raft.AppliedIndex(),
		Version: n.opts.Version, Speaks: machine.ProtocolVersion, DiskFree: -1, Leaving: n.leaving(), Settled: n.company.settled.Load(), Clock: n.opts.Wall().Round(0).UTC()}
	if !n.IsLeader() {
		s.LastContact = time.Since(n.raft.LastContact())
	}
	if u, err := n.host.FS.GetDiskUsage(n.opts.Dir); err == nil && u.TotalBytes > 0 {
		s.DiskFree = int64(u.AvailBytes)
	}
	if id := n.keys.identity.Load(); id != nil {
		s.Authority = pki.FingerprintOf(id.CA).String()
	}
	s.Warnings, s.Encryption = n.Warnings(), n.Encryption()
	if n.opts.Warnings != nil {
		s.Warnings = append(s.Warnings, n.opts.Warnings()...)
	}
	if n.opts.NotReady != nil {
		s.NotReady = n.opts.NotReady()
	}
	if n.opts.Sources != nil {
		s.Sources = n.opts.Sources()
	}
	if n.opts.Pool != nil {
		s.Pool = n.opts.Pool()
	}
	if n.opts.Rules != nil {
		s.Rules = n.opts.Rules()
	}
	if n.opts.Confined != nil {
		s.Confinement = n.opts.Confined()
	}
	return s
}

// Warnings are what an operator must look at although the node serves.
func (n *Node) Warnings() (out []string) {
	old, _ := n.Forgetful()
	for _, w := range []string{old, n.Damaged(), n.dropWarning(), n.comparing.warning(), n.divergedPeersWarning(), n.agedWarning()} {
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
