package relay

import (
	"maps"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// OverrideVersion is the protocol version that introduced Override.
const OverrideVersion = 24

// ForwardID identifies a forward. Its fields are those of Forward.
type ForwardID struct {
	Login mail.Login   `cbor:"1,keyasint"`
	From  mail.Address `cbor:"2,keyasint,omitempty"`
}

// Override is a forward of a moved account as it now is at the destination. The source applies it instead of its frozen
// forward, which stays unchanged in case the account is reopened.
type Override struct {
	ID      ForwardID `cbor:"1,keyasint"`
	Forward *Forward  `cbor:"2,keyasint,omitempty"` // nil if none is in effect

	// The source's mailboxes are frozen too, so it must not deliver to these addresses of the forward.
	Inactive []mail.Address `cbor:"3,keyasint,omitempty"` // disabled or removed since the move
	Unknown  []mail.Address `cbor:"4,keyasint,omitempty"` // added or given to another mailbox since the move

	// Aliases maps each destination that a user mailbox has gained since the move to its address at the source.
	Aliases map[mail.Address]mail.Address `cbor:"5,keyasint,omitempty"`
}

// Size returns the length of the encoded override.
func (o Override) Size() int { return len(kv.Encode(o)) }

func overrideKey(account mail.Login, id ForwardID) []byte {
	return append(accountKey(overridePrefix, account), string(id.Login)+"\x00"+string(id.From)...)
}

// SetOverride stores an override. It deletes the record instead if the frozen forward has the same effect.
func SetOverride(tx kv.Tx, account mail.Login, o Override) error {
	frozen, err := Reader{tx}.forward(o.ID.Login, o.ID.From)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if err == nil && o.hasEffectOf(Override{Forward: frozen}) {
		return tx.Delete(overrideKey(account, o.ID))
	}
	return tx.Set(overrideKey(account, o.ID), kv.Encode(o))
}

// ClearOverrides deletes all of an account's overrides.
func ClearOverrides(tx kv.Tx, account mail.Login) error {
	return kv.DeletePrefix(tx, accountKey(overridePrefix, account))
}

// current returns the override of a forward if the account has moved away and has one, and otherwise the forward itself.
func (r Reader) current(account mail.Login, id ForwardID, movedAway bool) (o Override, err error) {
	if movedAway {
		v, err := r.R.Get(overrideKey(account, id))
		if err != nil {
			return o, err
		}
		if v != nil {
			return decodeOverride(v)
		}
	}
	o.ID = id
	o.Forward, err = r.forward(id.Login, id.From)
	return o, err
}

func decodeOverride(v []byte) (o Override, err error) {
	if err := kv.Decode(v, &o); err != nil {
		return Override{}, &mail.Error{Op: "relay", Kind: mail.Broken, Err: err}
	}
	if o.Forward != nil {
		o.Forward.Login = o.ID.Login
		o.Forward.From = o.ID.From
	}
	return o, nil
}

func (o Override) hasEffectOf(other Override) bool {
	if !slices.Equal(o.Inactive, other.Inactive) || !slices.Equal(o.Unknown, other.Unknown) || !maps.Equal(o.Aliases, other.Aliases) {
		return false
	}
	if o.Forward == nil {
		return other.Forward == nil
	}
	return o.Forward.SameSettings(other.Forward) && o.Forward.Added == other.Forward.Added
}

// forExpansion returns the forward to expand, or nil if there is none. If the forwarded address itself is unknown, the
// result leads to no target, so that its mail is deferred. A nested forward keeps its destinations, because the group's
// mail may be accepted.
func (o Override) forExpansion(nested bool) *Forward {
	f := o.Forward
	defersForCopy := f != nil && f.KeepCopy && !nested
	needsMailbox := f == nil || defersForCopy
	if needsMailbox && slices.Contains(o.Unknown, o.ID.From) {
		f = &Forward{Login: o.ID.Login, From: o.ID.From}
	}
	if f != nil {
		f.inactive = o.Inactive
		f.unknown = o.Unknown
		f.aliases = o.Aliases
	}
	return f
}

// isOutdated reports whether this cluster's directory entry for an address of f is outdated; see Override.
func (f *Forward) isOutdated(a mail.Address) bool {
	return slices.Contains(f.inactive, a) || slices.Contains(f.unknown, a)
}
