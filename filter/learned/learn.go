package learned

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxNotes is how much one Learn may bring beside words.
const MaxNotes = 2000

// Learn is what a node has observed in the last second.
type Learn struct {
	Attempts  []Attempt `cbor:"1,keyasint,omitempty"`
	Addresses []Address `cbor:"2,keyasint,omitempty"`
	Shown     []Shown   `cbor:"3,keyasint,omitempty"`
	Tries     []Tries   `cbor:"4,keyasint,omitempty"`
	Taught    []Taught  `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Learn) NoResult() {}

// Notes is how much it brings beside words.
func (c *Learn) Notes() int {
	return len(c.Attempts) + len(c.Addresses) + len(c.Shown) + len(c.Tries)
}

// Whose says whether a domain is an account's, or whether there is the account, where domain
// is empty. What is about another is left out: it has been removed since it was observed.
type Whose func(login mail.Login, domain mail.Domain) (bool, error)

// Apply adds it to what is remembered. The order in which nodes tell of one thing hardly
// matters: times decide, and counts add up. Only of what people say of a message the last counts.
// NotFound: one of them takes back what was not taught, and nothing was done.
func (c *Learn) Apply(tx kv.Tx, now mail.Time, whose Whose) error {
	words := 0
	for _, t := range c.Taught {
		words += len(t.Marks)
	}
	if c.Notes() > MaxNotes || words > MaxLesson {
		return mail.Fail(mail.Invalid, fmt.Sprintf("too much training data: %d observations and %d tokens (limits %d and %d)", c.Notes(), words, MaxNotes, MaxLesson))
	}
	b, err := open(tx, now)
	if err != nil {
		return err
	}
	if err := each(c.Attempts, whose, func(a *Attempt) (mail.Login, mail.Domain) { return a.Login, "" }, b.attempt); err != nil {
		return err
	}
	if err := each(c.Addresses, whose, func(a *Address) (mail.Login, mail.Domain) { return a.Login, a.Domain }, b.heard); err != nil {
		return err
	}
	if err := each(c.Shown, whose, func(s *Shown) (mail.Login, mail.Domain) { return s.Login, s.Domain }, b.shown); err != nil {
		return err
	}
	if err := each(c.Tries, whose, func(t *Tries) (mail.Login, mail.Domain) {
		if t.Login == shared {
			return shared, ""
		}
		return t.Login, mail.Domain(t.Of)
	}, b.tries); err != nil {
		return err
	}
	if err := each(c.Taught, whose, func(t *Taught) (mail.Login, mail.Domain) { return t.Login, "" }, b.taught); err != nil {
		return err
	}
	return b.close()
}

// each learns what is about somebody who is there.
func each[T any](all []T, whose Whose, about func(*T) (mail.Login, mail.Domain), learn func(T) error) error {
	for i := range all {
		login, domain := about(&all[i])
		if login != shared {
			if is, err := whose(login, domain); err != nil {
				return err
			} else if !is {
				continue
			}
		}
		if err := learn(all[i]); err != nil {
			return err
		}
	}
	return nil
}
