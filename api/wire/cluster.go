package wire

import (
	"net/netip"
	"time"
)

// Cluster is the nodes of a cluster as one of them sees them.
type Cluster struct {
	Cluster string          `json:"cluster" doc:"its id"`
	Node    string          `json:"node" doc:"who answers"`
	Leader  string          `json:"leader" doc:"empty: none is known, so no mail is taken"`
	Term    uint64          `json:"term"`
	Speaks  int             `json:"speaks" doc:"the newest level of commands that all members know; it rises when the last of them is upgraded"`
	Members []ClusterMember `json:"members" doc:"by name"`

	Backup *ClusterBackup `json:"backup,omitempty" doc:"the last one that was whole; without: none is known"`
}

// TwoVotes reports that two nodes have a vote. A majority of two is both, so they bear less than one alone.
func (c Cluster) TwoVotes() bool {
	n := 0
	for _, m := range c.Members {
		if m.Role == RoleLeader || m.Role == RoleVoter {
			n++
		}
	}
	return n == 2
}

// ClusterBackup is a backup that was made.
type ClusterBackup struct {
	At    time.Time `json:"at"`
	Node  string    `json:"node" doc:"that gave it"`
	Bytes int64     `json:"bytes"`
	By    string    `json:"by,omitempty"`
}

// The roles of a member.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner" // has every row and no vote
	RoleJoining = "joining" // was let in, and has not got everything yet
)

// NoAnswer is the first of the reasons of a member that is not reachable.
const NoAnswer = "it does not answer"

// ClusterMember is one node.
type ClusterMember struct {
	Node             string    `json:"node"`
	Address          string    `json:"address" doc:"where the other nodes reach it"`
	Site             string    `json:"site,omitempty"`
	Role             string    `json:"role" enum:"leader,voter,learner,joining"`
	Reachable        bool      `json:"reachable" doc:"it answered just now; without, what follows is of an earlier time or 0"`
	LastContactMS    int64     `json:"last_contact_ms" doc:"milliseconds since it last heard of the leader; 0: it leads; -1: not known"`
	Term             uint64    `json:"term"`
	Applied          uint64    `json:"applied" doc:"the last entry of the log in its rows"`
	Lag              uint64    `json:"lag" doc:"entries behind the leader"`
	ClockOffMS       int64     `json:"clock_off_ms" doc:"milliseconds that its clock is ahead of the middle of all nodes' clocks"`
	DiskFree         int64     `json:"disk_free" doc:"bytes"`
	Version          string    `json:"version"`
	Speaks           int       `json:"speaks" doc:"level of commands that its build knows"`
	Ready            bool      `json:"ready" doc:"it takes mail"`
	Reasons          []string  `json:"reasons,omitempty" doc:"why it is not ready"`
	Warnings         []string  `json:"warnings,omitempty" doc:"what an operator must look at although it is ready"`
	CertificateUntil time.Time `json:"certificate_until,omitzero" doc:"it is renewed by itself after two thirds of its life"`

	Sources []netip.Addr `json:"sources,omitzero" doc:"addresses from which it pushes mail; empty: the system chooses; without: it did not say"`

	Pool []PoolAddress `json:"pool,omitzero" doc:"addresses from which its mail to the world leaves; empty: as pushes do; without: it did not say"`

	Rules map[string]string `json:"rules,omitempty" doc:"its settings that must be the same on all nodes; without: it did not say"`

	Encryption *Encryption `json:"encryption,omitempty" doc:"at rest; without: nothing is encrypted there, or it did not say"`

	Confinement *Confinement `json:"confinement,omitempty" doc:"without: it did not say"`
}

// ClusterToken lets nodes in.
type ClusterToken struct {
	ID      string    `json:"id"`
	Uses    int       `json:"uses" doc:"how many nodes it lets in"`
	Used    []string  `json:"used,omitempty" doc:"the nodes that it has let in"`
	Expires time.Time `json:"expires"`
	Token   string    `json:"token,omitempty" doc:"the token itself; only in the answer to the call that made it"`
}

// ClusterTokenOrder asks for a token.
type ClusterTokenOrder struct {
	Uses        int   `json:"uses,omitempty" minimum:"1" maximum:"100" doc:"how many nodes it lets in; without: 1"`
	LifeSeconds int64 `json:"life_seconds,omitempty" minimum:"60" maximum:"2592000" doc:"without: one hour"`
}

// ClusterTransfer asks another node to lead.
type ClusterTransfer struct {
	To string `json:"to,omitempty" doc:"empty: the voter that has the most of the log"`
}

// ClusterLeader says who leads now.
type ClusterLeader struct {
	Leader string `json:"leader"`
}

// ClusterDowngrade says that all nodes can go back to the release before.
type ClusterDowngrade struct {
	Changed int `json:"changed" doc:"rows that were put as that release has them"`
}

// ClusterRotate asks for another authority.
type ClusterRotate struct {
	Reason string `json:"reason,omitempty" maxLength:"500" doc:"for the audit"`
}

// ClusterRotated says that the cluster has another authority.
type ClusterRotated struct {
	Tokens  []string `json:"tokens,omitempty" doc:"ids of the tokens that were withdrawn: they name the authority of before"`
	Pending []string `json:"pending,omitempty" doc:"nodes that have no certificate of it yet: they get one by themselves when they are there"`
}

// ClusterRemoved says that a node is not a member any more.
type ClusterRemoved struct {
	Node   string   `json:"node"`
	Tokens []string `json:"tokens,omitempty" doc:"ids of the tokens that had let it in; they are withdrawn"`
}

// A backup is a stream of bytes; its length is told before it and its SHA-256, in
// hexadecimal, behind it. Without that trailer a backup is not whole. An encrypted one tells no
// length; what is in it, which only who has its key could see, stands behind it in JSON.
const (
	BackupBytes     = "Backup-Bytes"     // header
	BackupSHA256    = "Backup-Sha256"    // trailer
	BackupEncrypted = "Backup-Encrypted" // header
	BackupAbout     = "Backup-About"     // trailer
)
