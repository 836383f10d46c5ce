package relay

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Status is the trust level of a sending server. The numeric values are stored and must not change.
type Status uint8

// The trust levels.
const (
	Safe    Status = 0 // not restricted
	Suspect Status = 1 // sent spam or a virus, or broke rules; rate-limited except to known correspondents
	Unsafe  Status = 2 // a confirmed spam source; its mail is blocked until an operator intervenes
)

var statusNames = [...]string{"safe", "suspect", "unsafe"}

// String returns the name used for the status in commands and JSON.
func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return "unknown"
}

// ParseStatus parses the format of Status.String.
func ParseStatus(s string) (Status, error) {
	if i := slices.Index(statusNames[:], s); i >= 0 {
		return Status(i), nil
	}
	return 0, mail.Failf(mail.Invalid, "status %q is unknown; use %s", s, strings.Join(statusNames[:], ", "))
}

// Actor is the name under which automatic actions appear in records and the audit log: holds on the mail of unsafe
// servers, and status changes based on evidence.
const Actor = "relay"

// ReputationVersion is the protocol version from which a burst only raises an alarm, unknown recipients are counted,
// and all recipients of clean mail are remembered.
const ReputationVersion = 19

// SuspectTTL is the time without new evidence after which a suspect server becomes safe again.
const SuspectTTL = 48 * time.Hour

// Threshold gives a server the specified Status once Count pieces of evidence of one Kind have accumulated. The
// proposer sends its thresholds with the evidence, so that all replicas reach the same result.
type Threshold struct {
	Kind   AbuseKind     `cbor:"1,keyasint"`
	Count  int           `cbor:"2,keyasint"`
	Within time.Duration `cbor:"3,keyasint"` // measured from the first piece of evidence
	Status Status        `cbor:"4,keyasint"`
}

// Thresholds are the thresholds in use. A single message may be a false positive of a local or remote filter, and a
// virus may have come from a friend, so only sustained abuse makes a server unsafe.
var Thresholds = []Threshold{
	{SentVirus, 1, day, Suspect},
	{SentVirus, 20, day, Unsafe},
	{SentSpam, 3, day, Suspect},
	{SentSpam, 100, day, Unsafe},
	{RejectedAsSpam, 5, day, Suspect},
	{RejectedAsSpam, 200, day, Unsafe},
	{UnknownRecipients, 1, day, Suspect}, // see MinUnknownRecipients
	{Blocklisted, 1, day, Suspect},
}

const day = 24 * time.Hour

// Reputation holds the evidence against a server and the resulting status.
type Reputation struct {
	Client Client `cbor:"-"`

	Status       Status    `cbor:"1,keyasint,omitempty"` // as set at Since; use StatusAt for the current status
	Since        mail.Time `cbor:"2,keyasint,omitempty"`
	By           string    `cbor:"3,keyasint,omitempty"` // the operator who set the status; empty if set by evidence
	Reason       string    `cbor:"4,keyasint,omitempty"`
	LastEvidence mail.Time `cbor:"5,keyasint,omitempty"` // a suspect server becomes safe SuspectTTL after this
	Notified     bool      `cbor:"6,keyasint,omitempty"` // no notice of this status is pending

	Tallies  []Tally          `cbor:"7,keyasint,omitempty"`
	Evidence []EvidenceRecord `cbor:"8,keyasint,omitempty"` // recent evidence, newest last
}

// Tally counts the evidence of one kind since First. It restarts when First is more than a day old.
type Tally struct {
	Kind  AbuseKind `cbor:"1,keyasint"`
	First mail.Time `cbor:"2,keyasint"`
	Count int       `cbor:"3,keyasint"`
}

// EvidenceRecord is stored evidence. Evidence with the same kind and detail shares one record.
type EvidenceRecord struct {
	Kind   AbuseKind `cbor:"1,keyasint"`
	Detail string    `cbor:"2,keyasint,omitempty"`
	At     mail.Time `cbor:"3,keyasint"` // latest occurrence
	Count  int       `cbor:"4,keyasint"`
}

// CustomerDetail returns the detail that the customer may see. That of a complaint lacks the Message-ID, which would
// identify the recipient who complained.
func (e *EvidenceRecord) CustomerDetail() string {
	if e.Kind != Complaint {
		return e.Detail
	}
	reporter, _, _ := strings.Cut(e.Detail, " ")
	return reporter
}

// Limits on stored evidence.
const (
	maxEvidenceRecords = 8
	maxDetailBytes     = 300
)

// StatusAt returns the status at the given time, taking the expiry of Suspect into account.
func (r *Reputation) StatusAt(now mail.Time) Status {
	if r.Status == Suspect && now >= r.suspectExpiry() {
		return Safe
	}
	return r.Status
}

// SuspectUntil returns when a suspect server becomes safe if there is no further evidence. It returns 0 if the
// server is not suspect.
func (r *Reputation) SuspectUntil(now mail.Time) mail.Time {
	if r.StatusAt(now) == Suspect {
		return r.suspectExpiry()
	}
	return 0
}

func (r *Reputation) suspectExpiry() mail.Time { return r.LastEvidence.Add(SuspectTTL) }

// applyEvidence records count occurrences of e and reports whether the status changed.
func (r *Reputation) applyEvidence(now mail.Time, e *Evidence, count int, thresholds []Threshold) bool {
	old := r.StatusAt(now)
	if old == Safe && r.Status != Safe { // the suspect status has expired, so discard the old evidence
		*r = Reputation{Client: r.Client}
	}
	detail := mail.Shorten(e.Detail, maxDetailBytes, "")
	r.LastEvidence = now
	r.recordEvidence(now, e.Kind, detail, count)
	t := r.tally(now, e.Kind)
	t.Count += count
	status := old
	for _, threshold := range thresholds {
		if threshold.Kind == e.Kind && t.Count >= threshold.Count && now.Sub(t.First) <= threshold.Within {
			status = max(status, threshold.Status)
		}
	}
	if status == old {
		return false
	}
	r.Status, r.Since, r.By, r.Notified = status, now, "", false
	r.Reason = e.Kind.String()
	if t.Count > 1 {
		r.Reason = fmt.Sprintf("%s, %d times since %s", e.Kind, t.Count, FormatTime(t.First))
	}
	return true
}

func (r *Reputation) tally(now mail.Time, kind AbuseKind) *Tally {
	i := slices.IndexFunc(r.Tallies, func(t Tally) bool { return t.Kind == kind })
	if i < 0 {
		i, r.Tallies = len(r.Tallies), append(r.Tallies, Tally{Kind: kind, First: now})
	}
	if t := &r.Tallies[i]; now.Sub(t.First) > day {
		t.First, t.Count = now, 0
	}
	return &r.Tallies[i]
}

func (r *Reputation) recordEvidence(now mail.Time, kind AbuseKind, detail string, count int) {
	rec := EvidenceRecord{Kind: kind, Detail: detail}
	if i := slices.IndexFunc(r.Evidence, func(o EvidenceRecord) bool { return o.Kind == kind && o.Detail == detail }); i >= 0 {
		rec = r.Evidence[i]
		r.Evidence = slices.Delete(r.Evidence, i, i+1)
	} else if len(r.Evidence) >= maxEvidenceRecords {
		r.Evidence = slices.Delete(r.Evidence, 0, 1)
	}
	rec.At, rec.Count = now, rec.Count+count
	r.Evidence = append(r.Evidence, rec)
}

// setStatus applies an operator's decision. Setting Safe discards the evidence.
func (r *Reputation) setStatus(now mail.Time, status Status, by, reason string) {
	if status == Safe {
		r.Tallies, r.Evidence = nil, nil
	}
	r.Status, r.Since, r.By, r.Reason, r.LastEvidence, r.Notified = status, now, by, reason, now, true
}

// FormatTime formats t in UTC, with the zone name, for SMTP replies and other human-readable text.
func FormatTime(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04:05 UTC") }

// Reputation returns a server's reputation, or nil if none was ever recorded.
func (r Reader) Reputation(c Client) (*Reputation, error) {
	v, err := r.R.Get(clientKey(reputationPrefix, c))
	if err != nil || v == nil {
		return nil, err
	}
	return decodeReputation(c, v)
}

func decodeReputation(c Client, v []byte) (*Reputation, error) {
	rep := &Reputation{Client: c}
	if err := kv.Decode(v, rep); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the reputation record of server %s is damaged: %w", c, err)}
	}
	return rep, nil
}

// Reputations iterates over the reputations of an account's servers, or of all servers if login is empty. It skips
// damaged records and reports them in *err at the end.
func (r Reader) Reputations(login mail.Login, err *error) iter.Seq[Reputation] {
	prefix := []byte(reputationPrefix)
	if login != "" {
		prefix = accountKey(reputationPrefix, login)
	}
	return kv.ScanFunc(r.R, kv.Prefix(prefix), err, func(k, v []byte) (*Reputation, error) {
		name, server, _ := strings.Cut(string(k[len(reputationPrefix):]), "\x00")
		return decodeReputation(Client{mail.Login(name), server}, v)
	})
}

// putReputation stores rep and copies its status into the stored profile, against which the server's next message
// is checked.
func putReputation(tx kv.Tx, rep *Reputation, profile *sendProfile) error {
	profile.unsafe, profile.suspectSince, profile.suspectUntil = rep.Status == Unsafe, 0, 0
	if rep.Status == Suspect {
		profile.suspectSince, profile.suspectUntil = rep.Since, rep.suspectExpiry()
	}
	if err := tx.Set(clientKey(profilePrefix, rep.Client), profile.encode()); err != nil {
		return err
	}
	return tx.Set(clientKey(reputationPrefix, rep.Client), kv.Encode(rep))
}

// loadReputation reads a server's reputation and profile for an update. A missing or undecodable record is returned
// as an empty one.
func loadReputation(tx kv.Tx, c Client) (*Reputation, sendProfile, error) {
	rep, err := Reader{tx}.Reputation(c)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, sendProfile{}, err
	}
	row, err := tx.Get(clientKey(profilePrefix, c))
	profile, _ := decodeProfile(row)
	if rep == nil {
		rep = &Reputation{Client: c}
	}
	return rep, profile, err
}

// MoveReputation gives a server that has changed its IP address the rating that it had, and the counters on which the
// rating depends. A worse rating at the new address stays. DNSBL listings belong to the address, and do not move.
func MoveReputation(tx kv.Tx, now mail.Time, from, to Client) error {
	moved, _, err := loadReputation(tx, from)
	if err != nil {
		return err
	}
	existing, _, err := loadReputation(tx, to)
	if err != nil {
		return err
	}
	replaces := moved.StatusAt(now) >= existing.StatusAt(now)
	for _, prefix := range []string{reputationPrefix, profilePrefix, complaintPrefix, dailyRecipientsPrefix, unknownRecipientsPrefix, burstAlarmPrefix} {
		value, err := tx.Get(clientKey(prefix, from))
		if err == nil && value != nil && replaces {
			err = tx.Set(clientKey(prefix, to), value)
		}
		if err != nil {
			return err
		}
		if err := tx.Delete(clientKey(prefix, from)); err != nil {
			return err
		}
	}
	return copySpamRun(tx, from, to)
}

// IsBlocked reports whether the queued mail of a client is that of an unsafe sender. The status of an account's password
// also covers its user mailboxes. A former server counts as any of the account's servers.
func (r Reader) IsBlocked(c Client) (isBlocked bool, err error) {
	senders := []Client{c}
	if c.Server == "" {
		owner, _ := chargedAccount(r.R, c.Login) // a damaged record has no owner
		senders = append(senders, Client{Login: owner})
	}
	if r.IsFormerServer(c) {
		for server := range r.Servers(c.Login, new(error)) { // a damaged server has no status
			senders = append(senders, server.Client())
		}
	}
	for _, sender := range senders {
		rep, err := r.Reputation(sender)
		if mail.IgnoreUndecodable(err) != nil {
			return false, err
		}
		if rep != nil && rep.Status == Unsafe {
			return true, nil
		}
	}
	return false, nil
}
