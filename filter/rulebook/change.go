package rulebook

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Add makes a rule of terms that Check has given.
type Add struct {
	Terms  Terms         `cbor:"1,keyasint"`
	By     string        `cbor:"2,keyasint"`
	Reason string        `cbor:"3,keyasint"`
	Life   time.Duration `cbor:"4,keyasint,omitempty"` // 0: it does not end by itself
}

// Result implements command.WithResult.
func (Add) Result() (_ Rule) { return }

// Apply does it. mail.Exists: a rule in force says the same.
func (c Add) Apply(tx kv.Tx, now mail.Time) (Rule, error) {
	if err := c.Terms.possible(); err != nil {
		return Rule{}, err
	}
	if err := checkText(c.Reason); err != nil {
		return Rule{}, invalid("reason: %v; describe why the rule is needed", err)
	}
	all, _, err := Reader{R: tx}.Rules()
	if err != nil {
		return Rule{}, err
	}
	r := Rule{ID: 1, Terms: c.Terms, By: c.By, Reason: c.Reason, At: now, Until: end(now, c.Life)}
	for _, o := range all {
		if o.Terms == c.Terms && o.InForce(now) {
			return Rule{}, mail.Fail(mail.Exists, fmt.Sprintf("%s, added by %s, is identical; to extend it, run: bsmtpd rule extend %d --for 1d", o.ID, o.By, o.ID))
		}
		r.ID = o.ID + 1
	}
	if len(all) >= MaxRules {
		return Rule{}, mail.Fail(mail.Limit, fmt.Sprintf("the limit of %d rules has been reached; remove some, or use the blocklist for senders and clients: bsmtpd block add", len(all)))
	}
	last, err := Reader{R: tx}.Newest()
	if err != nil {
		return Rule{}, err
	}
	r.ID = max(r.ID, last+1)
	if !r.Terms.Action.Keeps() {
		r.Stage = Caught
	}
	return r, errors.Join(tx.Set([]byte(lastKey), key("", r.ID)), put(tx, &r))
}

func end(now mail.Time, life time.Duration) mail.Time {
	if life == 0 {
		return 0
	}
	return now.Add(life)
}

// inForce reads a rule that has not ended; mail.Conflict: it has.
func inForce(tx kv.Tx, id ID, now mail.Time) (Rule, error) {
	r, err := Reader{R: tx}.Rule(id)
	if err == nil && !r.InForce(now) {
		text := id.String() + " has ended"
		if r.Terms.Action == Hold {
			text += fmt.Sprintf(", but remains listed while it holds mail; run: bsmtpd rule release %d", id)
		}
		err = mail.Fail(mail.Conflict, text)
	}
	return r, err
}

// Extend gives a rule in force another end, counted from now.
type Extend struct {
	ID   ID            `cbor:"1,keyasint"`
	By   string        `cbor:"2,keyasint"`
	Life time.Duration `cbor:"3,keyasint,omitempty"` // as in Add
}

// Result implements command.WithResult.
func (Extend) Result() (_ Rule) { return }

// Apply does it.
func (c Extend) Apply(tx kv.Tx, now mail.Time) (was, is Rule, err error) {
	if was, err = inForce(tx, c.ID, now); err != nil {
		return was, is, err
	}
	is = was
	is.Until = end(now, c.Life)
	return was, is, put(tx, &is)
}

// Remove ends a rule now.
type Remove struct {
	ID     ID     `cbor:"1,keyasint"`
	By     string `cbor:"2,keyasint"`
	Reason string `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Remove) Result() (_ Rule) { return }

// Apply does it. Of a damaged rule nobody knows what it was, so what it keeps stays.
func (c Remove) Apply(tx kv.Tx, now mail.Time) (Rule, error) {
	r, err := inForce(tx, c.ID, now)
	if Undecodable(err) {
		r, err = Rule{ID: c.ID, Terms: Terms{Action: Hold}, By: c.By, Reason: "it was damaged", At: now}, nil
	}
	if err != nil {
		return r, err
	}
	r.Stage, r.Until = Ended, now
	return r, put(tx, &r)
}

// Advance is the leader's word that a rule has come to a stage.
type Advance struct {
	ID ID    `cbor:"1,keyasint"`
	To Stage `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Advance) NoResult() {}

// Apply does it, and gives the rule with what it has done. mail.Conflict: it is not so, by the time of the log.
func (c Advance) Apply(tx kv.Tx, now mail.Time) (Rule, Tally, error) {
	r, err := Reader{R: tx}.Rule(c.ID)
	if err != nil {
		return r, Tally{}, err
	}
	if c.To <= r.Stage || c.To > Gone || c.To == Ended && r.InForce(now) || c.To == Gone && r.Stage != Ended {
		return r, Tally{}, mail.Fail(mail.Conflict, fmt.Sprintf("%s cannot go from stage %d to %d", c.ID, r.Stage, c.To))
	}
	t, err := Reader{R: tx}.Tally(c.ID)
	if err != nil {
		return r, t, err
	}
	if r.Reopened {
		r.Reopened = false
		return r, t, put(tx, &r)
	}
	if r.Stage = c.To; c.To == Gone {
		return r, t, drop(tx, c.ID)
	}
	return r, t, put(tx, &r)
}

// Forget ends the rules about an account that is removed, and gives them: the next of that name is somebody else.
// What he has sent does not leave because he does, so what was suspended is held.
func Forget(tx kv.Tx, now mail.Time, login mail.Login) (ended []Rule, err error) {
	all, _, err := Reader{R: tx}.Rules()
	for _, r := range all {
		if c := &r.Terms.When; err != nil || !r.InForce(now) || c.Account != login && c.Route != "account/"+string(login) && c.Route != "mailbox/"+string(login) {
			continue
		}
		if r.Stage, r.Until = Ended, now; r.Terms.Action == Suspend {
			r.Terms.Action = Hold
		}
		ended, err = append(ended, r), put(tx, &r)
	}
	return ended, err
}

// Count adds the refusals that a node has gathered.
type Count struct {
	Of []Refused `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Count) NoResult() {}

// Refused is how often a rule was the reason.
type Refused struct {
	ID    ID    `cbor:"1,keyasint"`
	Times int64 `cbor:"2,keyasint"`
}

// Apply does it for the rules that are still there.
func (c Count) Apply(tx kv.Tx, now mail.Time) error {
	for _, one := range c.Of {
		r, ok, err := there(tx, one.ID)
		if ok {
			err = r.refused(tx, now, one.Times)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *Rule) refused(tx kv.Tx, now mail.Time, times int64) error {
	return tally(tx, r.ID, func(t *Tally) {
		if t.Last = now; r.Terms.Action == Limit {
			t.PutOff += times
		} else {
			t.Matched += times
		}
	})
}

// there reads a rule of which it is no fault that it has gone.
func there(tx kv.Tx, id ID) (r Rule, ok bool, err error) {
	r, err = Reader{R: tx}.Rule(id)
	if mail.KindOf(err) == mail.NotFound || Undecodable(err) {
		return r, false, nil
	}
	return r, err == nil, err
}
