package auth

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// client is whom a name means, and what is known of him.
type client struct {
	relay.Client
	typed   string             // the name, in lower case
	account *directory.Account // nil: there is none
	hash    pwhash.Hash        // empty: no password is kept here
	set     mail.Time          // when hash was set
	revoked bool               // the partner who set hash no longer manages the account
}

// find says whom a name means. People type the login in any case, with the realm of their line or
// the provider's domain behind it, or any address of theirs.
func (d *Desk) find(name string) (client, error) {
	c := client{typed: strings.ToLower(strings.TrimSpace(name))}
	who, ok, err := d.whom(c.typed)
	if err != nil {
		return c, unavailable(err)
	}
	if !ok {
		return c, nil
	}
	c.Client = who
	if c.account, err = d.deps.Directory.Account(who.Login); err != nil || c.account == nil {
		return c, unless(err)
	}
	s, err := d.deps.Secrets.Secret(who)
	if err == nil && s != nil && s.Of == c.account.Created {
		c.hash, c.set, c.revoked = s.Hash, s.Set, s.Revoked != 0
	}
	return c, unless(err)
}

func unless(err error) error {
	if err == nil {
		return nil
	}
	return unavailable(err)
}

func (d *Desk) whom(typed string) (who relay.Client, ok bool, err error) {
	typed = typed[strings.LastIndexByte(typed, '\\')+1:] // EXAMPLE\jansen
	name, domain, _ := cutLast(typed, "@")
	name, server, _ := strings.Cut(name, "/")
	if domain != "" {
		a, aerr := mail.ParseAddress(name + "@" + domain)
		if aerr != nil {
			return who, false, nil
		}
		at, err := d.deps.Directory.Lookup(a)
		if err != nil {
			return who, false, err
		}
		if at.Account != nil {
			name = string(at.Account.Login)
		} else if at.Kind != directory.Unknown {
			return who, false, nil
		}
	}
	if server != "" {
		name += "/" + server
	}
	who, perr := relay.ParseClient(name)
	return who, perr == nil, nil
}

func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}

// elsewhere: his password is known by RADIUS, if at all, and may change there at any time.
func (c *client) elsewhere() bool { return c.hash == "" }

// known is the part of the typed name that names something that exists. Only this part of a failed
// login may be logged or stored, because people type passwords as names.
func (c *client) known() relay.Client {
	switch {
	case c.account == nil:
		return relay.Client{}
	case c.hash == "":
		return relay.Client{Login: c.Login}
	}
	return c.Client
}

// minAbridged is the length from which the first two characters of an unknown name are logged.
const minAbridged = 6

// denied says for the log what is wrong. A name that nobody has is shown by its beginning only:
// people type passwords there.
func (c *client) denied() error {
	if c.account == nil {
		shown, n := c.typed, utf8.RuneCountInString(c.typed)
		if n < minAbridged {
			shown = ""
		}
		return mail.Fail(mail.Denied, fmt.Sprintf("unknown account %.2q… (%d characters)", shown, n))
	}
	if c.known() != c.Client {
		return mail.Fail(mail.Denied, fmt.Sprintf("%s has no such sending account, or its secret is not set", c.Login))
	}
	if c.elsewhere() {
		return mail.Fail(mail.Denied, fmt.Sprintf("%s has no local password, and RADIUS is not configured or rejected the password", c.Client))
	}
	return mail.Fail(mail.Denied, fmt.Sprintf("wrong password for %s", c.Client))
}

// closed is the status for accounts that are: "user account disabled" in the registry of RFC 5248.
var closed = mail.Status{5, 7, 13}

func isClosed(err error) bool {
	var e *mail.Error
	return errors.As(err, &e) && e.Status == closed
}

// open is asked once the password was right: strangers do not hear of closed accounts.
func (c *client) open() error {
	if c.account.Inactive == "" && c.revoked {
		return errRevoked(c.Client)
	}
	if c.account.Inactive == "" {
		return nil
	}
	err := mail.Fail(mail.Denied, fmt.Sprintf("account %s is disabled: %s", c.Login, c.account.Inactive))
	err.Status = closed
	return err
}
