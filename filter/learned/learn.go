package learned

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxObservations is how much one Learn may bring beside words.
const MaxObservations = 2000

// Learn is what a node has observed in the last second.
type Learn struct {
	Greylist   []GreylistUpdate  `cbor:"1,keyasint,omitempty"`
	Recipients []RecipientUpdate `cbor:"2,keyasint,omitempty"`
	Servers    []ServerUpdate    `cbor:"3,keyasint,omitempty"`
	Harvest    []HarvestUpdate   `cbor:"4,keyasint,omitempty"`
	Samples    []Sample          `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Learn) NoResult() {}

// NumObservations is how much it brings beside words.
func (c *Learn) NumObservations() int {
	return len(c.Greylist) + len(c.Recipients) + len(c.Servers) + len(c.Harvest)
}

// OwnershipFunc says whether a domain is an account's, or whether there is the account, where domain
// is empty. What is about another is left out: it has been removed since it was observed.
type OwnershipFunc func(login mail.Login, domain mail.Domain) (bool, error)

// Apply adds it to what is remembered. The order in which nodes tell of one thing hardly
// matters: times decide, and counts add up. Only of what people say of a message the last counts.
// NotFound: one of them takes back what was not taught, and nothing was done.
func (c *Learn) Apply(tx kv.Tx, now mail.Time, owns OwnershipFunc) error {
	tokens := 0
	for _, t := range c.Samples {
		tokens += len(t.Tokens)
	}
	if c.NumObservations() > MaxObservations || tokens > MaxTokenBatch {
		return mail.Fail(mail.Invalid, fmt.Sprintf("too much training data: %d observations and %d tokens (limits %d and %d)", c.NumObservations(), tokens, MaxObservations, MaxTokenBatch))
	}
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	if err := applyOwned(c.Greylist, owns, func(a *GreylistUpdate) (mail.Login, mail.Domain) { return a.Login, "" }, w.updateGreylist); err != nil {
		return err
	}
	if err := applyOwned(c.Recipients, owns, func(a *RecipientUpdate) (mail.Login, mail.Domain) { return a.Login, a.Domain }, w.updateRecipient); err != nil {
		return err
	}
	if err := applyOwned(c.Servers, owns, func(s *ServerUpdate) (mail.Login, mail.Domain) { return s.Login, s.Domain }, w.updateServer); err != nil {
		return err
	}
	if err := applyOwned(c.Harvest, owns, func(t *HarvestUpdate) (mail.Login, mail.Domain) {
		if t.Login == sharedLogin {
			return sharedLogin, ""
		}
		return t.Login, mail.Domain(t.Key)
	}, w.updateHarvest); err != nil {
		return err
	}
	if err := applyOwned(c.Samples, owns, func(t *Sample) (mail.Login, mail.Domain) { return t.Login, "" }, w.train); err != nil {
		return err
	}
	return w.flush()
}

// applyOwned learns what is about somebody who is there.
func applyOwned[T any](items []T, owns OwnershipFunc, owner func(*T) (mail.Login, mail.Domain), apply func(T) error) error {
	for i := range items {
		login, domain := owner(&items[i])
		if login != sharedLogin {
			if ok, err := owns(login, domain); err != nil {
				return err
			} else if !ok {
				continue
			}
		}
		if err := apply(items[i]); err != nil {
			return err
		}
	}
	return nil
}
