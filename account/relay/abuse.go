package relay

import (
	"cmp"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxAbuseBatch is how many rows of each kind one Testify has.
const MaxAbuseBatch = 200

// RecordAbuse brings what the nodes have seen of customers' servers: what speaks against them, and
// what of their mail was refused.
type RecordAbuse struct {
	Observations []Observation `cbor:"1,keyasint,omitempty"`
	Thresholds   []Threshold   `cbor:"2,keyasint,omitempty"`
	Rejections   []Rejection   `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (RecordAbuse) Result() (_ []StatusChange) { return }

// Observation is evidence that a node has seen some times.
type Observation struct {
	Evidence Evidence `cbor:"1,keyasint"`
	Count    int      `cbor:"2,keyasint"`
}

// UnknownAddressSuffix ends the reply to a wrong password of a server that came from an address nobody knows as the customer's.
const UnknownAddressSuffix = ", from an address that is not known as the customer's"

// Rejection is what a client heard instead of "queued", one or many times.
type Rejection struct {
	Client Client       `cbor:"1,keyasint"`
	Reply  mail.Reply   `cbor:"2,keyasint"`
	From   mail.Address `cbor:"3,keyasint,omitempty"` // of the last
	To     mail.Address `cbor:"4,keyasint,omitempty"`
	Count  int          `cbor:"5,keyasint"`
	At     mail.Time    `cbor:"6,keyasint,omitempty"` // of the last, when it was written down
}

// maxRejections are kept of an account.
const maxRejections = 12

// StatusChange is a server whose status has become another.
type StatusChange struct {
	Client Client
	From   Status `cbor:"Was"`
	To     Status `cbor:"Is"`
	Reason string `cbor:"Why"`
}

// Apply does it for the accounts that there are.
func (c RecordAbuse) Apply(tx kv.Tx, now mail.Time, accountExists func(mail.Login) (bool, error)) ([]StatusChange, error) {
	if len(c.Observations) > MaxAbuseBatch || len(c.Rejections) > MaxAbuseBatch {
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("too many observations in one command: %d and %d (limit %d)", len(c.Observations), len(c.Rejections), MaxAbuseBatch))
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

// save writes it down beside the others of the account: equal words of a server stand there once.
func (r Rejection) save(tx kv.Tx, now mail.Time) error {
	all, err := (Reader{tx}).Rejections(r.Client.Login)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return err
	}
	r.At, r.Reply.Text = now, truncate(r.Reply.Text, maxDetailBytes)
	if i := slices.IndexFunc(all, func(o Rejection) bool { return o.Client == r.Client && o.isSimilar(&r) }); i >= 0 {
		r.Count += all[i].Count
		all = slices.Delete(all, i, i+1)
	}
	all = append([]Rejection{r}, all[:min(len(all), maxRejections-1)]...)
	return tx.Set(accountKey(rejectionPrefix, r.Client.Login), kv.Encode(all))
}

// isSimilar reports replies that say the same, perhaps with other numbers.
func (r *Rejection) isSimilar(o *Rejection) bool {
	return r.Reply.Code == o.Reply.Code && r.Reply.Status == o.Reply.Status && ReplyPattern(r.Reply.Text) == ReplyPattern(o.Reply.Text)
}

// ReplyPattern is a text without its numbers and addresses, by which equal ones are known.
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

// Rejections is what an account's servers heard lately, the latest first.
func (r Reader) Rejections(login mail.Login) ([]Rejection, error) {
	v, err := r.R.Get(accountKey(rejectionPrefix, login))
	if err != nil || v == nil {
		return nil, err
	}
	var all []Rejection
	if err := kv.Decode(v, &all); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the rejection records of account %s are damaged: %w", login, err)}
	}
	return all, nil
}

// MarkNotified notes that people hear of a server's status, which it has since then. mail.NotFound: it is
// another by now, or they have heard.
func MarkNotified(tx kv.Tx, c Client, since mail.Time) error {
	rep, _, err := loadReputation(tx, c)
	if err != nil {
		return err
	}
	if rep.Since != since || rep.Notified || rep.Status == Safe {
		return mail.Fail(mail.NotFound, fmt.Sprintf("no notification is pending for server %s (%s)", c, rep.Status))
	}
	rep.Notified = true
	return tx.Set(clientKey(reputationPrefix, c), kv.Encode(rep))
}

// SetStatus is an operator's word about a server. Suspect ends by itself, as it does by evidence.
type SetStatus struct {
	Client Client `cbor:"1,keyasint"`
	Status Status `cbor:"2,keyasint,omitempty"`
	Reason string `cbor:"3,keyasint,omitempty"`
	By     string `cbor:"4,keyasint"`
}

// NoResult implements command.WithoutResult.
func (SetStatus) NoResult() {}

// Apply does it, and gives what was.
func (c SetStatus) Apply(tx kv.Tx, now mail.Time) (old Status, err error) {
	if c.Status > Unsafe || len(c.Reason) > maxNoteBytes {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("invalid status %d, or the reason is too long: %d bytes (limit %d)", c.Status, len(c.Reason), maxNoteBytes))
	}
	rep, profile, err := loadReputation(tx, c.Client)
	if err != nil {
		return 0, err
	}
	old = rep.StatusAt(now)
	rep.setStatus(now, c.Status, cmp.Or(c.By, "an operator"), c.Reason)
	profile.suspectWindow, profile.count = window{}, 0 // what it has sent until now is no burst any more
	return old, putReputation(tx, rep, &profile)
}
