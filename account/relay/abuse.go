package relay

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxAbuseBatch is the maximum number of observations, and of rejections, in one RecordAbuse command.
const MaxAbuseBatch = 200

// RecordAbuse is the command that stores the abuse evidence and the rejections that a node has collected for
// customers' servers.
type RecordAbuse struct {
	Observations []Observation    `cbor:"1,keyasint,omitempty"`
	Thresholds   []Threshold      `cbor:"2,keyasint,omitempty"`
	Rejections   []RejectionCount `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (RecordAbuse) Result() (_ []StatusChange) { return }

// Observation is a piece of evidence and the number of times a node observed it.
type Observation struct {
	Evidence Evidence `cbor:"1,keyasint"`
	Count    int      `cbor:"2,keyasint"`
}

// RejectionCause is why a client received a negative reply.
type RejectionCause uint8

// The causes. The values are stored and must not change.
const (
	RejectedUnrecorded     RejectionCause = 0 // see legacy_text.go
	RejectedOther          RejectionCause = 1
	RejectedOpenCase       RejectionCause = 2 // an abuse case is open for the client's IP address
	RejectedUnknownAddress RejectionCause = 3 // a wrong password came from an IP address that is not known as the customer's
)

// ReasonOpenCase is the policy.Rejection.Reason for RejectedOpenCase.
const ReasonOpenCase = "relay_case"

// RejectionCount records a negative SMTP reply that a client received Count times.
type RejectionCount struct {
	Client Client       `cbor:"1,keyasint"`
	Reply  mail.Reply   `cbor:"2,keyasint"`
	From   mail.Address `cbor:"3,keyasint,omitempty"` // sender of the latest rejected message
	To     mail.Address `cbor:"4,keyasint,omitempty"`
	Count  int          `cbor:"5,keyasint"`
	At     mail.Time    `cbor:"6,keyasint,omitempty"` // when the latest occurrence was recorded

	StoredCause RejectionCause `cbor:"7,keyasint,omitempty"` // read it with Cause
}

// Cause returns why the client received the reply.
func (r *RejectionCount) Cause() RejectionCause {
	if r.StoredCause == RejectedUnrecorded {
		return legacyRejectionCause(r.Reply.Text)
	}
	return r.StoredCause
}

// ClearCauses removes the stored cause from each rejection.
func ClearCauses(rejections []RejectionCount) {
	for i := range rejections {
		rejections[i].StoredCause = RejectedUnrecorded
	}
}

// maxRejections is the number of rejections stored per account.
const maxRejections = 12

// StatusChange describes a change in a server's reputation status.
type StatusChange struct {
	Client Client
	From   Status `cbor:"Was"`
	To     Status `cbor:"Is"`
	Reason string `cbor:"Why"`
}

// Apply stores the observations and rejections and returns the resulting status changes. It skips entries whose
// account does not exist.
func (c RecordAbuse) Apply(tx kv.Tx, now mail.Time, accountExists func(mail.Login) (bool, error)) ([]StatusChange, error) {
	if len(c.Observations) > MaxAbuseBatch || len(c.Rejections) > MaxAbuseBatch {
		return nil, mail.Failf(mail.Invalid, "too many observations in one command: %d and %d (limit %d)", len(c.Observations), len(c.Rejections), MaxAbuseBatch)
	}
	var out []StatusChange
	for i := range c.Observations {
		e := &c.Observations[i].Evidence
		if ok, err := accountExists(e.Client.Login); err != nil {
			return nil, err
		} else if !ok || c.Observations[i].Count < 1 {
			continue
		}
		rep, profile, err := loadReputation(tx, e.Client)
		if err != nil {
			return nil, err
		}
		old := rep.StatusAt(now)
		if rep.applyEvidence(now, e, c.Observations[i].Count, c.Thresholds) {
			out = append(out, StatusChange{e.Client, old, rep.StatusAt(now), rep.Reason})
		}
		if err := putReputation(tx, rep, &profile); err != nil {
			return nil, err
		}
	}
	for i := range c.Rejections {
		r := &c.Rejections[i]
		if ok, err := accountExists(r.Client.Login); err != nil {
			return nil, err
		} else if !ok || r.Count < 1 {
			continue
		}
		if err := r.save(tx, now); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// save puts r at the front of the account's rejections. Similar replies to the same server are merged into one
// entry.
func (r RejectionCount) save(tx kv.Tx, now mail.Time) error {
	all, err := (Reader{tx}).Rejections(r.Client.Login)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	r.At, r.Reply.Text = now, mail.Shorten(r.Reply.Text, maxDetailBytes, "")
	if i := slices.IndexFunc(all, func(o RejectionCount) bool { return o.Client == r.Client && o.isSimilar(&r) }); i >= 0 {
		r.Count += all[i].Count
		all = slices.Delete(all, i, i+1)
	}
	all = append([]RejectionCount{r}, all[:min(len(all), maxRejections-1)]...)
	return tx.Set(accountKey(rejectionPrefix, r.Client.Login), kv.Encode(all))
}

// isSimilar reports whether the two replies differ at most in the numbers and addresses in their text.
func (r *RejectionCount) isSimilar(o *RejectionCount) bool {
	return r.Reply.Code == o.Reply.Code && r.Reply.Status == o.Reply.Status && ReplyPattern(r.Reply.Text) == ReplyPattern(o.Reply.Text)
}

// ReplyPattern returns text without digits and without addresses in angle brackets, so that similar replies compare
// equal.
func ReplyPattern(text string) string {
	b, inAddress := make([]byte, 0, len(text)), false
	for i := range len(text) {
		switch c := text[i]; {
		case c == '<':
			inAddress = true
		case c == '>':
			inAddress = false
		case !inAddress && (c < '0' || c > '9'):
			b = append(b, c)
		}
	}
	return string(b)
}

// Rejections returns the recent rejections of an account's servers, newest first.
func (r Reader) Rejections(login mail.Login) ([]RejectionCount, error) {
	v, err := r.R.Get(accountKey(rejectionPrefix, login))
	if err != nil || v == nil {
		return nil, err
	}
	var all []RejectionCount
	if err := kv.Decode(v, &all); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the rejection records of account %s are damaged: %w", login, err)}
	}
	return all, nil
}

// MarkNotified records that a notice is being sent for the server status that began at since. It fails with
// mail.NotFound if the status has changed in the meantime or the notice was already sent.
func MarkNotified(tx kv.Tx, c Client, since mail.Time) error {
	rep, _, err := loadReputation(tx, c)
	if err != nil {
		return err
	}
	if rep.Since != since || rep.Notified || rep.Status == Safe {
		return mail.Failf(mail.NotFound, "no notification is pending for server %s (%s)", c, rep.Status)
	}
	rep.Notified = true
	return tx.Set(clientKey(reputationPrefix, c), kv.Encode(rep))
}

// SetStatus is the command with which an operator sets a server's status. Suspect expires after SuspectTTL, just as
// when it results from evidence.
type SetStatus struct {
	Client Client `cbor:"1,keyasint"`
	Status Status `cbor:"2,keyasint,omitempty"`
	Reason string `cbor:"3,keyasint,omitempty"`
	By     string `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (SetStatus) NoResult() {}

// Apply sets the status and returns the previous one. Setting a suspect server to Suspect extends that status, and
// exempts no further recipients from throttling. Setting Safe restarts the count of unknown recipients.
func (c SetStatus) Apply(tx kv.Tx, now mail.Time) (old Status, err error) {
	if old, err = c.apply(tx, now, true); err != nil {
		return old, err
	}
	if err := resetSpamRun(tx, c.Client, c.Status); err != nil || c.Status != Safe {
		return old, err
	}
	return old, tx.Delete(clientKey(unknownRecipientsPrefix, c.Client))
}

// ApplyLegacy is Apply for log entries from before ReputationVersion.
func (c SetStatus) ApplyLegacy(tx kv.Tx, now mail.Time) (old Status, err error) {
	return c.apply(tx, now, false)
}

func (c SetStatus) apply(tx kv.Tx, now mail.Time, keepSuspectSince bool) (old Status, err error) {
	if c.Status > Unsafe || len(c.Reason) > maxNoteBytes {
		return 0, mail.Failf(mail.Invalid, "invalid status %d, or the reason is too long: %d bytes (limit %d)", c.Status, len(c.Reason), maxNoteBytes)
	}
	rep, profile, err := loadReputation(tx, c.Client)
	if err != nil {
		return 0, err
	}
	old = rep.StatusAt(now)
	since := rep.Since
	rep.setStatus(now, c.Status, cmp.Or(c.By, "an operator"), c.Reason)
	if keepSuspectSince && old == Suspect && c.Status == Suspect {
		rep.Since = since
	}
	profile.suspectWindow, profile.count = window{}, 0 // mail sent so far no longer counts toward a burst
	return old, putReputation(tx, rep, &profile)
}
