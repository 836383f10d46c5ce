package votes

import (
	"errors"
	"slices"

	"bsmtpd/filter/classifier"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxBallots is the number of ballots in one Cast.
const MaxBallots = 100

// sweptPerCast is the number of other customers whose expired votes each Cast deletes. One Cast adds at most one
// customer, so expired votes cannot accumulate.
const sweptPerCast = 2

// Cast is the command that records a login's reports. Each replaces the login's earlier vote on the same message, so the
// command can be repeated.
type Cast struct {
	Login    mail.Login `cbor:"1,keyasint"`
	Ballots  []Ballot   `cbor:"2,keyasint"`
	Personal bool       `cbor:"3,keyasint,omitempty"` // as in Vote
	By       string     `cbor:"4,keyasint,omitempty"` // empty if no audit record is needed
}

// Ballot is one report of a Cast. The fields are as in Vote.
type Ballot struct {
	Fingerprint []byte  `cbor:"1,keyasint"`
	Message     mail.ID `cbor:"2,keyasint,omitempty"`
	Spam        bool    `cbor:"3,keyasint,omitempty"`
	Withdraw    bool    `cbor:"4,keyasint,omitempty"` // only deletes the earlier vote
}

// String describes the ballot for the audit log.
func (b Ballot) String() string {
	label := "not spam"
	switch {
	case b.Withdraw:
		label = "withdrawn"
	case b.Spam:
		label = "spam"
	}
	return label + ": message " + b.Message.String()
}

// NoResult implements command.WithoutResult.
func (Cast) NoResult() {}

// Apply stores the votes. customer is the account that c.Login is or belongs to.
func (c Cast) Apply(tx kv.Tx, now mail.Time, customer mail.Login) error {
	if len(c.Ballots) > MaxBallots {
		return mail.Failf(mail.Invalid, "cannot record %d reports at once (limit %d)", len(c.Ballots), MaxBallots)
	}
	for _, b := range c.Ballots {
		if _, ok := classifier.ParseCompactFingerprint(b.Fingerprint); !ok {
			return mail.Failf(mail.Invalid, "message %s has no valid fingerprint", b.Message)
		}
	}
	w, err := newWriter(tx)
	if err != nil {
		return err
	}
	old, err := Reader{R: tx}.Votes(customer)
	if err != nil {
		return err
	}
	votes := withoutExpired(old, now)
	for _, b := range c.Ballots {
		votes = c.record(votes, b, now)
	}
	othersVotes := max(0, w.totals.Votes-len(old))
	limit := min(MaxPerCustomer, max(MaxTotal-othersVotes, len(old), minPerCustomer))
	if err := w.put(customer, len(old), votes[max(0, len(votes)-limit):]); err != nil {
		return err
	}
	if err := w.sweep(now); err != nil {
		return err
	}
	return w.flush()
}

// record returns votes with the effect of one ballot.
func (c *Cast) record(votes []Vote, b Ballot, now mail.Time) []Vote {
	vote := Vote{Login: c.Login, Fingerprint: b.Fingerprint, Message: b.Message, Spam: b.Spam, At: now, Personal: c.Personal}
	if earlier := Find(votes, c.Login, b.Fingerprint); earlier != nil && earlier.Spam == b.Spam {
		vote.Personal = vote.Personal || earlier.Personal
	}
	votes = slices.DeleteFunc(votes, func(v Vote) bool { return v.isOn(c.Login, b.Fingerprint) })
	if b.Withdraw {
		return votes
	}
	return append(votes, vote)
}

// Forget is the command that deletes the votes of an account and its user mailboxes, or of one user mailbox.
type Forget struct {
	Login mail.Login `cbor:"1,keyasint"`
	By    string     `cbor:"2,keyasint"`
}

// Result implements command.WithResult.
func (Forget) Result() (_ int) { return }

// Apply deletes the votes and returns their number. customer is the account that c.Login is or belongs to.
func (c Forget) Apply(tx kv.Tx, customer mail.Login) (int, error) {
	old, err := Reader{R: tx}.Votes(customer)
	if err != nil {
		return 0, err
	}
	if len(old) == 0 { // the record may be undecodable
		return 0, tx.Delete(customerKey(customer))
	}
	var kept []Vote
	if c.Login != customer {
		kept = slices.DeleteFunc(slices.Clone(old), func(v Vote) bool { return v.Login == c.Login })
	}
	if len(kept) == len(old) {
		return 0, nil
	}
	w, err := newWriter(tx)
	if err != nil {
		return 0, err
	}
	if err := w.put(customer, len(old), kept); err != nil {
		return 0, err
	}
	return len(old) - len(kept), w.flush()
}

func withoutExpired(votes []Vote, now mail.Time) []Vote {
	return slices.DeleteFunc(slices.Clone(votes), func(v Vote) bool { return v.IsExpired(now) })
}

// writer changes customers' votes, and keeps Totals and the change log in step.
type writer struct {
	tx     kv.Tx
	totals Totals
}

func newWriter(tx kv.Tx) (*writer, error) {
	totals, err := Reader{R: tx}.Totals()
	return &writer{tx: tx, totals: totals}, err
}

// put replaces the votes of a customer, who had oldCount of them.
func (w *writer) put(customer mail.Login, oldCount int, votes []Vote) error {
	w.totals.Votes = max(0, w.totals.Votes-oldCount) + len(votes)
	w.totals.Seq++
	logErr := w.tx.Set(changeKey(w.totals.Seq), []byte(customer))
	if len(votes) == 0 {
		return errors.Join(logErr, w.tx.Delete(customerKey(customer)))
	}
	return errors.Join(logErr, customerTable.Put(w.tx, customerKey(customer), customerVotes{Votes: votes}))
}

// sweep deletes the expired votes of the next customers, and starts again after the last one.
func (w *writer) sweep(now mail.Time) (err error) {
	var next []customerVotes
	for c := range customerTable.ScanAfter(w.tx, string(w.totals.Swept), &err) {
		if next = append(next, c); len(next) == sweptPerCast {
			break
		}
	}
	if err != nil {
		return err
	}
	w.totals.Swept = ""
	if len(next) == sweptPerCast {
		w.totals.Swept = next[sweptPerCast-1].Customer
	}
	for _, c := range next {
		if kept := withoutExpired(c.Votes, now); len(kept) < len(c.Votes) {
			err = errors.Join(err, w.put(c.Customer, len(c.Votes), kept))
		}
	}
	return err
}

func (w *writer) flush() error { return totalsTable.Put(w.tx, []byte(totalsKey), w.totals) }
