package auth

import (
	"errors"
	"strings"
	"unicode/utf8"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// identity is the client that a username resolves to, with its account and stored secret.
type identity struct {
	relay.Client
	username string             // the name as sent, trimmed and in lower case
	account  *directory.Account // nil if the account does not exist
	hash     pwhash.Hash        // empty if there is no local password
	setAt    mail.Time          // when hash was set
	revoked  bool               // the partner who set hash no longer manages the account
}

// lookup resolves a username. It accepts the login in upper or lower case, optionally followed by an access realm
// or the provider's domain, and any email address of the account. An address with a user mailbox resolves to that
// mailbox instead of its owner.
func (a *Authenticator) lookup(name string) (identity, error) {
	id := identity{username: strings.ToLower(strings.TrimSpace(name))}
	client, ok, err := a.resolveUsername(id.username)
	if err == nil && ok {
		err = a.deps.Directory.CheckOpen(client.Login)
	}
	if err != nil || !ok {
		return id, hideLogin(err)
	}
	id.Client = client
	if id.account, err = a.deps.Directory.Account(client.Login); err != nil || id.account == nil {
		return id, wrapUnavailable(err)
	}
	s, err := a.deps.Secrets.Secret(client)
	if err == nil && s != nil && s.AccountCreated == id.account.Created {
		id.hash, id.setAt, id.revoked = s.Hash, s.SetAt, s.Revoked != 0
	}
	return id, wrapUnavailable(err)
}

// hideLogin converts an error from resolving a username. A move fails a login before the password is checked, because
// only the other cluster may know it. The error therefore must not reveal which login an address belongs to.
func hideLogin(err error) error {
	if moving := new(directory.MovingError); errors.As(err, &moving) {
		return directory.MovingError{Moved: moving.Moved}.Wrap(mail.KindOf(err))
	}
	return wrapUnavailable(err)
}

func wrapUnavailable(err error) error {
	if err == nil {
		return nil
	}
	return unavailable(err)
}

func (a *Authenticator) resolveUsername(username string) (client relay.Client, ok bool, err error) {
	username = username[strings.LastIndexByte(username, '\\')+1:] // EXAMPLE\jansen
	name, domain, _ := strings.CutLast(username, "@")
	name, server, _ := strings.Cut(name, "/")
	if domain != "" {
		addr, aerr := mail.ParseAddress(idn.AddressToASCII(name + "@" + domain))
		if aerr != nil {
			return client, false, nil
		}
		match, err := a.deps.Directory.Lookup(addr)
		if err != nil {
			return client, false, err
		}
		if match.Move.IsFrozen() {
			return client, false, match.Move.Err("")
		}
		if match.Account != nil {
			name = string(match.Holder().Login)
		} else if match.Kind != directory.Unknown {
			return client, false, nil
		}
	}
	if server != "" {
		name += "/" + server
	}
	client, perr := relay.ParseClient(name)
	return client, perr == nil, nil
}

// lacksLocalHash reports whether no password is stored locally. The password, if any, is then in RADIUS, where it
// can change at any time.
func (id *identity) lacksLocalHash() bool { return id.hash == "" }

// loggableClient returns the part of the username that refers to an existing account or sending account. Only this
// part of a failed login may be logged or stored, because users sometimes type their password as the username.
func (id *identity) loggableClient() relay.Client {
	switch {
	case id.account == nil:
		return relay.Client{}
	case id.hash == "":
		return relay.Client{Login: id.Login}
	}
	return id.Client
}

// minLoggedNameLen is the length from which the first two characters of an unknown name are logged.
const minLoggedNameLen = 6

// deniedError returns the reason for a failed login, for the log. It shows only the start of an unknown username,
// which may be a password typed into the wrong field.
func (id *identity) deniedError() error {
	if id.account == nil {
		shown, n := id.username, utf8.RuneCountInString(id.username)
		if n < minLoggedNameLen {
			shown = ""
		}
		return mail.Failf(mail.Denied, "unknown account %.2q… (%d characters)", shown, n)
	}
	if id.loggableClient() != id.Client {
		return mail.Failf(mail.Denied, "%s has no such sending account, or its secret is not set", id.Login)
	}
	if id.lacksLocalHash() && id.account.IsMailbox() {
		return mail.Failf(mail.Denied, "mailbox %s has no password", id.account.PrimaryAddress())
	}
	if id.lacksLocalHash() {
		return mail.Failf(mail.Denied, "%s has no local password, and RADIUS is not configured or rejected the password", id.Client)
	}
	return mail.Failf(mail.Denied, "wrong password for %s", id.Client)
}

// statusDisabled is the enhanced status code "user account disabled" in the registry of RFC 5248.
var statusDisabled = mail.Status{5, 7, 13}

func isDisabled(err error) bool {
	var e *mail.Error
	return errors.As(err, &e) && e.Status == statusDisabled
}

// checkEnabled returns an error if the account is disabled or the secret is revoked. It is called only after a
// correct password, so that unauthenticated clients cannot discover disabled accounts.
func (id *identity) checkEnabled() error {
	if id.account.Inactive == "" && id.revoked {
		return errRevoked(id.Client)
	}
	if id.account.Inactive == "" {
		return nil
	}
	err := mail.Failf(mail.Denied, "account %s is disabled", id.Login).
		WithCode(mail.CodeAccountDisabled)
	err.Status = statusDisabled
	return err
}
