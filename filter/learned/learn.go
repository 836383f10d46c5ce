package learned

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxObservations is the maximum number of updates in one Learn command, excluding training samples.
const MaxObservations = 2000

// Learn is the command that replicates a node's observations of about the last second, and training samples.
type Learn struct {
	Greylist   []GreylistUpdate  `cbor:"1,keyasint,omitempty"`
	Recipients []RecipientUpdate `cbor:"2,keyasint,omitempty"`
	Servers    []ServerUpdate    `cbor:"3,keyasint,omitempty"`
	Harvest    []HarvestUpdate   `cbor:"4,keyasint,omitempty"`
	Samples    []Sample          `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Learn) NoResult() {}

// NumObservations returns the number of updates in c, excluding training samples.
func (c *Learn) NumObservations() int {
	return len(c.Greylist) + len(c.Recipients) + len(c.Servers) + len(c.Harvest)
}

// OwnershipFunc reports whether an account owns a domain or, if domain is empty, whether the account exists.
// Updates for which it is false are skipped, because the account or domain was removed after the observation.
type OwnershipFunc func(login mail.Login, domain mail.Domain) (bool, error)

// Apply merges the updates into the state. Their order across nodes hardly matters, because timestamps decide and
// counts add up. The exception is training, where a message's last label wins. If a sample undoes training that
// never took place, the whole command fails with mail.NotFound.
func (c *Learn) Apply(tx kv.Tx, now mail.Time, owns OwnershipFunc) error {
	tokens := 0
	for _, t := range c.Samples {
		tokens += len(t.Tokens)
	}
	if c.NumObservations() > MaxObservations || tokens > MaxTokenBatch {
		return mail.Failf(mail.Invalid, "too much training data: %d observations and %d tokens (limits %d and %d)", c.NumObservations(), tokens, MaxObservations, MaxTokenBatch)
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

// LearnSenders is the command that replicates a node's recent observations about senders.
type LearnSenders struct {
	Votes          []Vote                `cbor:"1,keyasint,omitempty"`
	Correspondents []CorrespondentUpdate `cbor:"2,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (LearnSenders) NoResult() {}

// NumObservations returns the number of updates in c.
func (c *LearnSenders) NumObservations() int { return len(c.Votes) + len(c.Correspondents) }

// Apply merges the updates into the state, in order.
func (c *LearnSenders) Apply(tx kv.Tx, now mail.Time, owns OwnershipFunc) error {
	if c.NumObservations() > MaxObservations {
		return mail.Failf(mail.Invalid, "too many observations about senders: %d (limit %d)", c.NumObservations(), MaxObservations)
	}
	w, err := newWriter(tx, now)
	if err != nil {
		return err
	}
	if err := applyOwned(c.Votes, owns, func(v *Vote) (mail.Login, mail.Domain) { return v.Login, "" }, w.vote); err != nil {
		return err
	}
	if err := applyOwned(c.Correspondents, owns, func(u *CorrespondentUpdate) (mail.Login, mail.Domain) { return u.Login, "" }, w.updateCorrespondent); err != nil {
		return err
	}
	return w.flush()
}

// applyOwned applies the items that are shared, or whose account and domain still exist.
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
