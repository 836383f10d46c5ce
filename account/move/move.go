// Package move stores the phases of accounts that move between clusters, on both sides of a move.
//
//	source (Outgoing)       Copying -> Closed -> Forwarding -> Ending -> Ended, or Canceled
//	destination (Incoming)  Staging -> Opened, or Canceled
//
// The destination's record decides the outcome, which is final for that move ID. The source reopens a closed account
// only after the destination has reported Canceled, so an account is open in at most one cluster. Each command can
// be repeated.
//
// A move covers the account's user mailboxes, which have no records of their own here.
//
// The commands derive the account's directory.MoveState from these records, and the rest of the server acts on that.
// The package is deterministic. See doc/design/account-moves.md.
package move

import (
	"crypto/sha256"
	"crypto/subtle"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Version is the protocol version that introduced moves.
const Version = 21

// DefaultGrace is how long the source keeps its copy of the account's mail, unless Begin says otherwise.
const DefaultGrace = 7 * 24 * time.Hour

// MaxFullMailboxes limits Outgoing.FullMailboxes. The source accepts mail for further full mailboxes.
const MaxFullMailboxes = 500

// Limits on the fields of a move.
const (
	maxIDBytes   = 64
	maxTextBytes = 1024
	maxEarlier   = 32 // entries of Candidate.Earlier
	maxRecent    = 32 // entries of Incoming.Recent
)

// ID identifies a move in both clusters. The source chooses it at random, from letters, digits, - and _.
type ID string

// Ref names a move of an account.
type Ref struct {
	Login mail.Login `cbor:"1,keyasint"`
	ID    ID         `cbor:"2,keyasint"`
}

func (r Ref) check() error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	if r.ID == "" || len(r.ID) > maxIDBytes || strings.Trim(string(r.ID), allowed) != "" {
		return mail.Failf(mail.Invalid, "%.80q is not a move ID", r.ID)
	}
	return (&directory.Names{Login: r.Login}).Check()
}

// Phase is the progress of a move in one cluster.
type Phase uint8

// The phases. The values are stored and must not change.
const (
	Copying    Phase = 1 // source: the account is open while its message bodies are copied
	Closed     Phase = 2 // source: the account is closed, and the outcome is not known yet
	Forwarding Phase = 3 // source: the destination has opened the account, and gets the mail that arrives here
	Ending     Phase = 4 // source: mail is deferred while the rest is forwarded and the account is deleted
	Ended      Phase = 5 // source: the account is gone
	Staging    Phase = 6 // destination: the names are reserved, and the data is arriving
	Opened     Phase = 7 // destination: the account was opened here
	Canceled   Phase = 8 // either side: the account stays at the source
)

var phaseNames = [...]string{"none", "copying", "closed", "forwarding", "ending", "ended", "staging", "opened", "canceled"}

// String returns the phase's name, as used in logs and JSON.
func (p Phase) String() string {
	if int(p) < len(phaseNames) {
		return phaseNames[p]
	}
	return "unknown"
}

// Peer is the other cluster of a move.
type Peer struct {
	URL     string `cbor:"1,keyasint,omitempty"` // its API; the destination may not know the source's
	Cluster string `cbor:"2,keyasint,omitempty"` // its cluster ID
}

// String returns the URL or, without one, the cluster ID.
func (p Peer) String() string {
	if p.URL == "" {
		return "cluster " + p.Cluster
	}
	return p.URL
}

// Secret is the random credential with which the source's nodes authenticate to the destination. It is valid for one
// move. Formatting and JSON hide it; convert it to a string to send it.
type Secret string

const hiddenSecret = "(secret)"

// String implements fmt.Stringer.
func (Secret) String() string { return hiddenSecret }

// GoString implements fmt.GoStringer.
func (Secret) GoString() string { return hiddenSecret }

// MarshalJSON implements json.Marshaler.
func (Secret) MarshalJSON() ([]byte, error) { return []byte(`"` + hiddenSecret + `"`), nil }

// Hash returns the form in which the destination stores the secret.
func (s Secret) Hash() []byte {
	sum := sha256.Sum256([]byte(s))
	return sum[:]
}

// Outgoing is the source's record of an account's latest move.
type Outgoing struct {
	Ref     `cbor:"1,keyasint"`
	Phase   Phase         `cbor:"2,keyasint"`
	To      Peer          `cbor:"3,keyasint"`
	Secret  Secret        `cbor:"4,keyasint,omitempty"` // empty once the move is over
	By      string        `cbor:"5,keyasint,omitempty"` // the user who began the move
	Began   mail.Time     `cbor:"6,keyasint"`
	Changed mail.Time     `cbor:"7,keyasint"`           // when Phase last changed
	Grace   time.Duration `cbor:"8,keyasint,omitempty"` // from the start of forwarding to DeleteAt

	DrainUntil mail.Time `cbor:"9,keyasint,omitempty"` // no delivery session or POP3 lease starts before this time
	ClosedAt   mail.Time `cbor:"10,keyasint,omitempty"`
	MovedAt    mail.Time `cbor:"11,keyasint,omitempty"` // when forwarding began

	// Boundary divides the account's mail after the close. Smaller IDs are the source's copy of the mail that has
	// moved. Greater IDs arrived later, and are to be forwarded.
	Boundary    mail.ID   `cbor:"12,keyasint,omitempty"`
	CopyBytes   int64     `cbor:"13,keyasint,omitempty"` // the part of the quota usage that is due to the copy
	DeleteAt    mail.Time `cbor:"14,keyasint,omitempty"` // when the copy is to be deleted
	CopyDeleted bool      `cbor:"15,keyasint,omitempty"`
	Deleting    bool      `cbor:"16,keyasint,omitempty"` // the deletion has begun

	Forwarded     int64     `cbor:"17,keyasint,omitempty"` // messages that the destination has confirmed
	LastForwarded mail.Time `cbor:"18,keyasint,omitempty"`
	Problem       string    `cbor:"19,keyasint,omitempty"` // why forwarding currently fails
	Full          bool      `cbor:"20,keyasint,omitempty"` // the account is over quota at the destination

	// Returning is set if the move ends because the account is moving back here.
	Returning bool `cbor:"21,keyasint,omitempty"`
	Forced    bool `cbor:"22,keyasint,omitempty"` // see End.Force

	FullMailboxes []mail.Login `cbor:"23,keyasint,omitempty"` // like Full, for up to MaxFullMailboxes user mailboxes

	FailingSince mail.Time `cbor:"24,keyasint,omitempty"` // since when there has been a Problem
	Resent       mail.ID   `cbor:"25,keyasint,omitempty"` // the Boundary before Resend cleared it
	ProblemCause Cause     `cbor:"26,keyasint,omitempty"` // 0 before protocol 25; read it through Cause
}

// DeletionTime returns when the deletion of the source's copy was due, or is.
func (o *Outgoing) DeletionTime() mail.Time {
	if o.Phase == Ending || o.Phase == Ended {
		return min(o.DeleteAt, o.Changed)
	}
	return o.DeleteAt
}

// IsActive reports whether the move exists and is not over. o may be nil.
func (o *Outgoing) IsActive() bool { return o != nil && o.Phase != Ended && o.Phase != Canceled }

// IsForwarding reports whether mail above the Boundary is passed on to the destination. o may be nil.
func (o *Outgoing) IsForwarding() bool {
	return o != nil && (o.Phase == Forwarding || o.Phase == Ending)
}

// Incoming is the destination's record of a move. It is never deleted, because the source may ask for the outcome at
// any later time.
type Incoming struct {
	Ref     `cbor:"1,keyasint"`
	Phase   Phase     `cbor:"2,keyasint"`
	From    Peer      `cbor:"3,keyasint"`
	By      string    `cbor:"4,keyasint,omitempty"`
	Began   mail.Time `cbor:"5,keyasint"`
	Changed mail.Time `cbor:"6,keyasint"` // when Phase last changed

	SecretHash []byte          `cbor:"7,keyasint,omitempty"` // empty once the source has stopped forwarding
	Names      directory.Names `cbor:"8,keyasint,omitzero"`  // the reserved names; zero once they are released
	Earlier    []ID            `cbor:"9,keyasint,omitempty"` // as in Candidate

	Imported bool `cbor:"10,keyasint,omitempty"` // the staged data is complete; see MarkImported
	Purged   bool `cbor:"11,keyasint,omitempty"` // the staged data of a canceled move is gone; see MarkPurged

	Received int64        `cbor:"12,keyasint,omitempty"` // messages that the source has forwarded
	Recent   []MessageKey `cbor:"13,keyasint,omitempty"` // the last of them, to recognize a repeated request

	Returned bool `cbor:"14,keyasint,omitempty"` // the account has moved back, and no other has had its login meanwhile

	Incomplete bool      `cbor:"15,keyasint,omitempty"` // the account may lack mail of the source's copy; see Resend
	Heard      mail.Time `cbor:"16,keyasint,omitempty"` // about when the source was last in contact; 0 if no contact is expected
}

// HasSecret reports whether s is the move's credential. in may be nil.
func (in *Incoming) HasSecret(s Secret) bool {
	return in != nil && s != "" && subtle.ConstantTimeCompare(in.SecretHash, s.Hash()) == 1
}

// AcceptsMail reports whether the source may still forward mail. in may be nil.
func (in *Incoming) AcceptsMail() bool {
	return in != nil && in.Phase == Opened && len(in.SecretHash) > 0
}

// MessageKey identifies a message in the source cluster. It includes the arrival time, because a cluster that was
// restored from a backup can assign an ID again.
type MessageKey struct {
	Queue   spool.QueueName `cbor:"1,keyasint"`
	ID      mail.ID         `cbor:"2,keyasint"`
	Arrived mail.Time       `cbor:"3,keyasint"`
}

// Queues returns the queues that hold the mail of accounts or user mailboxes.
func Queues(logins ...mail.Login) (queues []spool.QueueName) {
	for _, login := range logins {
		queues = append(queues, spool.AccountQueue(login), spool.MailboxQueue(login), spool.QuarantineQueue(login))
	}
	return queues
}

// Discard deletes at most limit messages with IDs up to last from the queues, trash and deleted mail of the logins,
// and returns their number.
func Discard(tx *spool.Txn, logins []mail.Login, last mail.ID, limit int) (deleted int, err error) {
	for _, login := range logins {
		for _, q := range append(Queues(login), spool.DeletedQueue(login)) {
			n, err := tx.Discard(q, last, limit-deleted)
			if deleted += n; err != nil || deleted == limit {
				return deleted, err
			}
		}
	}
	return deleted, nil
}

func conflictf(format string, args ...any) error {
	return mail.Failf(mail.Conflict, format, args...)
}

// ProblemText returns an error as Outgoing.Problem stores it.
func ProblemText(err error) string { return truncate(err.Error()) }

func truncate(s string) string { return mail.Shorten(s, maxTextBytes, "") }
