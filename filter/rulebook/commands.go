package rulebook

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Add is the command that creates a rule. Its Spec must come from Normalize.
type Add struct {
	Spec     Spec          `cbor:"1,keyasint"`
	By       string        `cbor:"2,keyasint"`
	Reason   string        `cbor:"3,keyasint"`
	Lifetime time.Duration `cbor:"4,keyasint,omitempty"` // 0 if the rule never expires
}

// Result implements command.WithResult.
func (Add) Result() (_ Rule) { return }

// Apply creates the rule and returns it. It fails with mail.Exists if an identical rule is active.
func (c Add) Apply(tx kv.Tx, now mail.Time) (Rule, error) {
	if err := c.Spec.validate(); err != nil {
		return Rule{}, err
	}
	if err := checkText(c.Reason); err != nil {
		return Rule{}, mail.InvalidField("reason", "%v; describe why the rule is needed", err)
	}
	rules, _, err := Reader{R: tx}.Rules()
	if err != nil {
		return Rule{}, err
	}
	r := Rule{ID: 1, Spec: c.Spec, By: c.By, Reason: c.Reason, At: now, Until: expiryTime(now, c.Lifetime)}
	for _, o := range rules {
		if o.Spec == c.Spec && o.IsActive(now) {
			return Rule{}, mail.Failf(mail.Exists, "%s, added by %s, is identical; to extend it, run: bsmtpd rule extend %d --for 1d", o.ID, o.By, o.ID)
		}
		r.ID = o.ID + 1
	}
	if len(rules) >= MaxRules {
		return Rule{}, mail.Failf(mail.Limit, "the limit of %d rules has been reached; remove some, or use the blocklist for senders and clients: bsmtpd block add", len(rules))
	}
	last, err := Reader{R: tx}.LastID()
	if err != nil {
		return Rule{}, err
	}
	r.ID = max(r.ID, last+1)
	if !r.Spec.Action.HoldsMail() {
		r.Stage = StageApplied
	}
	return r, errors.Join(tx.Set([]byte(lastIDKey), recordKey("", r.ID)), putRule(tx, &r))
}

func expiryTime(now mail.Time, lifetime time.Duration) mail.Time {
	if lifetime == 0 {
		return 0
	}
	return now.Add(lifetime)
}

// getActiveRule reads a rule. It fails with mail.Conflict if the rule has ended.
func getActiveRule(tx kv.Tx, id ID, now mail.Time) (Rule, error) {
	r, err := Reader{R: tx}.Rule(id)
	if err == nil && !r.IsActive(now) {
		text := id.String() + " has ended"
		if r.Spec.Action == Hold {
			text += fmt.Sprintf(", but remains listed while it holds mail; run: bsmtpd rule release %d", id)
		}
		err = mail.Fail(mail.Conflict, text)
	}
	return r, err
}

// Extend is the command that gives an active rule a new lifetime, counted from now.
type Extend struct {
	ID       ID            `cbor:"1,keyasint"`
	By       string        `cbor:"2,keyasint"`
	Lifetime time.Duration `cbor:"3,keyasint,omitempty"` // 0 if the rule never expires
}

// Result implements command.WithResult.
func (Extend) Result() (_ Rule) { return }

// Apply sets the new expiry time and returns the rule before and after the change.
func (c Extend) Apply(tx kv.Tx, now mail.Time) (old, updated Rule, err error) {
	if old, err = getActiveRule(tx, c.ID, now); err != nil {
		return old, updated, err
	}
	updated = old
	updated.Until = expiryTime(now, c.Lifetime)
	return old, updated, putRule(tx, &updated)
}

// Remove is the command that ends a rule immediately.
type Remove struct {
	ID     ID     `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Remove) Result() (_ Rule) { return }

// Apply ends the rule and returns it. A damaged rule's action is unknown, so it is treated as a hold rule and its
// mail stays on hold.
func (c Remove) Apply(tx kv.Tx, now mail.Time) (Rule, error) {
	r, err := getActiveRule(tx, c.ID, now)
	if mail.IsUndecodable(err) {
		r, err = Rule{ID: c.ID, Spec: Spec{Action: Hold}, By: c.By, Reason: "it was damaged", At: now}, nil
	}
	if err != nil {
		return r, err
	}
	r.Stage, r.Until = StageEnded, now
	return r, putRule(tx, &r)
}

// Advance is the command by which the leader moves a rule to a later stage.
type Advance struct {
	ID ID    `cbor:"1,keyasint"`
	To Stage `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Advance) NoResult() {}

// Apply advances the rule and returns it with its statistics. It fails with mail.Conflict if the transition is
// invalid at now, the time of the log entry.
func (c Advance) Apply(tx kv.Tx, now mail.Time) (Rule, Stats, error) {
	r, err := Reader{R: tx}.Rule(c.ID)
	if err != nil {
		return r, Stats{}, err
	}
	if c.To <= r.Stage || c.To > StageDeleted || c.To == StageEnded && r.IsActive(now) || c.To == StageDeleted && r.Stage != StageEnded {
		return r, Stats{}, mail.Failf(mail.Conflict, "%s cannot go from stage %d to %d", c.ID, r.Stage, c.To)
	}
	stats, err := Reader{R: tx}.Stats(c.ID)
	if err != nil {
		return r, stats, err
	}
	if r.Reopened {
		r.Reopened = false
		return r, stats, putRule(tx, &r)
	}
	if r.Stage = c.To; c.To == StageDeleted {
		return r, stats, deleteRule(tx, c.ID)
	}
	return r, stats, putRule(tx, &r)
}

// EndAccountRules ends and returns the rules that refer to a deleted account, so that they do not apply to a later
// account with the same login. Suspend rules become hold rules, so that deleting the account does not release the
// mail that it sent.
func EndAccountRules(tx kv.Tx, now mail.Time, login mail.Login) (ended []Rule, err error) {
	rules, _, err := Reader{R: tx}.Rules()
	for _, r := range rules {
		if err != nil || !r.IsActive(now) || !r.IsOfAccount(login) {
			continue
		}
		if r.Stage, r.Until = StageEnded, now; r.Spec.Action == Suspend {
			r.Spec.Action = Hold
		}
		ended, err = append(ended, r), putRule(tx, &r)
	}
	return ended, err
}

// CountRejections is the command that adds the rejections counted by one node to the rules' statistics.
type CountRejections struct {
	Counts []RejectionCount `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (CountRejections) NoResult() {}

// RejectionCount is the number of rejections caused by one rule.
type RejectionCount struct {
	ID    ID    `cbor:"1,keyasint"`
	Count int64 `cbor:"2,keyasint"`
}

// Apply adds the counts. It skips rules that no longer exist.
func (c CountRejections) Apply(tx kv.Tx, now mail.Time) error {
	for _, rc := range c.Counts {
		r, ok, err := lookupRule(tx, rc.ID)
		if ok {
			err = r.addRejections(tx, now, rc.Count)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *Rule) addRejections(tx kv.Tx, now mail.Time, n int64) error {
	return updateStats(tx, r.ID, func(stats *Stats) {
		if stats.Last = now; r.Spec.Action == Limit {
			stats.Deferred += n
		} else {
			stats.Matched += n
		}
	})
}

// lookupRule reads a rule that need not exist. If the rule is missing or undecodable, ok is false and err is nil.
func lookupRule(tx kv.Tx, id ID) (r Rule, ok bool, err error) {
	r, err = Reader{R: tx}.Rule(id)
	if mail.KindOf(err) == mail.NotFound || mail.IsUndecodable(err) {
		return r, false, nil
	}
	return r, err == nil, err
}

// IsOfAccount reports whether the rule matches only the mail of one account.
func (r *Rule) IsOfAccount(login mail.Login) bool {
	c := &r.Spec.When
	return c.Account == login || c.Route == "account/"+string(login) || c.Route == "mailbox/"+string(login)
}

// Import stores a rule of an account that comes from another cluster, and returns its new ID.
func Import(tx kv.Tx, now mail.Time, r Rule) (ID, error) {
	added, err := Add{Spec: r.Spec, By: r.By, Reason: r.Reason}.Apply(tx, now)
	if err != nil {
		return 0, err
	}
	r.ID = added.ID
	return r.ID, putRule(tx, &r)
}

// DetachHold turns the hold of a rule that does not exist in this cluster into one that an operator releases.
func DetachHold(h *spool.Hold) {
	h.By += " of the previous cluster"
	h.Reason = heldReason
	h.Rule = 0
}
