package wire

import (
	"time"

	"bsmtpd/mail"
)

// Phases of a Move.
const (
	MoveCopying    = "copying"    // source: the account is served while its mail is copied
	MoveClosed     = "closed"     // source: the account answers with temporary errors
	MoveForwarding = "forwarding" // source: the destination serves the account, and new mail is passed on
	MoveEnding     = "ending"     // source: the last mail is forwarded, and the account is deleted
	MoveEnded      = "ended"      // source: forwarding has ended
	MoveStaging    = "staging"    // destination: the names are reserved and mail is being received
	MoveOpen       = "open"       // destination: the account is served here
	MoveCanceled   = "canceled"   // either side: the account stays at the source
)

// MoveTokenPrefix starts the bearer token with which a source cluster authenticates for one move.
const MoveTokenPrefix = "move:"

// StartMove is the request to move an account to another cluster.
type StartMove struct {
	URL         string `json:"url" maxLength:"1024" doc:"the destination's API; HTTPS unless it is on loopback"`
	Token       string `json:"token" maxLength:"4096" doc:"a token of the destination with scope admin; it is not stored"`
	CA          string `json:"ca,omitempty" maxLength:"65536" doc:"CA certificates of the destination in PEM format; if empty, the system's"`
	KeepSeconds int64  `json:"keep_seconds,omitempty" minimum:"0" maximum:"31622400" doc:"how long the source keeps its copy of the mail; 0 for seven days"`
	DryRun      bool   `json:"dry_run,omitempty" doc:"return the plan and change nothing"`
}

// MovePlan describes what a move involves.
type MovePlan struct {
	Login     mail.Login    `json:"login"`
	URL       string        `json:"url"`
	Cluster   string        `json:"cluster" doc:"the destination's ID"`
	Domains   []mail.Domain `json:"domains"`
	Contents  []MoveCount   `json:"contents" doc:"what moves"`
	Bytes     int64         `json:"bytes" doc:"size of the message data"`
	Notes     []string      `json:"notes,omitempty" doc:"what cannot move, or differs at the destination"`
	Conflicts []string      `json:"conflicts,omitempty" doc:"why the move cannot start; only in a dry run"`

	Move *Move `json:"move,omitempty" doc:"the move that was started. If one existed already, this is that move, and contents is empty"`
}

// MoveCount is the number of an account's items of one kind.
type MoveCount struct {
	Kind  string `json:"kind"`
	Count int64  `json:"count"`
}

// Move is the state of an account's latest move from or to this cluster.
type Move struct {
	ID       string     `json:"id"`
	Login    mail.Login `json:"login"`
	Incoming bool       `json:"incoming" doc:"this cluster is the destination"`
	Phase    string     `json:"phase" enum:"copying,closed,forwarding,ending,ended,staging,open,canceled"`
	Since    time.Time  `json:"since" doc:"when the phase began"`
	URL      string     `json:"url,omitempty" doc:"the destination's API"`
	Cluster  string     `json:"cluster,omitempty" doc:"the other cluster's ID"`

	Bytes       int64 `json:"bytes,omitempty" doc:"size of the message data"`
	CopiedBytes int64 `json:"copied_bytes,omitempty" doc:"the part of bytes that the destination has"`

	Canceling bool   `json:"canceling,omitempty" doc:"the move is being canceled"`
	Problem   string `json:"problem,omitempty" doc:"why the last attempt failed, or why the move was canceled"`
	Stalled   bool   `json:"stalled,omitempty" doc:"the problem needs an operator"`

	ClosedMillis  int64     `json:"closed_ms,omitempty" doc:"how long the account was closed"`
	Forwarded     int64     `json:"forwarded,omitempty" doc:"messages forwarded since the move"`
	LastForwarded time.Time `json:"last_forwarded,omitzero" required:"false"`
	DeleteAt      time.Time `json:"delete_at,omitzero" required:"false" doc:"when the source deletes its copy"`
	NextSteps     []string  `json:"next_steps,omitempty" doc:"what the operator must do after the move"`
}

// IsRunning reports whether the outcome of the move is still open.
func (m *Move) IsRunning() bool {
	return m.Phase == MoveCopying || m.Phase == MoveClosed || m.Phase == MoveStaging
}

// CancelMove is the request to cancel a move.
type CancelMove struct {
	Force bool `json:"force,omitempty" doc:"reopen the account even if the destination does not answer. If the destination has opened it, both clusters then serve it. Also delete the destination's complete copy of the mail, although the source may lack some of it"`
}
