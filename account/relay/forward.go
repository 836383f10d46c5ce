package relay

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// mailboxForwardName replaces the address in the key of a mailbox's forward, because a mailbox has many addresses but
// only one forward. It cannot collide with an address.
const mailboxForwardName = "mailbox"

// Limits on forwards.
const (
	MaxForwards       = 1000 // per account
	MaxForwardTargets = 10   // per forward, apart from the addresses of its own account
)

// Forward redirects the mail for a customer's address to other addresses.
type Forward struct {
	Login mail.Login   `cbor:"-"`
	From  mail.Address `cbor:"-"` // "@domain" matches addresses without their own forward; empty means the account's mailbox

	To       []mail.Address `cbor:"1,keyasint"`           // "@domain" keeps the local part
	KeepCopy bool           `cbor:"2,keyasint,omitempty"` // also deliver to the customer
	Added    mail.Time      `cbor:"3,keyasint"`
	By       string         `cbor:"4,keyasint,omitempty"` // who set the forward at the time Added
	Group    bool           `cbor:"5,keyasint,omitempty"` // the account's owner manages the forward

	Bindings Bindings `cbor:"6,keyasint,omitempty"`

	// These are as in Override.
	inactive, unknown []mail.Address                `cbor:"-"`
	aliases           map[mail.Address]mail.Address `cbor:"-"`
}

// SameSettings reports whether two forwards have the same destinations and options. other may be nil.
func (f *Forward) SameSettings(other *Forward) bool {
	return other != nil && f.KeepCopy == other.KeepCopy && f.Group == other.Group && slices.Equal(f.To, other.To)
}

// Targets returns the addresses to which f forwards mail for rcpt.
func (f *Forward) Targets(rcpt mail.Address) []mail.Address {
	out := make([]mail.Address, len(f.To))
	for i, to := range f.To {
		if out[i] = to; isDomain(to) {
			out[i] = mail.Address(rcpt.Local()) + to
		}
	}
	return out
}

func isDomain(a mail.Address) bool { return strings.HasPrefix(string(a), "@") }

// ParseAddressOrDomain parses an address, or "@domain" for all addresses in a domain.
func ParseAddressOrDomain(s string) (mail.Address, error) {
	name, wholeDomain := strings.CutPrefix(s, "@")
	if !wholeDomain {
		return mail.ParseAddress(s)
	}
	d, err := mail.ParseDomain(name)
	return mail.Address("@" + d), err
}

// NormalizeAddress returns the form in which customers' addresses are compared: the local part is unquoted and in
// lower case.
func NormalizeAddress(a mail.Address) mail.Address {
	return mail.Address(strings.ToLower(mail.UnquoteLocal(a.Local())) + "@" + string(a.Domain()))
}

func forwardKey(login mail.Login, from mail.Address) []byte {
	if from == "" {
		from = mailboxForwardName
	}
	return append(accountKey(forwardPrefix, login), from...)
}

// forward returns the forward stored under from, or nil if there is none.
func (r Reader) forward(login mail.Login, from mail.Address) (*Forward, error) {
	v, err := r.R.Get(forwardKey(login, from))
	if err != nil || v == nil {
		return nil, err
	}
	return DecodeForward(login, string(from), v)
}

// StoredForward returns the forward that a PutForward with this login and address would replace, or nil if there is none.
func StoredForward(dir directory.Reader, login mail.Login, address mail.Address) (*Forward, error) {
	from, err := forwardSource(directory.Reader{R: dir.R, ProviderDomains: dir.ProviderDomains}, login, address)
	if err != nil {
		return nil, err
	}
	return Reader{dir.R}.forward(login, from)
}

// HasForward reports whether exactly this address has a forward in an account.
func (r Reader) HasForward(login mail.Login, from mail.Address) (bool, error) {
	v, err := r.R.Get(forwardKey(login, NormalizeAddress(from)))
	return v != nil, err
}

// Forwards iterates over an account's forwards in key order, including the forward of its mailbox.
func (r Reader) Forwards(login mail.Login, err *error) iter.Seq[Forward] {
	return r.forwardsStartingWith(login, "", err)
}

// forwardsStartingWith iterates over an account's forwards whose address starts with the given text.
func (r Reader) forwardsStartingWith(login mail.Login, start string, err *error) iter.Seq[Forward] {
	prefix := accountKey(forwardPrefix, login)
	return kv.ScanFunc(r.R, kv.Prefix(string(prefix)+start), err, func(k, v []byte) (*Forward, error) {
		return DecodeForward(login, string(k[len(prefix):]), v)
	})
}

// HasForwards reports whether any account has a forward.
func (r Reader) HasForwards() (bool, error) {
	return kv.Any(r.R, kv.Prefix(forwardPrefix))
}

// DecodeForward decodes the record of a forward. name is the part of its key that follows the login.
func DecodeForward(login mail.Login, name string, v []byte) (*Forward, error) {
	from := mail.Address(name)
	if name == mailboxForwardName {
		from = ""
	}
	f := &Forward{Login: login, From: from}
	if err := kv.Decode(v, f); err != nil {
		return nil, &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("the forward of %q in account %s is damaged: %w", from, login, err)}
	}
	return f, nil
}

// PutForward is the command that creates or replaces a forward. It takes effect with the next message.
type PutForward struct {
	Login       mail.Login     `cbor:"1,keyasint"`
	From        mail.Address   `cbor:"2,keyasint"` // may be an address of the account's mailbox
	To          []mail.Address `cbor:"3,keyasint"`
	KeepCopy    bool           `cbor:"4,keyasint,omitempty"`
	MaxForwards int            `cbor:"5,keyasint"`           // the account's limit
	Provider    []mail.Domain  `cbor:"6,keyasint,omitempty"` // the ISP's own domains, needed to find who owns an address
	By          string         `cbor:"7,keyasint"`
	Group       *GroupOptions  `cbor:"8,keyasint,omitempty"` // set for a group that the account's owner manages
	Bindings    Bindings       `cbor:"9,keyasint,omitempty"` // see Bind; without any, an unchanged forward keeps its own

	Resumed []mail.Address `cbor:"10,keyasint,omitempty"` // the destinations that Bindings resumes, for the audit log

	// KeepAuthor leaves By and Added as they are when a forward changes, as protocol versions before 24 do.
	KeepAuthor bool `cbor:"-"`
}

// NoResult implements command.WithoutResult.
func (PutForward) NoResult() {}

// RemoveForward is the command that deletes a forward, so that mail for the address is delivered to the customer.
type RemoveForward struct {
	Login    mail.Login    `cbor:"1,keyasint"`
	From     mail.Address  `cbor:"2,keyasint"`
	Provider []mail.Domain `cbor:"3,keyasint,omitempty"`
	By       string        `cbor:"4,keyasint"`
	Group    bool          `cbor:"5,keyasint,omitempty"` // remove the forward only if the account's owner manages it
}

// NoResult implements command.WithoutResult.
func (RemoveForward) NoResult() {}

// Apply validates and stores the forward. It returns the previous forward, if any, and the new one.
func (c PutForward) Apply(tx kv.Tx, now mail.Time) (old, updated *Forward, err error) {
	if old, updated, err = c.Plan(tx, now); err != nil {
		return nil, nil, err
	}
	return old, updated, tx.Set(forwardKey(c.Login, updated.From), kv.Encode(updated))
}

// Plan returns what Apply would return, without storing the forward.
func (c PutForward) Plan(tx kv.Reader, now mail.Time) (old, updated *Forward, err error) {
	dir := directory.Reader{R: tx, ProviderDomains: c.Provider}
	from, err := forwardSource(dir, c.Login, c.From)
	if err != nil {
		return nil, nil, err
	}
	updated = &Forward{Login: c.Login, From: from, KeepCopy: c.KeepCopy, Added: now, By: c.By, Group: c.Group != nil}
	if updated.To, err = c.parseTargets(); err != nil {
		return nil, nil, err
	}
	old, err = Reader{tx}.forward(c.Login, from)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, nil, err
	}
	if c.Group != nil {
		if err := c.Group.check(dir, old, updated); err != nil {
			return nil, nil, err
		}
	}
	if old == nil {
		if err := c.checkLimit(tx); err != nil {
			return nil, nil, err
		}
	} else if c.KeepAuthor || updated.SameSettings(old) {
		updated.Added = old.Added
		updated.By = old.By
	}
	updated.Bindings = c.Bindings
	if len(c.Bindings) == 0 && updated.SameSettings(old) {
		updated.Bindings = old.Bindings
	}
	if err := checkTargetCount(dir, updated); err != nil {
		return nil, nil, err
	}
	if err := checkLoop(expander{dir: dir, state: Reader{tx}, proposed: updated}, c.From); err != nil {
		return nil, nil, err
	}
	return old, updated, nil
}

// parseTargets validates c.To and returns it without duplicates.
func (c *PutForward) parseTargets() ([]mail.Address, error) {
	if len(c.To) == 0 || len(c.To) > MaxGroupMembers+MaxForwardTargets {
		return nil, mail.Failf(mail.Invalid, "a forward cannot have %d destinations; specify 1 to %d, and at most %d outside the account",
			len(c.To), MaxGroupMembers, MaxForwardTargets)
	}
	var out []mail.Address
	for _, s := range c.To {
		to, err := ParseAddressOrDomain(string(s))
		switch {
		case err != nil:
			return nil, mail.Fail(mail.Invalid, err.Error())
		case isDomain(to) && !isDomain(c.From):
			return nil, mail.Failf(mail.Invalid, "%s: a single address cannot be forwarded to a whole domain", to)
		case strings.HasPrefix(string(to.Domain()), "["):
			return nil, mail.Failf(mail.Invalid, "%s: cannot forward to an address literal; use a domain name", to)
		}
		if !slices.Contains(out, to) {
			out = append(out, to)
		}
	}
	return out, nil
}

// forwardSource returns the Forward.From value for the address s. It fails if the address does not belong to the
// account.
func forwardSource(dir directory.Reader, login mail.Login, s mail.Address) (mail.Address, error) {
	from, err := ParseAddressOrDomain(string(s))
	if err != nil {
		return "", mail.Fail(mail.Invalid, err.Error())
	}
	a, err := dir.Account(login)
	if err == nil && a == nil {
		err = mail.Failf(mail.NotFound, "there is no account %s", login)
	}
	if err != nil {
		return "", err
	}
	d, err := lookupDestination(dir, from)
	switch {
	case err != nil:
		return "", err
	case d.Account != nil && d.Holder().Login == login && (d.Kind == directory.Mailbox || d.User != nil):
		return "", nil
	case d.Kind != directory.Customer || d.Account.Login != login:
		return "", mail.Failf(mail.NotFound, "%s is not an address of account %s", from, login)
	case d.Domain.Name != from.Domain(): // a forward is removed and restored with its domain, so it needs one
		return "", mail.Failf(mail.Invalid, "%s is only accepted as a subdomain of %s; to forward its addresses, add it first: bsmtpd domain add %[1]s --account %[3]s", from.Domain(), d.Domain.Name, login)
	}
	return NormalizeAddress(from), nil
}

// Owner returns the account that owns an address or "@domain", or "" if there is none. For an address at a provider
// domain, it may be a user mailbox.
func Owner(dir directory.Reader, from mail.Address) (mail.Login, error) {
	d, err := lookupDestination(dir, from)
	if err != nil || d.Account == nil {
		return "", err
	}
	if d.Kind == directory.Mailbox {
		return d.Holder().Login, nil
	}
	return d.Account.Login, nil
}

func lookupDestination(dir directory.Reader, from mail.Address) (directory.Destination, error) {
	if !isDomain(from) {
		return dir.Lookup(from)
	}
	if slices.Contains(dir.ProviderDomains, from.Domain()) {
		return directory.Destination{}, mail.Failf(mail.Invalid, "%s is the provider's domain, which all accounts share; forward individual addresses instead", from)
	}
	return dir.Lookup(wildcardLocalPart + from)
}

// checkLimit returns an error if the account has reached its limit of forwards.
func (c *PutForward) checkLimit(tx kv.Reader) (err error) {
	n := 0
	for range (Reader{tx}).Forwards(c.Login, &err) {
		n++
	}
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if limit := min(c.MaxForwards, MaxForwards); n >= limit {
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d forwards; remove one first: bsmtpd forward list %s", c.Login, n, c.Login)
	}
	return nil
}

// Apply deletes the forward and returns it. It fails with mail.NotFound if there is none.
func (c RemoveForward) Apply(tx kv.Tx) (*Forward, error) {
	from, err := forwardSource(directory.Reader{R: tx, ProviderDomains: c.Provider}, c.Login, c.From)
	if err != nil {
		return nil, err
	}
	old, err := Reader{tx}.forward(c.Login, from)
	switch {
	case err != nil && !mail.IsUndecodable(err):
		return nil, err
	case err != nil:
		old = &Forward{Login: c.Login, From: from}
	case old == nil:
		return nil, mail.Failf(mail.NotFound, "mail for %s is not forwarded; see: bsmtpd forward list %s", c.From, c.Login)
	}
	if c.Group && !old.Group {
		return nil, providerForwardError(c.From)
	}
	return old, tx.Delete(forwardKey(c.Login, from))
}

// deleteForwards deletes an account's forwards in one domain.
func deleteForwards(tx kv.Tx, login mail.Login, domain mail.Domain) (err error) {
	prefix := accountKey(forwardPrefix, login)
	var keys [][]byte
	for k := range tx.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		if mail.Address(k[len(prefix):]).Domain() == domain {
			keys = append(keys, slices.Clone(k))
		}
	}
	if err == nil {
		err = kv.DeleteKeys(tx, keys)
	}
	return err
}
