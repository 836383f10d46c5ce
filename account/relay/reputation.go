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

// Status is how far a server is trusted; numbers are stored.
type Status uint8

// The statuses.
const (
	Safe    Status = 0 // nothing speaks against it
	Suspect Status = 1 // it has sent spam or a virus, or broken rules: it may send little, but to those whom it knows
	Unsafe  Status = 2 // it is certain to be a gateway for spam: nothing of it leaves until an operator says so
)

var statusNames = [...]string{"safe", "suspect", "unsafe"}

// String is the status's name in commands and JSON.
func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return "unknown"
}

// ParseStatus reads what String wrote.
func ParseStatus(s string) (Status, error) {
	if i := slices.Index(statusNames[:], s); i >= 0 {
		return Status(i), nil
	}
	return 0, mail.Fail(mail.Invalid, fmt.Sprintf("status %q is unknown; use %s", s, strings.Join(statusNames[:], ", ")))
}

// Actor is who holds the mail of unsafe servers, and judges by evidence, in rows and the audit.
const Actor = "relay"

// SuspectTTL is how long nothing must speak against a suspect server until it is safe again.
const SuspectTTL = 48 * time.Hour

// Threshold is how much evidence of a kind makes a server what it is then. Those of the proposer
// travel with the evidence, so that all replicas judge alike.
type Threshold struct {
	Kind   AbuseKind     `cbor:"1,keyasint"`
	Count  int           `cbor:"2,keyasint"`
	Within time.Duration `cbor:"3,keyasint"` // since the first of them
	Status Status        `cbor:"4,keyasint"`
}

// Thresholds are those in use. One message may be a mistake of a filter, here or elsewhere, and a
// virus may come by a friend; what goes on and on is a gateway.
var Thresholds = []Threshold{
	{SentVirus, 1, day, Suspect},
	{SentVirus, 20, day, Unsafe},
	{SentSpam, 3, day, Suspect},
	{SentSpam, 100, day, Unsafe},
	{RejectedAsSpam, 5, day, Suspect},
	{RejectedAsSpam, 200, day, Unsafe},
	{UnknownRecipients, 1, day, Suspect},
	{Burst, 1, day, Suspect},
	{Blocklisted, 1, day, Suspect},
}

const day = 24 * time.Hour

// Reputation is what speaks against a server, and what follows from it.
type Reputation struct {
	Client Client `cbor:"-"`

	Status       Status    `cbor:"1,keyasint,omitempty"` // as it was decided Since; see At
	Since        mail.Time `cbor:"2,keyasint,omitempty"`
	By           string    `cbor:"3,keyasint,omitempty"` // the operator who has decided; empty: the evidence
	Reason       string    `cbor:"4,keyasint,omitempty"`
	LastEvidence mail.Time `cbor:"5,keyasint,omitempty"` // of what speaks against it; Clean later a suspect is safe
	Notified     bool      `cbor:"6,keyasint,omitempty"` // people have heard of it

	Tallies  []Tally          `cbor:"7,keyasint,omitempty"`
	Evidence []EvidenceRecord `cbor:"8,keyasint,omitempty"` // the latest, the newest last
}

// Tally counts what was seen of one kind since First. It begins anew when that is a day ago.
type Tally struct {
	Kind  AbuseKind `cbor:"1,keyasint"`
	First mail.Time `cbor:"2,keyasint"`
	Count int       `cbor:"3,keyasint"`
}

// EvidenceRecord is evidence as it is kept: equal words stand there once.
type EvidenceRecord struct {
	Kind   AbuseKind `cbor:"1,keyasint"`
	Detail string    `cbor:"2,keyasint,omitempty"`
	At     mail.Time `cbor:"3,keyasint"` // the last time
	Count  int       `cbor:"4,keyasint"`
}

// Bounds of what is kept of evidence.
const (
	maxEvidenceRecords = 8
	maxDetailBytes     = 300 // bytes of its words
)

// StatusAt is the status at a moment: a suspect server is safe again by itself.
func (r *Reputation) StatusAt(now mail.Time) Status {
	if r.Status == Suspect && now >= r.suspectExpiry() {
		return Safe
	}
	return r.Status
}

// SuspectUntil is when a suspect server is safe again if nothing more is heard; 0: that does not come by itself.
func (r *Reputation) SuspectUntil(now mail.Time) mail.Time {
	if r.StatusAt(now) == Suspect {
		return r.suspectExpiry()
	}
	return 0
}

func (r *Reputation) suspectExpiry() mail.Time { return r.LastEvidence.Add(SuspectTTL) }

// applyEvidence takes evidence that was seen some times, and reports whether the status is another now.
func (r *Reputation) applyEvidence(now mail.Time, e *Evidence, count int, thresholds []Threshold) bool {
	old := r.StatusAt(now)
	if old == Safe && r.Status != Safe { // what was is forgiven
		*r = Reputation{Client: r.Client}
	}
	detail := truncate(e.Detail, maxDetailBytes)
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

// setStatus is what an operator says. What spoke against the server is forgotten when it is safe.
func (r *Reputation) setStatus(now mail.Time, status Status, by, reason string) {
	if status == Safe {
		r.Tallies, r.Evidence = nil, nil
	}
	r.Status, r.Since, r.By, r.Reason, r.LastEvidence, r.Notified = status, now, by, reason, now, true
}

func truncate(s string, limit int) string {
	if len(s) > limit {
		s = strings.ToValidUTF8(s[:limit], "")
	}
	return s
}

// FormatTime is a time as replies and people have it, with its zone.
func FormatTime(t mail.Time) string { return t.Std().UTC().Format("2006-01-02 15:04:05 UTC") }

// Reputation reads what speaks against a server; nil: nothing ever did.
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

// Reputations gives all that there are, of an account or, with none, of all. Damaged ones are left
// out, and *err says so at the end.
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

// putReputation writes it, and what the next message of the server goes by.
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

// loadReputation reads a server's rows in order to change them. One that is damaged begins anew.
func loadReputation(tx kv.Tx, c Client) (*Reputation, sendProfile, error) {
	rep, err := Reader{tx}.Reputation(c)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return nil, sendProfile{}, err
	}
	row, err := tx.Get(clientKey(profilePrefix, c))
	profile, _ := decodeProfile(row)
	if rep == nil {
		rep = &Reputation{Client: c}
	}
	return rep, profile, err
}
