package relay

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// BindingVersion is the protocol version that introduced Binding.
const BindingVersion = 25

// Binding preserves which mailbox a destination means when its forward is edited or leaves the cluster. Only an address
// that a mailbox has lost needs one.
type Binding struct {
	Since   mail.Time               `cbor:"1,keyasint"`           // earlier losses of the address do not count
	Removed *directory.FormerHolder `cbor:"2,keyasint,omitempty"` // the mailbox of a destination that was removed by then
}

// Bindings holds the bindings of a forward by normalized destination.
type Bindings map[mail.Address]Binding

// Bind sets c.Bindings, so that the destinations that the forward already has keep their meaning. New destinations and
// those in resume mean their present recipient. The proposer calls it, because only a node knows the tag delimiters.
//
// If protocol has no bindings yet, Bind fails with mail.Conflict instead of letting c resume a destination by accident.
func (c *PutForward) Bind(dir directory.Reader, now mail.Time, protocol int, resume ...mail.Address) error {
	c.Bindings = nil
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
	bindings, err := old.bind(dir, updated.To, resume)
	if err != nil {
		return err
	}
	if protocol >= BindingVersion || len(resume) > 0 {
		c.Bindings = bindings
		return nil
	}
	stillRemoved, err := updated.RemovedDestinations(dir)
	if err != nil {
		return err
	}
	for _, to := range updated.To {
		if bindings[NormalizeAddress(to)].Removed != nil && !slices.Contains(stillRemoved, to) {
			return mail.Fail(mail.Conflict, fmt.Sprintf("%s gets no mail from this forward, because its mailbox lost the address; "+
				"omit it, and add it again afterward if its present recipient should get the mail", to))
		}
	}
	return nil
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
		h, err := lookupAddressHistory(dir, to)
		if err != nil {
			return nil, err
		}
		meant, removed, err := f.evaluate(dir, to, h)
		if err != nil {
			return nil, err
		}
		name := NormalizeAddress(to)
		b := Binding{Since: f.Bindings[name].Since}
		if n := len(h.former); n > 0 {
			b.Since = max(b.Since, h.former[n-1].Until+1)
		}
		switch {
		case !kept[name]:
		case removed:
			b.Removed = meant
		case meant != nil:
			b.Since = meant.Until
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
