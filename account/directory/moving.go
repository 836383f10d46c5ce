package directory

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MoveState says how a move between clusters restricts an account in this cluster.
type MoveState uint8

// The states. The values are stored and must not change.
const (
	NotMoving    MoveState = 0 // no restriction; includes the time in which the account's mail is copied
	MoveDraining MoveState = 1 // open, but about to close: no new delivery session or POP3 lease starts
	MoveClosed   MoveState = 2 // mail and logins are deferred, and nothing may change
	MovedAway    MoveState = 3 // open in another cluster: mail is accepted and forwarded, and logins are refused
)

// IsFrozen reports whether the account is not open in this cluster.
func (s MoveState) IsFrozen() bool { return s >= MoveClosed }

// Err returns a *MovingError if the account is frozen, and nil otherwise.
func (s MoveState) Err(login mail.Login) error {
	if s == MovedAway {
		return MovingError{Login: login, Moved: true}.Wrap(mail.Conflict)
	}
	return s.TemporaryErr(login)
}

// TemporaryErr is like Err, but always has kind mail.Limit. It is for clients that must keep their mail.
func (s MoveState) TemporaryErr(login mail.Login) error {
	if !s.IsFrozen() {
		return nil
	}
	return MovingError{Login: login, Moved: s == MovedAway}.Wrap(mail.Limit)
}

// IsMoving reports whether err is about an account that is not open in this cluster.
func IsMoving(err error) bool { return errors.As(err, new(*MovingError)) }

// MovingError is the cause of an error about an account that is not open in this cluster.
type MovingError struct {
	Login mail.Login // empty if it is unknown or must not be shown
	Moved bool       // the account is open in another cluster, so a retry will not succeed
}

// Wrap returns an error of the given kind with e as its cause, and the matching code.
func (e MovingError) Wrap(kind mail.Kind) error {
	code := mail.CodeAccountMoving
	if e.Moved {
		code = mail.CodeAccountMoved
	}
	return &mail.Error{Kind: kind, Code: code, Err: &e}
}

// Error implements error.
func (e *MovingError) Error() string {
	subject := "the account"
	if e.Login != "" {
		subject = "account " + string(e.Login)
	}
	if e.Moved {
		return subject + " has moved to another server; use that server instead"
	}
	return subject + " is being moved to another server; try again later"
}

// MoveState returns the state of a login, which need not have an account. A user mailbox has the state of its owner.
func (r Reader) MoveState(login mail.Login) (MoveState, error) {
	state, err := r.ownMoveState(login)
	if err != nil || state != NotMoving {
		return state, err
	}
	owner, err := r.MovesWith(login)
	if err != nil || owner == login {
		return NotMoving, err
	}
	return r.ownMoveState(owner)
}

// MovesWith returns the account whose moves cover a login: the owner of a user mailbox that exists or is moving here,
// and otherwise the login itself.
func (r Reader) MovesWith(login mail.Login) (mail.Login, error) {
	a, err := r.StoredAccount(login)
	if a != nil {
		return a.Customer(), nil
	}
	owner, reservedErr := r.ReservedMailboxOwner(login)
	return cmp.Or(owner, login), cmp.Or(mail.IgnoreUndecodable(err), reservedErr)
}

// ReservedMailboxOwner returns the account that is moving here with a user mailbox, or "".
func (r Reader) ReservedMailboxOwner(login mail.Login) (mail.Login, error) {
	return readOwner(r.R, reservedKey(accountKey(login)))
}

// IsMovingHere reports whether a move to this cluster has reserved a login, for an account or a user mailbox.
func (r Reader) IsMovingHere(login mail.Login) (bool, error) {
	owner, err := r.ReservedMailboxOwner(login)
	if err != nil || owner != "" {
		return owner != "", err
	}
	owner, err = readOwner(r.R, reservedKey(localPartKey(string(login))))
	return owner == login, err
}

// ownMoveState returns the state that is stored for a login. A damaged record counts as MoveClosed.
func (r Reader) ownMoveState(login mail.Login) (MoveState, error) {
	v, err := r.R.Get(joinKey(moveStatePrefix, string(login)))
	switch {
	case err != nil || v == nil:
		return NotMoving, err
	case len(v) != 1 || MoveState(v[0]) > MovedAway:
		return MoveClosed, nil
	}
	return MoveState(v[0]), nil
}

// CheckOpen returns the MoveState.Err of a login, or the error of reading its state.
func (r Reader) CheckOpen(login mail.Login) error {
	state, err := r.MoveState(login)
	if err != nil {
		return err
	}
	return state.Err(login)
}

// IsFrozen reports whether an account is not open in this cluster, or that is unknown. Periodic tasks skip it.
func (r Reader) IsFrozen(login mail.Login) bool { return r.CheckOpen(login) != nil }

// HasMoveStates reports whether any login has a state other than NotMoving.
func (r Reader) HasMoveStates() (bool, error) { return kv.Any(r.R, kv.Prefix(moveStatePrefix)) }

// SetMoveState stores the state of a login.
func SetMoveState(tx kv.Tx, login mail.Login, s MoveState) error {
	if s == NotMoving {
		return tx.Delete(joinKey(moveStatePrefix, string(login)))
	}
	return tx.Set(joinKey(moveStatePrefix, string(login)), []byte{byte(s)})
}

// Names holds the names of an account that must be unique in a cluster.
type Names struct {
	Login         mail.Login     `cbor:"1,keyasint" json:"login"`
	Aliases       []string       `cbor:"2,keyasint,omitempty" json:"aliases,omitempty"`
	Domains       []mail.Domain  `cbor:"3,keyasint,omitempty" json:"domains,omitempty"`
	Addresses     []netip.Addr   `cbor:"4,keyasint,omitempty" json:"addresses,omitempty"`
	RelayNetworks []netip.Prefix `cbor:"5,keyasint,omitempty" json:"relay_networks,omitempty"`
	RADIUSNames   []string       `cbor:"6,keyasint,omitempty" json:"radius_names,omitempty"`
	Servers       []netip.Addr   `cbor:"7,keyasint,omitempty" json:"servers,omitempty"`   // registered sending servers
	Mailboxes     []MailboxNames `cbor:"8,keyasint,omitempty" json:"mailboxes,omitempty"` // in login order
}

// MailboxNames holds the names of a user mailbox that must be unique in a cluster. Its addresses are covered by the
// domains of its account.
type MailboxNames struct {
	Login   mail.Login `cbor:"1,keyasint" json:"login"`
	Aliases []string   `cbor:"2,keyasint,omitempty" json:"aliases,omitempty"`
}

func (m MailboxNames) names() *Names { return &Names{Login: m.Login, Aliases: m.Aliases} }

// reservedServerTag follows reservedPrefix in the key that reserves the address of a sending server.
const reservedServerTag = "server/"

// CheckMovable returns mail.NotFound if an account does not exist, and mail.Conflict if it is a user mailbox.
func (r Reader) CheckMovable(login mail.Login) error {
	switch a, err := r.Account(login); {
	case a == nil:
		return cmp.Or(err, errNoAccount(login))
	case a.IsMailbox():
		return mail.Failf(mail.Conflict, "%s is the mailbox %s, which moves only with its account; run: bsmtpd account move %s", login, a.PrimaryAddress(), a.Owner)
	}
	return nil
}

// Names returns the names of an account other than Servers, or the error of CheckMovable.
func (r Reader) Names(login mail.Login) (Names, error) {
	a, err := r.Account(login)
	if a == nil || a.IsMailbox() {
		return Names{}, cmp.Or(err, r.CheckMovable(login))
	}
	names := accountNames(a)
	names.Domains, err = r.DomainNames(login, MaxDomains)
	for m := range r.MailboxesOf(login, &err) {
		names.Mailboxes = append(names.Mailboxes, MailboxNames{m.Login, m.Aliases})
	}
	return names, err
}

func accountNames(a *Account) Names {
	return Names{Login: a.Login, Aliases: a.Aliases, Addresses: a.Addresses, RelayNetworks: a.RelayNetworks, RADIUSNames: a.RADIUSNames}
}

// maxReservedServers limits Names.Servers. It is at least relay.MaxServers.
const maxReservedServers = 1000

// Check returns a mail.Invalid error unless all names are valid and within the limits of an account.
func (n *Names) Check() error {
	a, err := CheckAccount(Account{Login: n.Login, Aliases: n.Aliases, Addresses: n.Addresses, RelayNetworks: n.RelayNetworks, RADIUSNames: n.RADIUSNames})
	if err == nil && a.Login != n.Login {
		err = fmt.Errorf("the login must be written as %s", a.Login)
	}
	if err == nil && len(n.Domains) > MaxDomains {
		err = fmt.Errorf("%d domains exceed the limit of %d", len(n.Domains), MaxDomains)
	}
	if err == nil && (len(n.Mailboxes) > MaxMailboxes || len(n.Servers) > maxReservedServers) {
		err = fmt.Errorf("%d mailboxes or %d servers exceed the limits", len(n.Mailboxes), len(n.Servers))
	}
	for i := 0; err == nil && i < len(n.Mailboxes); i++ {
		m := n.Mailboxes[i]
		if err = m.names().Check(); m.Login == n.Login || i > 0 && m.Login <= n.Mailboxes[i-1].Login {
			err = fmt.Errorf("mailbox %q is repeated or out of order", m.Login)
		}
	}
	for i := 0; err == nil && i < len(n.Domains); i++ {
		_, err = CheckDomain(Domain{Name: n.Domains[i], Login: n.Login})
	}
	if err != nil {
		return mail.Failf(mail.Invalid, "account %q: %v", n.Login, err)
	}
	return nil
}

// indexedName is a name with the key of the record that says who owns it.
type indexedName struct {
	kind, name string
	key        []byte
}

// indexed lists the account's own names but the IP addresses and RADIUS names, which can conflict without being equal.
func (n *Names) indexed() []indexedName {
	names := []indexedName{{"login", string(n.Login), localPartKey(string(n.Login))}}
	for _, alias := range n.Aliases {
		names = append(names, indexedName{"alias", alias, localPartKey(alias)})
	}
	for _, d := range n.Domains {
		names = append(names, indexedName{"domain", string(d), domainKey(d)})
	}
	return names
}

func reservedKey(indexKey []byte) []byte { return joinKey(reservedPrefix, string(indexKey)) }

func (n *Names) reservedKeys() (keys [][]byte) {
	for _, name := range n.indexed() {
		keys = append(keys, reservedKey(name.key))
	}
	for _, a := range n.Addresses {
		keys = append(keys, reservedKey(addressKey(a)))
	}
	for _, a := range n.Servers {
		keys = append(keys, reservedKey(a.Unmap().AppendTo([]byte(reservedServerTag))))
	}
	for _, m := range n.Mailboxes {
		keys = append(keys, reservedKey(accountKey(m.Login)))
	}
	for _, network := range n.RelayNetworks {
		keys = append(keys, reservedKey(relayNetworkKey(network)))
	}
	for _, name := range n.RADIUSNames {
		keys = append(keys, reservedKey(radiusNameKey(name)))
	}
	return keys
}

// ReserveNames keeps other accounts from taking the names, and defers mail for them. The caller must have checked
// TakenNames.
func ReserveNames(tx kv.Tx, n *Names) error {
	for _, key := range n.reservedKeys() {
		if err := tx.Set(key, []byte(n.Login)); err != nil {
			return err
		}
	}
	for _, m := range n.Mailboxes {
		if err := ReserveNames(tx, m.names()); err != nil {
			return err
		}
	}
	return nil
}

// ReleaseNames undoes ReserveNames.
func ReleaseNames(tx kv.Tx, n *Names) error {
	keys := n.reservedKeys()
	for _, m := range n.Mailboxes {
		keys = append(keys, m.names().reservedKeys()...)
	}
	return kv.DeleteKeys(tx, keys)
}

// TakenNames describes each of the names that belongs to another login, or is reserved for one.
func (r Reader) TakenNames(n *Names) (taken []string, err error) {
	if taken, err = r.takenOwnNames(n); err != nil {
		return nil, err
	}
	owner, err := r.MovesWith(n.Login)
	if owner != n.Login {
		taken = append(taken, fmt.Sprintf("login %s is a mailbox of account %s", n.Login, owner))
	}
	for i := 0; err == nil && i < len(n.Mailboxes); i++ {
		var more []string
		more, err = r.takenMailboxNames(n.Login, n.Mailboxes[i])
		taken = append(taken, more...)
	}
	return taken, err
}

// takenMailboxNames is TakenNames for one user mailbox of an account.
func (r Reader) takenMailboxNames(owner mail.Login, m MailboxNames) (taken []string, err error) {
	existing, err1 := r.StoredAccount(m.Login)
	state, err2 := r.ownMoveState(m.Login)
	reservedFor, err3 := r.ReservedMailboxOwner(m.Login)
	switch err := cmp.Or(err1, err2, err3); {
	case err != nil:
		return nil, err
	case existing != nil && existing.Owner != owner:
		return []string{fmt.Sprintf("the user name of mailbox %s belongs to account %s", m.Login, existing.Customer())}, nil
	case state != NotMoving || reservedFor != "" && reservedFor != owner:
		return []string{fmt.Sprintf("the user name of mailbox %s is reserved for account %s, which is moving to this cluster", m.Login, cmp.Or(reservedFor, m.Login))}, nil
	}
	return r.takenOwnNames(m.names())
}

// takenOwnNames is TakenNames without the user mailboxes.
func (r Reader) takenOwnNames(n *Names) (taken []string, err error) {
	for _, name := range n.indexed() {
		owner, err := r.ownerOf(name)
		if err != nil {
			return nil, err
		}
		if owner != "" && owner != n.Login {
			taken = append(taken, fmt.Sprintf("%s %s belongs to account %s", name.kind, name.name, owner))
		}
	}
	for _, c := range n.claims() {
		conflict, err := r.AddressConflict(c, false, n.Addresses)
		if err != nil {
			return nil, err
		}
		if conflict != "" {
			taken = append(taken, conflict)
		}
	}
	userNames, err := r.takenUserNames(n)
	if err != nil {
		return nil, err
	}
	for _, conflict := range userNames {
		taken = append(taken, conflict.Error())
	}
	reserved, err := r.reservedForOthers(n)
	return append(taken, reserved...), err
}

func (r Reader) ownerOf(name indexedName) (mail.Login, error) {
	if name.kind != "domain" {
		return readOwner(r.R, name.key)
	}
	d, err := r.Domain(mail.Domain(name.name))
	if d == nil {
		return "", err
	}
	return d.Login, nil
}

// reservedForOthers describes each of the indexed names that is reserved for another login.
func (r Reader) reservedForOthers(n *Names) (taken []string, err error) {
	const format = "%s %s is reserved for account %s, which is moving to this cluster"
	for _, name := range n.indexed() {
		owner, err := readOwner(r.R, reservedKey(name.key))
		if err != nil {
			return nil, err
		}
		if owner != "" && owner != n.Login {
			taken = append(taken, fmt.Sprintf(format, name.kind, name.name, owner))
		}
	}
	return taken, nil
}

// checkNotReserved rejects names that are reserved for another login.
func checkNotReserved(r kv.Reader, n Names) (PutResult, error) {
	taken, err := Reader{R: r}.reservedForOthers(&n)
	if err != nil || len(taken) == 0 {
		return PutResult{}, err
	}
	return putFailure(mail.Exists, "%s", taken[0]), nil
}

// isReserved reports whether an address may belong to an account that is moving here. A reserved domain covers its
// subdomains, because its settings have not arrived yet.
func (r Reader) isReserved(addr mail.Address, d *Destination) (bool, error) {
	var keys [][]byte
	if d.Kind == Mailbox || d.Kind == NoSuchMailbox {
		for local := range r.Delimiters.Candidates(addr) {
			if d.Account != nil && slices.Contains(localParts(d.Holder()), local) {
				break
			}
			keys = append(keys, localPartKey(local))
		}
	} else {
		for name := string(addr.Domain()); name != "" && (d.Domain == nil || name != string(d.Domain.Name)); _, name, _ = strings.Cut(name, ".") {
			keys = append(keys, domainKey(mail.Domain(name)))
		}
	}
	for _, key := range keys {
		if owner, err := readOwner(r.R, reservedKey(key)); err != nil || owner != "" {
			return owner != "", err
		}
	}
	return false, nil
}

// moveStateOf returns the state that applies to mail for an address whose lookup returned d.
func (r Reader) moveStateOf(addr mail.Address, d *Destination) (state MoveState, err error) {
	if d.Account != nil {
		if state, err = r.ownMoveState(d.Account.Login); err != nil || state.IsFrozen() {
			return state, err
		}
	}
	if reserved, err := r.isReserved(addr, d); err != nil || reserved {
		return MoveClosed, err
	}
	return state, nil
}
