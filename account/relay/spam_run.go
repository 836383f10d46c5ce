package relay

import (
	"iter"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The classifier misjudges too many single messages to stop one, so the sender is judged instead. While most of a
// sender's recent mail to new recipients scores as spam, such mail is held. That does not affect their Reputation.

// SpamRunVersion is the protocol version from which outbound spam is held.
const SpamRunVersion = 26

// The rule, as measured by "test/accuracy -outbound". A smaller window lets fewer messages of a run leave, but holds
// mixed wanted mail by chance.
const (
	spamRunWindow    = 20  // messages to new recipients
	spamRunThreshold = 11  // of those, the number that must score as spam
	spamRunMemory    = day // older messages do not count
)

const maxWantedTexts = 50 // per sender; the oldest is forgotten first

// NewMail describes a submitted message that has a new recipient. With a null sender, only spam counts.
type NewMail struct {
	Recipients CorrespondentID `cbor:"1,keyasint"`           // see RecipientsID
	Spam       []byte          `cbor:"2,keyasint,omitempty"` // its classifier.CompactFingerprint, if it scores as spam and is not in SpamRun.Wanted
}

// SpamRun is the record of a sender whose mail has scored as spam. Other senders have none. The record of the zero Client
// covers the held mail of all removed and moved accounts.
type SpamRun struct {
	Client Client `cbor:"-"`

	Recent []recentMail `cbor:"1,keyasint,omitempty"` // oldest first; it starts with spam
	Wanted [][]byte     `cbor:"2,keyasint,omitempty"` // the fingerprints of released mail, oldest first

	// Since is when the first message of the run was held. It is reset once the run is over and its mail is gone.
	Since    mail.Time `cbor:"3,keyasint,omitempty"`
	LastHeld mail.Time `cbor:"4,keyasint,omitempty"`
	Notified bool      `cbor:"5,keyasint,omitempty"` // the notice about Since has been queued

	// ListedUntil is the time of the last hold that a notice has listed as expired. Mail held until then belongs in the trash.
	ListedUntil mail.Time `cbor:"6,keyasint,omitempty"`
}

type recentMail struct {
	_          struct{} `cbor:",toarray"`
	Arrived    mail.Time
	Recipients CorrespondentID
	IsSpam     bool
}

func (m recentMail) counts(now mail.Time) bool { return now.Sub(m.Arrived) < spamRunMemory }

// spamRunTable treats a damaged record as absent.
var spamRunTable = kv.Table[SpamRun]{Prefix: spamRunPrefix, FromKey: func(run *SpamRun, name []byte) {
	login, server, _ := strings.Cut(string(name), "\x00")
	run.Client = Client{mail.Login(login), server}
}}

// SpamRun returns a sender's record, which is empty if none is stored.
func (r Reader) SpamRun(c Client) (SpamRun, error) {
	run, err := spamRunTable.GetOrZero(r.R, clientKey(spamRunPrefix, c))
	run.Client = c
	return run, err
}

// SpamRuns iterates over the records of all senders.
func (r Reader) SpamRuns(err *error) iter.Seq[SpamRun] {
	return spamRunTable.Scan(r.R, kv.Prefix(spamRunPrefix), err)
}

// save stores the record, or deletes it if it is empty.
func (run *SpamRun) save(tx kv.Tx) error {
	for len(run.Recent) > 0 && !run.Recent[0].IsSpam { // wanted mail matters only where it displaces older spam
		run.Recent = run.Recent[1:]
	}
	key := clientKey(spamRunPrefix, run.Client)
	if len(run.Recent) == 0 && len(run.Wanted) == 0 && run.Since == 0 && run.ListedUntil == 0 {
		return tx.Delete(key)
	}
	return spamRunTable.Put(tx, key, *run)
}

// IsActive reports whether most of the sender's recent mail to new recipients scores as spam.
func (run *SpamRun) IsActive(now mail.Time) bool {
	spam := 0
	for _, m := range run.Recent {
		if m.IsSpam && m.counts(now) {
			spam++
		}
	}
	return spam >= spamRunThreshold
}

// NeedsClearing reports whether SpamRunStep.Cleared would change the record.
func (run *SpamRun) NeedsClearing(now mail.Time) bool {
	if run.IsActive(now) {
		return false
	}
	isReported := run.Since != 0 || run.ListedUntil != 0
	hasOldMail := len(run.Recent) > 0 && !run.Recent[0].counts(now)
	return isReported || hasOldMail
}

// SpamVerdict is the effect of a sender's recent mail on a new message.
type SpamVerdict struct {
	Fingerprint []byte // as in NewMail.Spam
	IsHeld      bool
	StartsRun   bool // the sender's queued spam must be held too, and a notice may be due
}

// judge adds a message to its sender's recent mail.
func (m *NewMail) judge(tx kv.Tx, c Client, now mail.Time) (out SpamVerdict, err error) {
	run, err := Reader{tx}.SpamRun(c)
	if err != nil {
		return out, err
	}
	isSpam := len(m.Spam) > 0
	if !isSpam && len(run.Recent) == 0 {
		return out, nil
	}
	wasActive := run.IsActive(now)
	// Spam never makes its recipients known, so a device that always writes to one address would count every time.
	run.Recent = slices.DeleteFunc(run.Recent, func(old recentMail) bool { return old.Recipients == m.Recipients })
	run.Recent = append(run.Recent, recentMail{Arrived: now, Recipients: m.Recipients, IsSpam: isSpam})
	run.Recent = run.Recent[max(0, len(run.Recent)-spamRunWindow):]
	if isSpam {
		out.Fingerprint = m.Spam
		out.IsHeld = run.IsActive(now)
	}
	if out.IsHeld {
		isNewRun := run.Since == 0 || now.Sub(run.LastHeld) >= spamRunMemory
		if isNewRun {
			run.Since = now
			run.Notified = false
		}
		run.LastHeld = now
		out.StartsRun = isNewRun || !wasActive
	}
	return out, run.save(tx)
}

// MarkWanted records that staff have released a message that was held as spam. It no longer counts against its sender,
// and its recipients become known. fingerprint is added to SpamRun.Wanted, unless it is nil.
func MarkWanted(tx kv.Tx, now mail.Time, c Client, arrived mail.Time, fingerprint []byte, to []mail.Address) error {
	run, err := Reader{tx}.SpamRun(c)
	if err != nil {
		return err
	}
	for i := range run.Recent {
		if run.Recent[i].Arrived == arrived {
			run.Recent[i].IsSpam = false
		}
	}
	if len(fingerprint) > 0 {
		run.Wanted = append(run.Wanted[max(0, len(run.Wanted)+1-maxWantedTexts):], fingerprint)
	}
	row, err := tx.Get(clientKey(profilePrefix, c))
	if err != nil {
		return err
	}
	profile, _ := decodeProfile(row)
	for _, a := range to {
		if err := recordCorrespondent(tx, c, &profile, CorrespondentIDOf(a), now); err != nil {
			return err
		}
	}
	return run.save(tx)
}

// resetSpamRun applies an operator's rating to a sender's record. Safe ends the run, and the others revoke the released
// texts.
func resetSpamRun(tx kv.Tx, c Client, status Status) error {
	run, err := Reader{tx}.SpamRun(c)
	if err != nil || len(run.Recent)+len(run.Wanted) == 0 {
		return err
	}
	if status == Safe {
		run.Recent = nil
		run.LastHeld = 0 // so that the next run is reported
	} else {
		run.Wanted = nil
	}
	return run.save(tx)
}

// copySpamRun passes the recent and the released mail of a server on to its new address. Held mail keeps the old one.
func copySpamRun(tx kv.Tx, from, to Client) error {
	old, err := Reader{tx}.SpamRun(from)
	if err != nil || len(old.Recent)+len(old.Wanted) == 0 {
		return err
	}
	run, err := Reader{tx}.SpamRun(to)
	if err != nil {
		return err
	}
	run.Recent = old.Recent
	run.Wanted = old.Wanted
	return run.save(tx)
}

// SpamRunStep is a step that the leader has taken for a spam run. Exactly one of its times is set.
type SpamRunStep struct {
	Client Client `cbor:"1,keyasint"`

	Reported mail.Time `cbor:"2,keyasint,omitempty"` // the notice about the run with this Since is being queued
	Listed   mail.Time `cbor:"3,keyasint,omitempty"` // the notice about expired mail is being queued; see SpamRun.ListedUntil
	Cleared  mail.Time `cbor:"4,keyasint,omitempty"` // the sender had no held mail at this time
}

// Apply records the step. It fails with mail.NotFound if the step was already recorded or no longer applies.
func (s SpamRunStep) Apply(tx kv.Tx, now mail.Time) error {
	run, err := Reader{tx}.SpamRun(s.Client)
	switch {
	case err != nil:
		return err
	case s.Reported != 0 && s.Reported == run.Since && !run.Notified:
		run.Notified = true
	case s.Listed > run.ListedUntil:
		run.ListedUntil = s.Listed
	case s.Cleared > run.LastHeld && !run.IsActive(now):
		recent := slices.DeleteFunc(run.Recent, func(m recentMail) bool { return !m.counts(now) })
		run = SpamRun{Client: run.Client, Recent: recent, Wanted: run.Wanted}
	default:
		return mail.Failf(mail.NotFound, "the spam run of %s has changed", s.Client)
	}
	return run.save(tx)
}
