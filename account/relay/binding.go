package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// BindingVersion is the protocol version that introduced Binding.
const BindingVersion = 25

// Binding preserves the intended mailbox of a destination when its forward is edited or leaves the cluster. Only an address
// that a mailbox has lost needs one.
type Binding struct {
	Since   mail.Time               `cbor:"1,keyasint"`           // earlier losses of the address do not count
	Removed *directory.FormerHolder `cbor:"2,keyasint,omitempty"` // the mailbox of a destination that was removed by then
}

// Bindings holds the bindings of a forward by normalized destination.
type Bindings map[mail.Address]Binding

// Bind sets c.Bindings, so that the destinations that the forward already has keep their intended mailbox. New destinations
// and those in resume are for their present recipient. The proposer calls it, because only a node knows the tag delimiters.
func (c *PutForward) Bind(dir directory.Reader, now mail.Time, resume ...mail.Address) error {
	c.Bindings = nil
	c.Resumed = resume
	old, updated, err := c.Plan(dir.R, now)
	if err != nil {
		return err
	}
	if len(resume) == 0 && updated.SameSettings(old) {
		return nil
	}
	if old == nil {
		old = &Forward{}
	}
	c.Bindings, err = old.bind(dir, updated.To, resume)
	return err
}

// NeedsResume reports whether the normalized destination to is removed. It fails with mail.Invalid if resuming it would
// reach no new recipient.
func (f *Forward) NeedsResume(dir directory.Reader, to mail.Address) (bool, error) {
	i := slices.IndexFunc(f.To, func(a mail.Address) bool { return NormalizeAddress(a) == to })
	if i < 0 {
		return false, mail.Failf(mail.Invalid, "%s is not a destination of this forward; add it instead", to)
	}
	d, err := dir.Lookup(to)
	if err != nil {
		return false, err
	}
	h, err := readAddressHistory(dir, to, d)
	if err != nil {
		return false, err
	}
	state, err := f.stateOf(dir, f.To[i], h)
	if err != nil {
		return false, err
	}
	hasRecipient := h.mailbox() != nil || h.current.IsAssigned() || h.forward != nil
	needsRecipient := f.Group || h.current.InMailbox() || h.current.Kind == directory.NoSuchMailbox
	switch {
	case f.Group && !f.IsOwn(d):
		return false, mail.Failf(mail.Invalid, "%s cannot be a member, because it has left account %s", to, f.Login)
	case !state.isRemoved:
		return false, nil
	case needsRecipient && !hasRecipient:
		return false, mail.Failf(mail.Invalid, "no mailbox has the address %s; recover or add its mailbox first", to)
	}
	return true, nil
}

// bind returns the bindings for a forward that replaces f and has the given destinations, or nil if it needs none.
func (f *Forward) bind(dir directory.Reader, destinations, resume []mail.Address) (Bindings, error) {
	kept := map[mail.Address]bool{}
	for _, to := range f.To {
		kept[NormalizeAddress(to)] = true
	}
	for _, to := range resume {
		delete(kept, NormalizeAddress(to))
	}
	bindings := Bindings{}
	for _, to := range destinations {
		h, err := addressHistoryIgnoringDamage(dir, to)
		if err != nil {
			return nil, err
		}
		state, err := f.stateOf(dir, to, h)
		if err != nil {
			return nil, err
		}
		name := NormalizeAddress(to)
		b := Binding{Since: f.Bindings[name].Since}
		if n := len(h.former); n > 0 {
			b.Since = max(b.Since, h.former[n-1].Until+1)
		}
		switch {
		case !kept[name]: // new or resumed, so no former holder counts
		case state.isRemoved:
			b.Removed = state.intended
		case state.intended != nil:
			b.Since = state.intended.Until
		}
		if b != (Binding{}) {
			bindings[name] = b
		}
	}
	if len(bindings) == 0 {
		return nil, nil
	}
	return bindings, nil
}

// withoutHistory returns a forward that skips the removed destinations of f without the help of dir's former holders. If
// it cannot have bindings, it omits these destinations, and is nil if no other is left.
func (f *Forward) withoutHistory(dir directory.Reader, withBindings bool) (*Forward, error) {
	bindings, err := f.bind(dir, f.To, nil)
	if err != nil {
		return nil, err
	}
	out := *f
	if withBindings {
		out.Bindings = bindings
		return &out, nil
	}
	out.Bindings = nil
	out.To = slices.DeleteFunc(slices.Clone(f.To), func(to mail.Address) bool { return bindings[NormalizeAddress(to)].Removed != nil })
	if len(out.To) == 0 {
		return nil, nil
	}
	return &out, nil
}
