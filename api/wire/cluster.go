package wire

import (
	"cmp"
	"fmt"
	"net/netip"
	"time"

	"bsmtpd/mail"
)

// Cluster is the status of a cluster and its members, as reported by one node.
type Cluster struct {
	Cluster string          `json:"cluster" doc:"cluster ID"`
	Node    string          `json:"node" doc:"the responding node"`
	Leader  string          `json:"leader" doc:"current leader; empty if none is known, in which case no mail is accepted"`
	Term    uint64          `json:"term"`
	Speaks  int             `json:"speaks" doc:"protocol version in use; it increases when an upgrade is finalized"`
	Members []ClusterMember `json:"members" doc:"sorted by name"`

	Backup *ClusterBackup `json:"backup,omitempty" doc:"the last complete backup; absent if none is recorded"`

	Rollback *RollbackWindow `json:"rollback_window,omitempty" doc:"present while the upgrade can be rolled back"`
}

// HasTwoVoters reports whether the cluster has exactly two voters. A quorum then needs both, so the cluster is less
// available than a single node.
func (c Cluster) HasTwoVoters() bool {
	n := 0
	for _, m := range c.Members {
		if m.Role == RoleLeader || m.Role == RoleVoter {
			n++
		}
	}
	return n == 2
}

// ClusterBackup records a completed backup.
type ClusterBackup struct {
	At    time.Time `json:"at"`
	Node  string    `json:"node" doc:"the node that produced the backup"`
	Bytes int64     `json:"bytes"`
	By    string    `json:"by,omitempty"`

	Problem string `json:"problem,omitempty" doc:"why the newest backup cannot be restored in full"`
}

// Values of ClusterMember.Role.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner" // replicates all data but does not vote
	RoleJoining = "joining" // admitted, but still catching up
)

// MemberUnreachable is the first element of ClusterMember.Reasons for an unreachable member.
const MemberUnreachable = "it does not answer"

// ClusterMember is the status of one node.
type ClusterMember struct {
	Node             string    `json:"node"`
	Address          string    `json:"address" doc:"the node's cluster address"`
	Site             string    `json:"site,omitempty"`
	Role             string    `json:"role" enum:"leader,voter,learner,joining"`
	Reachable        bool      `json:"reachable" doc:"the node responded to this query; if false, the remaining fields are stale or 0"`
	LastContactMS    int64     `json:"last_contact_ms" doc:"milliseconds since the last contact with the leader; 0 on the leader, -1 if unknown"`
	Term             uint64    `json:"term"`
	Applied          uint64    `json:"applied" doc:"index of the last Raft log entry applied to the state store"`
	Lag              uint64    `json:"lag" doc:"number of Raft log entries behind the leader"`
	ClockOffMS       int64     `json:"clock_off_ms" doc:"milliseconds by which the node's clock is ahead of the cluster median"`
	DiskFree         int64     `json:"disk_free" doc:"free disk space in bytes"`
	Version          string    `json:"version"`
	Speaks           int       `json:"speaks" doc:"highest protocol version that the node supports"`
	Ready            bool      `json:"ready" doc:"the node is accepting mail"`
	Reasons          []string  `json:"reasons,omitempty" doc:"reasons why the node is not ready"`
	Warnings         []string  `json:"warnings,omitempty" doc:"problems that need attention but do not affect readiness"`
	WarningTopics    []Topic   `json:"warning_topics,omitempty" doc:"the kind of each warning, in the same order; absent if not reported"`
	CertificateUntil time.Time `json:"certificate_until,omitzero" doc:"expiration time of the node certificate, which renews automatically after two thirds of its lifetime"`

	WarningDetails []WarningDetail `json:"warning_details,omitempty" doc:"the cause of each warning, in the same order; absent if not reported"`

	DiskFull *bool `json:"disk_full,omitempty" doc:"the node is not ready because its disk is full; absent if not reported"`

	Sources []netip.Addr `json:"sources,omitzero" doc:"source IPs for delivery to customers; empty if the operating system chooses, absent if not reported"`

	Pool []PoolAddress `json:"pool,omitzero" doc:"source IPs for outbound mail; empty if the same as sources, absent if not reported"`

	Rules map[string]string `json:"rules,omitempty" doc:"the node's values of settings that must match on all nodes; absent if not reported"`

	Encryption *Encryption `json:"encryption,omitempty" doc:"encryption at rest status; absent if disabled or not reported"`

	Confinement *Sandbox `json:"confinement,omitempty" doc:"sandbox status; absent if not reported"`

	CatchUp *CatchUp `json:"catch_up,omitempty" doc:"progress of a node that is new or has missed too much of the Raft log; absent otherwise"`
}

// MaxClockSkew is how far a node's clock may differ from the other nodes' without a warning.
const MaxClockSkew = 10 * time.Second

// ClockSkew returns ClockOffMS rounded to seconds, and whether it exceeds MaxClockSkew.
func (m *ClusterMember) ClockSkew() (skew time.Duration, isWrong bool) {
	skew = (time.Duration(m.ClockOffMS) * time.Millisecond).Round(time.Second)
	return skew, skew.Abs() > MaxClockSkew
}

// CatchUp is the progress of a node that fetches mail and a snapshot from the other nodes.
type CatchUp struct {
	Phase          string `json:"phase" doc:"comparing (finding the mail that the node lacks), bodies (fetching it), state (receiving the snapshot) or installing"`
	Source         string `json:"source" doc:"the node that sends the data"`
	DoneBytes      int64  `json:"done_bytes" doc:"bytes transferred in this phase"`
	TotalBytes     int64  `json:"total_bytes" doc:"bytes to transfer in this phase, which grow as mail arrives; 0 if unknown"`
	BytesPerSecond int64  `json:"bytes_per_second" doc:"recent transfer rate; 0 if unknown"`
	RemainingMS    int64  `json:"remaining_ms" doc:"estimated milliseconds until this phase ends; 0 if unknown"`
	Cause          string `json:"cause,omitempty" doc:"why the node is stuck: disk_space, source, install or local; absent if it is not"`
	Stuck          string `json:"stuck,omitempty" doc:"explanation of the cause, and the next step"`
}

// catchUpPhases describes the values of CatchUp.Phase.
var catchUpPhases = map[string]string{
	"comparing": "finding the mail that this node lacks", "bodies": "fetching mail",
	"state": "receiving the snapshot", "installing": "installing the snapshot",
}

// String describes the progress in one line. It returns "" if c is nil.
func (c *CatchUp) String() string {
	if c == nil {
		return ""
	}
	text, amount := "catching up from "+c.Source, ""
	if c.TotalBytes > 0 && c.Phase != "installing" {
		amount = fmt.Sprintf("%s of %s (%d%%)", mail.Size(c.DoneBytes), mail.Size(c.TotalBytes), 100*c.DoneBytes/c.TotalBytes)
	}
	switch {
	case c.Cause != "" && amount != "":
		return text + " is stuck at " + amount + ": " + c.Stuck
	case c.Cause != "":
		return text + " is stuck: " + c.Stuck
	}
	if text += ": " + cmp.Or(catchUpPhases[c.Phase], c.Phase); amount != "" {
		text += ", " + amount
	}
	if c.BytesPerSecond > 0 {
		text += fmt.Sprintf(", %s/s", mail.Size(c.BytesPerSecond))
	}
	if c.RemainingMS > 0 {
		text += fmt.Sprintf(", about %s left", (time.Duration(c.RemainingMS) * time.Millisecond).Round(time.Second))
	}
	return text
}

// ClusterToken is a join token, with which new nodes join the cluster.
type ClusterToken struct {
	ID      string    `json:"id"`
	Uses    int       `json:"uses" doc:"number of nodes that can join with this token"`
	Used    []string  `json:"used,omitempty" doc:"nodes that have joined with this token"`
	Expires time.Time `json:"expires"`
	Token   string    `json:"token,omitempty" doc:"the token secret; returned only on creation"`
}

// ClusterTokenRequest is a request to create a join token.
type ClusterTokenRequest struct {
	Uses        int   `json:"uses,omitempty" minimum:"1" maximum:"100" doc:"number of nodes that can join with this token; defaults to 1"`
	LifeSeconds int64 `json:"life_seconds,omitempty" minimum:"60" maximum:"2592000" doc:"token lifetime (TTL) in seconds; defaults to one hour"`
}

// ClusterTransfer is a request to transfer leadership to another node.
type ClusterTransfer struct {
	To string `json:"to,omitempty" doc:"the new leader; defaults to the most up-to-date voter"`
}

// ClusterLeader names the leader after a transfer.
type ClusterLeader struct {
	Leader string `json:"leader"`
}

// RollbackWindow describes an upgrade that is not finalized, so that the previous release can be installed again.
type RollbackWindow struct {
	Until     time.Time `json:"until,omitzero" doc:"earliest time of the automatic finalization; absent if node.rollback_window is never, or while a node is down or not upgraded"`
	Obstacles []string  `json:"obstacles,omitempty" doc:"why the upgrade cannot be finalized now"`
}

// ClusterFinalized is the result of finalizing an upgrade.
type ClusterFinalized struct {
	Changed  bool `json:"changed" doc:"false if there was nothing to finalize"`
	Protocol int  `json:"protocol" doc:"protocol version in use"`
}

// ClusterRotate is a request to rotate the cluster CA.
type ClusterRotate struct {
	Reason string `json:"reason,omitempty" maxLength:"500" doc:"reason to record in the audit log"`
}

// ClusterRotated is the result of rotating the cluster CA.
type ClusterRotated struct {
	Tokens  []string `json:"tokens,omitempty" doc:"IDs of join tokens revoked because they refer to the old CA"`
	Pending []string `json:"pending,omitempty" doc:"nodes without a certificate from the new CA; they get one automatically once reachable"`
}

// ClusterRemoved is the result of removing a node from the cluster.
type ClusterRemoved struct {
	Node   string   `json:"node"`
	Tokens []string `json:"tokens,omitempty" doc:"IDs of the join tokens that the node used, which are now revoked"`
}

// HTTP headers and trailers of a backup download. BackupBytes is its size, and BackupSHA256 its SHA-256 in
// hexadecimal. A backup without that trailer is incomplete. An encrypted backup has BackupEncrypted instead of a
// size. BackupAbout then describes its contents in JSON, because the client cannot read them without the key.
const (
	BackupBytes     = "Backup-Bytes"     // header
	BackupSHA256    = "Backup-Sha256"    // trailer
	BackupEncrypted = "Backup-Encrypted" // header
	BackupAbout     = "Backup-About"     // trailer
)

// Adoption is the result of making a cluster the owner of its backups, moves and objects.
type Adoption struct {
	Cluster  string   `json:"cluster"`
	Warnings []string `json:"warnings,omitempty" doc:"what could not be taken over yet"`
}
