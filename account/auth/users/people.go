// Package users keeps who may look at the pages, and who is logged in: operators and partners by
// name, customers by their account, and readers of one address. It also keeps their second factor.
//
// It is pure: secrets are drawn, and codes compared, by who proposes its commands; what may be used
// once is used up here.
package users

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"iter"
	"strings"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows:
//
//	Pp/<name>             Person
//	Px/<digest>           Session, by the SHA-256 of its token
//	Py/<who>\0<digest>    empty: the sessions of somebody
//	Pf/<who>              Factor
//	Pk/<digest>           Passkey, by the SHA-256 of its ID
//	Pd/<who>\0<digest>    empty: the passkeys of somebody
//	Pb/<login>            Brought: which partner an account belongs to
//	Pc/<partner>\0<login> empty: the accounts of a partner
//
// What is kept of an account names the time at which it was made, so a later one of that name has
// nothing of it; Expire clears away what is left.
const (
	personRows  = "Pp/"
	sessionRows = "Px/"
	whoseRows   = "Py/"
	factorRows  = "Pf/"
	passkeyRows = "Pk/"
	deviceRows  = "Pd/"
	broughtRows = "Pb/"
	partnerRows = "Pc/"
)

// Limits.
const (
	MaxName     = 64
	MaxPeople   = 10_000
	MaxSessions = 50 // of one person at a time; the oldest makes room
	maxText     = 200
)

// Role says what a person may do.
type Role string

// The roles. A customer needs none: what is his account's is his.
const (
	Operator Role = "operator" // everything
	Helpdesk Role = "helpdesk" // sees all but the text of mail, and tries queues again
	Partner  Role = "partner"  // as a customer, for the accounts that he brought
)

// Valid reports a role that there is.
func (r Role) Valid() bool { return r == Operator || r == Helpdesk || r == Partner }

// Who is somebody who can log in:
//
//	person/marloes           of the provider, or a partner
//	account/jansen           a customer
//	reader/info@jansen.nl    who reads one address
//	oidc/<digest>            of the provider, whom another server vouches for: see IssuedTo
type Who string

// The kinds of Who.
const (
	kindPerson  = "person/"
	kindAccount = "account/"
	kindReader  = "reader/"
	kindIssued  = "oidc/"
)

// PersonOf, AccountOf and ReaderOf name somebody.
func PersonOf(name string) Who          { return Who(kindPerson + name) }
func AccountOf(login mail.Login) Who    { return Who(kindAccount + string(login)) }
func ReaderOf(address mail.Address) Who { return Who(kindReader + string(address)) }

// IssuedTo names whom a server vouches for. Only the issuer and its subject together are a person's own:
// addresses and names get new owners, and another issuer has the same subjects.
func IssuedTo(issuer, subject string) Who {
	sum := sha256.Sum256([]byte(issuer + "\x00" + subject))
	return Who(kindIssued + hex.EncodeToString(sum[:issuedBytes]))
}

const issuedBytes = 16

// Person is the name of a person; empty: it is none.
func (w Who) Person() string { return w.after(kindPerson) }

// Account is the login of a customer; empty: it is none.
func (w Who) Account() mail.Login { return mail.Login(w.after(kindAccount)) }

// Reader is the address of a reader; empty: it is none.
func (w Who) Reader() mail.Address { return mail.Address(w.after(kindReader)) }

// Issued is the digest of somebody whom another server vouches for; empty: it is none.
func (w Who) Issued() string { return w.after(kindIssued) }

// Called is how the audit names somebody: for whom another server vouches, by the name that it gives
// him and what tells him from others who call themselves so.
func (w Who) Called(name string) string {
	if w.Issued() == "" {
		return string(w)
	}
	return kindIssued + name + "~" + w.Issued()[:min(6, len(w.Issued()))]
}

func (w Who) after(kind string) string {
	rest, ok := strings.CutPrefix(string(w), kind)
	if !ok {
		return ""
	}
	return rest
}

func (w Who) check() error {
	if w.Person() == "" && w.Account() == "" && w.Reader() == "" && w.Issued() == "" || len(w) > 400 || strings.ContainsRune(string(w), 0) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%.80q is not a valid user identifier", string(w)))
	}
	return nil
}

// Person is somebody of the provider, or a partner.
type Person struct {
	Name   string       `cbor:"-"`
	Role   Role         `cbor:"1,keyasint"`
	Hash   pwhash.Hash  `cbor:"2,keyasint,omitempty"` // of the password; empty: he cannot log in with one
	Mail   mail.Address `cbor:"3,keyasint,omitempty"`
	Set    mail.Time    `cbor:"4,keyasint,omitempty"` // the password
	Made   mail.Time    `cbor:"5,keyasint,omitempty"`
	By     string       `cbor:"6,keyasint,omitempty"`
	Closed bool         `cbor:"7,keyasint,omitempty"` // he may not log in
}

// Digest is the SHA-256 of a session's token, or of a spare code.
type Digest [32]byte

// Session is one log-in.
type Session struct {
	Digest Digest    `cbor:"-"`
	Who    Who       `cbor:"1,keyasint"`
	Since  mail.Time `cbor:"2,keyasint"`
	Until  mail.Time `cbor:"3,keyasint"`
	From   string    `cbor:"4,keyasint,omitempty"` // the client's address
	Of     mail.Time `cbor:"5,keyasint,omitempty"` // when the account or person was made: a later one of that name is another

	// Of whom another server vouches for: what it said of him at log-in.
	Role Role   `cbor:"6,keyasint,omitempty"`
	Name string `cbor:"7,keyasint,omitempty"`

	// Link is a log-in that was only offered: it is good for one Enter. It went out by mail, or with
	// Half to somebody whose password was right and who has to give a code.
	Link bool `cbor:"8,keyasint,omitempty"`
	Half bool `cbor:"10,keyasint,omitempty"`

	// Looks are accounts whose pages he looks at as the customer sees them. The customer's trail
	// tells of it.
	Looks []mail.Login `cbor:"9,keyasint,omitempty"`

	// Pass is when the password was set that counted at log-in. Another one since, or none, ends the
	// session: a time of the session itself would let one live whose log-in and the change crossed.
	Pass mail.Time `cbor:"11,keyasint,omitempty"`
	// Letter is a session that began by a link in a letter.
	Letter bool `cbor:"12,keyasint,omitempty"`
	// Keyed is a session that began by a passkey, which is as good as a password and a code.
	Keyed bool `cbor:"13,keyasint,omitempty"`

	// The credential that opened the session, since protocol version 15.
	Passkey Digest `cbor:"20,keyasint,omitzero"`
	Sealed  []byte `cbor:"21,keyasint,omitempty"` // the RADIUS password, encrypted with a key derived from the token

	// Inherited is the login time of an older session that could read the link; 0 if there was none. It replaces
	// Since as the time of the login.
	Inherited mail.Time `cbor:"22,keyasint,omitempty"`
}

// Factor is a second proof of who somebody is (RFC 6238), beside the password.
type Factor struct {
	Secret credentials.Clear `cbor:"1,keyasint"`           // in base32, as people type it
	Step   uint64            `cbor:"2,keyasint"`           // of the code that was used last: none is good twice
	Spare  []Digest          `cbor:"3,keyasint,omitempty"` // codes for the day when the telephone is gone
	Set    mail.Time         `cbor:"4,keyasint"`
	Of     mail.Time         `cbor:"5,keyasint,omitempty"` // as of a Session

	Tries int       `cbor:"6,keyasint,omitempty"` // since the last right code, or the last wait
	First mail.Time `cbor:"7,keyasint,omitempty"` // when they began
	Waits int       `cbor:"8,keyasint,omitempty"` // since the last right code: each is longer
}

// CheckName gives a person's name as it is kept.
func CheckName(name string) (string, error) {
	name = strings.ToLower(strings.TrimSpace(name))
	ok := name != "" && len(name) <= MaxName
	for _, r := range name {
		ok = ok && ('a' <= r && r <= 'z' || '0' <= r && r <= '9' || strings.ContainsRune(".-_", r))
	}
	if !ok {
		return "", mail.Fail(mail.Invalid, fmt.Sprintf("invalid user name %.80q; use at most %d characters: a-z, digits, dots and hyphens", name, MaxName))
	}
	return name, nil
}

func sessionKey(d Digest) []byte      { return append([]byte(sessionRows), d[:]...) }
func whoseKey(w Who, d Digest) []byte { return append(whoseOf(w), d[:]...) }
func whoseOf(w Who) []byte            { return append([]byte(whoseRows+string(w)), 0) }
func personKey(name string) []byte    { return []byte(personRows + name) }
func factorKey(w Who) []byte          { return []byte(factorRows + string(w)) }

// Reader reads the rows. A row that does not decode is mail.Broken.
type Reader struct{ R kv.Reader }

// Person is one by name; nil: there is none.
func (r Reader) Person(name string) (*Person, error) {
	return userTable.Get(r.R, personKey(name))
}

// People gives those after a name, by name.
func (r Reader) People(after string, errp *error) iter.Seq[Person] {
	return userTable.ScanAfter(r.R, after, errp)
}

// Session is the one of a token; nil: there is none.
func (r Reader) Session(d Digest) (*Session, error) {
	s, err := sessionTable.Get(r.R, sessionKey(d))
	if s != nil {
		s.Digest = d
	}
	return s, err
}

// Sessions gives those of somebody; "person/" those of all of a kind, and "" of everybody. Links are
// among them.
func (r Reader) Sessions(w Who, errp *error) iter.Seq[Session] {
	rows := whoseOf(w)
	if w == "" || strings.HasSuffix(string(w), "/") {
		rows = []byte(whoseRows + string(w))
	}
	return kv.ScanFunc(r.R, kv.Prefix(rows), errp, func(k, _ []byte) (*Session, error) {
		if len(k) < len(Digest{}) {
			return nil, nil // no session has such a key
		}
		return r.Session(Digest(k[len(k)-len(Digest{}):]))
	})
}

// Factor is the second factor of somebody; nil: he has none.
func (r Reader) Factor(w Who) (*Factor, error) {
	return factorTable.Get(r.R, factorKey(w))
}

var (
	userTable = kv.Table[Person]{
		Prefix:      personRows,
		FromKey:     func(p *Person, name []byte) { p.Name = string(name) },
		DecodeError: func(key []byte, err error) error { return damaged("user "+string(key[len(personRows):]), err) },
	}
	sessionTable = kv.Table[Session]{
		Prefix:      sessionRows,
		DecodeError: func(_ []byte, err error) error { return damaged("a session", err) },
	}
	passkeyTable = kv.Table[Passkey]{
		Prefix:      passkeyRows,
		DecodeError: func(_ []byte, err error) error { return damaged("a passkey", err) },
	}
	factorTable = kv.Table[Factor]{
		Prefix: factorRows,
		DecodeError: func(key []byte, err error) error {
			return damaged("the second factor of "+string(key[len(factorRows):]), err)
		},
	}
	referralTable = kv.Table[Brought]{
		Prefix: broughtRows,
		DecodeError: func(key []byte, err error) error {
			return damaged("the partner of account "+string(key[len(broughtRows):]), err)
		},
	}
)

func damaged(what string, err error) error {
	return &mail.Error{Op: "users", Kind: mail.Broken, Err: fmt.Errorf("the record of %s is damaged: %w", what, err)}
}
