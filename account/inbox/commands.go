package inbox

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Create describes new links for addresses of one account.
type Create struct {
	Login    mail.Login    `cbor:"1,keyasint"`
	Items    []Item        `cbor:"2,keyasint"`
	Lifetime time.Duration `cbor:"3,keyasint"`
	By       string        `cbor:"4,keyasint"`
	Reason   string        `cbor:"5,keyasint,omitempty"`

	// PasswordSetAt is when the password was set that the account had when the request was authorized, or 0. Without it,
	// a request could outrun the password change that is meant to lock its sender out.
	PasswordSetAt mail.Time `cbor:"6,keyasint,omitempty"`
}

// Item is one link to create.
type Item struct {
	Address mail.Address `cbor:"1,keyasint"` // as in Link
	Digest  users.Digest `cbor:"2,keyasint"`
}

// Apply stores and returns the links. The caller has checked the account. It returns mail.Limit if the account would
// have more than MaxLinksPerAccount.
func (c Create) Apply(tx kv.Tx, now mail.Time) (links []Link, err error) {
	if len(c.Items) == 0 || len(c.Items) > MaxBatch {
		return nil, mail.Failf(mail.Invalid, "cannot create %d links at once; use 1 to %d", len(c.Items), MaxBatch)
	}
	if c.Lifetime <= 0 || c.Lifetime > MaxLifetime {
		return nil, mail.Failf(mail.Invalid, "a link cannot last %s; the limit is %s", c.Lifetime, MaxLifetime)
	}
	existing := slices.Collect(Reader{tx}.Links(c.Login, now, &err))
	if mail.IgnoreUndecodable(err) != nil {
		return nil, err
	}
	if len(existing)+len(c.Items) > MaxLinksPerAccount {
		text := fmt.Sprintf("account %s has %d emergency inbox links, and %d more would exceed the limit of %d; revoke some first",
			c.Login, len(existing), len(c.Items), MaxLinksPerAccount)
		return nil, mail.Fail(mail.Limit, text).WithCode(mail.CodeTooManyInboxLinks)
	}
	for _, item := range c.Items {
		link := Link{Login: c.Login, Digest: item.Digest, Address: item.Address, Created: now, Expires: now.Add(c.Lifetime), By: c.By}
		if err := link.insert(tx); err != nil {
			return nil, err
		}
		links = append(links, link)
	}
	return links, nil
}

// insert sets the domain of a new link, and stores it.
func (l *Link) insert(tx kv.Tx) error {
	domain, err := directory.Reader{R: tx}.DomainFor(l.Address.Domain())
	if err != nil {
		return err
	}
	if domain == nil || domain.Login != l.Login {
		return mail.Failf(mail.Conflict, "%s is no longer in a domain of account %s", l.Address, l.Login)
	}
	l.Domain = domain.Name
	taken, err := tx.Get(linkKey(l.Login, l.ID()))
	if err != nil {
		return err
	}
	if taken != nil {
		return mail.Fail(mail.Conflict, "a link with the same ID exists; try again")
	}
	return errors.Join(linkTable.Put(tx, linkKey(l.Login, l.ID()), *l), tx.Set(codeKey(l.Digest), []byte(l.Login)))
}

// Use is the command that starts a portal session for the holder of a link.
type Use struct {
	Login      mail.Login    `cbor:"1,keyasint"`
	ID         string        `cbor:"2,keyasint"`
	Session    users.Digest  `cbor:"3,keyasint"` // of the session's token
	Lifetime   time.Duration `cbor:"4,keyasint"` // of the session, unless the link expires sooner
	ClientAddr string        `cbor:"5,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Use) NoResult() {}

// Apply counts the use, stores the session and returns the link. It returns ErrEnded, or mail.Limit after MaxUsesPerDay.
func (c Use) Apply(tx kv.Tx, now, accountCreated mail.Time) (*Link, error) {
	link, err := Reader{tx}.Link(c.Login, c.ID, now)
	if err != nil {
		return nil, err
	}
	if now.Sub(link.DayStart) >= day {
		link.DayStart, link.DayUses = now, 0
	}
	if link.DayUses >= MaxUsesPerDay {
		return nil, mail.Failf(mail.Limit, "this link has been opened %d times in one day; ask the account's owner for another", MaxUsesPerDay)
	}
	link.DayUses++
	link.Uses++
	link.LastUsed = now
	start := users.StartSession{
		Session:  users.Session{Principal: users.InboxPrincipal(link.Address), Name: c.ID, OwnerCreated: accountCreated, ClientAddr: c.ClientAddr},
		Digest:   c.Session,
		Lifetime: min(c.Lifetime, link.Expires.Sub(now)),
	}
	if err := start.Apply(tx, now); err != nil {
		return nil, err
	}
	return link, linkTable.Put(tx, linkKey(c.Login, c.ID), *link)
}

// Revoke is the command that deletes an account's link with an ID, the links of an address or, if both are empty, all of
// its links.
type Revoke struct {
	Login   mail.Login   `cbor:"1,keyasint"`
	ID      string       `cbor:"2,keyasint,omitempty"`
	Address mail.Address `cbor:"3,keyasint,omitempty"`
	By      string       `cbor:"4,keyasint"`
}

// Result implements command.WithResult. It is the number of unexpired links that were deleted.
func (Revoke) Result() (_ int) { return }

// Apply deletes the links, and returns the unexpired ones.
func (c Revoke) Apply(tx kv.Tx, now mail.Time) ([]Link, error) {
	return Delete(tx, now, c.Login, func(link *Link) bool {
		switch {
		case c.ID != "":
			return link.ID() == c.ID
		case c.Address != "":
			return Covers(link.Address, c.Address)
		}
		return true
	})
}

// Delete deletes the account's links that match, or all if match is nil, with their sessions. It returns the
// unexpired ones. It also deletes the account's damaged links.
func Delete(tx kv.Tx, now mail.Time, login mail.Login, match func(*Link) bool) (ended []Link, err error) {
	links, err := deleteLinks(tx, kv.Prefix(accountKey(linkPrefix, login)), match, 0)
	return slices.DeleteFunc(links, func(link Link) bool { return link.Expires <= now }), err
}

// DeleteAll deletes the links of all accounts. It is for a restored backup, whose links may have been revoked since.
func DeleteAll(tx kv.Tx) error {
	_, err := deleteLinks(tx, kv.Prefix([]byte(linkPrefix)), nil, 0)
	return err
}

// Expire deletes up to limit expired links, as many codes without a link, and as many outdated sending counters. It
// returns their number.
func Expire(tx kv.Tx, now mail.Time, limit int) (int, error) {
	links, err := deleteLinks(tx, kv.Prefix([]byte(linkPrefix)), func(link *Link) bool { return link.Expires <= now }, limit)
	if err != nil {
		return 0, err
	}
	codes, err := deleteOrphanedCodes(tx, limit)
	if err != nil {
		return 0, err
	}
	counters, err := expireSentLogs(tx, now, limit)
	return len(links) + codes + counters, err
}

// deleteOrphanedCodes deletes up to limit index records whose links were damaged or discarded, and returns their number.
func deleteOrphanedCodes(tx kv.Tx, limit int) (n int, err error) {
	var stale [][]byte
	for key, login := range tx.Scan([]byte(codePrefix), kv.PrefixEnd([]byte(codePrefix)), &err) {
		var digest users.Digest
		copy(digest[:], key[len(codePrefix):])
		link, err := tx.Get(linkKey(mail.Login(login), IDOf(digest)))
		if err != nil {
			return 0, err
		}
		if link != nil {
			continue
		}
		if stale = append(stale, slices.Clone(key)); len(stale) == limit {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	return len(stale), kv.DeleteKeys(tx, stale)
}

// deleteLinks deletes and returns the matching links in a key range, and also deletes damaged ones. A nil match selects
// all, and a limit of 0 means none.
func deleteLinks(tx kv.Tx, keys kv.Range, match func(*Link) bool, limit int) (links []Link, err error) {
	var stale [][]byte
	for key, value := range tx.Scan(keys.From, keys.To, &err) {
		link, decodeErr := linkTable.Decode(key, value)
		if decodeErr != nil {
			stale = append(stale, slices.Clone(key))
			continue
		}
		if match != nil && !match(link) {
			continue
		}
		stale = append(stale, slices.Clone(key), codeKey(link.Digest))
		if links = append(links, *link); len(links) == limit {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	for _, link := range links {
		if err := users.EndInboxSessions(tx, link.Address, link.ID()); err != nil {
			return nil, err
		}
	}
	return links, kv.DeleteKeys(tx, stale)
}
