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
	userPrefix         = "Pp/"
	sessionPrefix      = "Px/"
	sessionIndexPrefix = "Py/"
	totpPrefix         = "Pf/"
	passkeyPrefix      = "Pk/"
	passkeyIndexPrefix = "Pd/"
	referralPrefix     = "Pb/"
	partnerIndexPrefix = "Pc/"
)

// Limits.
const (
	MaxName       = 64
	MaxUsers      = 10_000
	MaxSessions   = 50 // of one person at a time; the oldest makes room
	maxFieldBytes = 200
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

// Principal is somebody who can log in:
//
//	person/marloes           of the provider, or a partner
//	account/jansen           a customer
//	reader/info@jansen.nl    who reads one address
//	oidc/<digest>            of the provider, whom another server vouches for: see OIDCPrincipal
type Principal string

// The kinds of Who.
const (
	kindUser    = "person/"
	kindAccount = "account/"
	kindReader  = "reader/"
	kindOIDC    = "oidc/"
)

// UserPrincipal, AccountPrincipal and ReaderPrincipal name somebody.
func UserPrincipal(name string) Principal            { return Principal(kindUser + name) }
func AccountPrincipal(login mail.Login) Principal    { return Principal(kindAccount + string(login)) }
func ReaderPrincipal(address mail.Address) Principal { return Principal(kindReader + string(address)) }

// OIDCPrincipal names whom a server vouches for. Only the issuer and its subject together are a person's own:
// addresses and names get new owners, and another issuer has the same subjects.
func OIDCPrincipal(issuer, subject string) Principal {
	sum := sha256.Sum256([]byte(issuer + "\x00" + subject))
	return Principal(kindOIDC + hex.EncodeToString(sum[:oidcDigestBytes]))
}

const oidcDigestBytes = 16

// User is the name of a person; empty: it is none.
func (p Principal) User() string { return p.nameOfKind(kindUser) }

// Account is the login of a customer; empty: it is none.
func (p Principal) Account() mail.Login { return mail.Login(p.nameOfKind(kindAccount)) }

// Reader is the address of a reader; empty: it is none.
func (p Principal) Reader() mail.Address { return mail.Address(p.nameOfKind(kindReader)) }

// OIDCDigest is the digest of somebody whom another server vouches for; empty: it is none.
func (p Principal) OIDCDigest() string { return p.nameOfKind(kindOIDC) }

// AuditName is how the audit names somebody: for whom another server vouches, by the name that it gives
// him and what tells him from others who call themselves so.
func (p Principal) AuditName(name string) string {
	if p.OIDCDigest() == "" {
		return string(p)
	}
	return kindOIDC + name + "~" + p.OIDCDigest()[:min(6, len(p.OIDCDigest()))]
}

func (p Principal) nameOfKind(kind string) string {
	rest, ok := strings.CutPrefix(string(p), kind)
	if !ok {
		return ""
	}
	return rest
}

func (p Principal) validate() error {
	if p.User() == "" && p.Account() == "" && p.Reader() == "" && p.OIDCDigest() == "" || len(p) > 400 || strings.ContainsRune(string(p), 0) {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%.80q is not a valid user identifier", string(p)))
	}
	return nil
}

// User is somebody of the provider, or a partner.
type User struct {
	Name          string       `cbor:"-"`
	Role          Role         `cbor:"1,keyasint"`
	Hash          pwhash.Hash  `cbor:"2,keyasint,omitempty"` // of the password; empty: he cannot log in with one
	Email         mail.Address `cbor:"3,keyasint,omitempty"`
	PasswordSetAt mail.Time    `cbor:"4,keyasint,omitempty"` // the password
	Created       mail.Time    `cbor:"5,keyasint,omitempty"`
	By            string       `cbor:"6,keyasint,omitempty"`
	Disabled      bool         `cbor:"7,keyasint,omitempty"` // he may not log in
}

// Digest is the SHA-256 of a session's token, or of a spare code.
type Digest [32]byte

// Session is one log-in.
type Session struct {
	Digest       Digest    `cbor:"-"`
	Principal    Principal `cbor:"1,keyasint"`
	Since        mail.Time `cbor:"2,keyasint"`
	Expires      mail.Time `cbor:"3,keyasint"`
	ClientAddr   string    `cbor:"4,keyasint,omitempty"` // the client's address
	OwnerCreated mail.Time `cbor:"5,keyasint,omitempty"` // when the account or person was made: a later one of that name is another

	// Of whom another server vouches for: what it said of him at log-in.
	Role Role   `cbor:"6,keyasint,omitempty"`
	Name string `cbor:"7,keyasint,omitempty"`

	// Link is a log-in that was only offered: it is good for one Enter. It went out by mail, or with
	// Half to somebody whose password was right and who has to give a code.
	Link         bool `cbor:"8,keyasint,omitempty"`
	AwaitingTOTP bool `cbor:"10,keyasint,omitempty"`

	// ViewedAccounts are accounts whose pages he looks at as the customer sees them. The customer's trail
	// tells of it.
	ViewedAccounts []mail.Login `cbor:"9,keyasint,omitempty"`

	// PasswordSetAt is when the password was set that counted at log-in. Another one since, or none, ends the
	// session: a time of the session itself would let one live whose log-in and the change crossed.
	PasswordSetAt mail.Time `cbor:"11,keyasint,omitempty"`
	// ViaEmailLink is a session that began by a link in a letter.
	ViaEmailLink bool `cbor:"12,keyasint,omitempty"`
	// ViaPasskey is a session that began by a passkey, which is as good as a password and a code.
	ViaPasskey bool `cbor:"13,keyasint,omitempty"`

	// The credential that opened the session, since protocol version 15.
	Passkey        Digest `cbor:"20,keyasint,omitzero"`
	SealedPassword []byte `cbor:"21,keyasint,omitempty"` // the RADIUS password, encrypted with a key derived from the token

	// InheritedSince is the login time of an older session that could read the link; 0 if there was none. It replaces
	// Since as the time of the login.
	InheritedSince mail.Time `cbor:"22,keyasint,omitempty"`
}

// TOTP is a second proof of who somebody is (RFC 6238), beside the password.
type TOTP struct {
	Secret        credentials.Cleartext `cbor:"1,keyasint"`           // in base32, as people type it
	LastStep      uint64                `cbor:"2,keyasint"`           // of the code that was used last: none is good twice
	RecoveryCodes []Digest              `cbor:"3,keyasint,omitempty"` // codes for the day when the telephone is gone
	EnabledAt     mail.Time             `cbor:"4,keyasint"`
	OwnerCreated  mail.Time             `cbor:"5,keyasint,omitempty"` // as of a Session

	Attempts     int       `cbor:"6,keyasint,omitempty"` // since the last right code, or the last wait
	FirstAttempt mail.Time `cbor:"7,keyasint,omitempty"` // when they began
	Lockouts     int       `cbor:"8,keyasint,omitempty"` // since the last right code: each is longer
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

func sessionKey(d Digest) []byte                   { return append([]byte(sessionPrefix), d[:]...) }
func sessionIndexKey(p Principal, d Digest) []byte { return append(sessionIndexOf(p), d[:]...) }
func sessionIndexOf(p Principal) []byte            { return append([]byte(sessionIndexPrefix+string(p)), 0) }
func userKey(name string) []byte                   { return []byte(userPrefix + name) }
func totpKey(p Principal) []byte                   { return []byte(totpPrefix + string(p)) }

// Reader reads the rows. A row that does not decode is mail.Broken.
type Reader struct{ R kv.Reader }

// User is one by name; nil: there is none.
func (r Reader) User(name string) (*User, error) {
	return userTable.Get(r.R, userKey(name))
}

// Users gives those after a name, by name.
func (r Reader) Users(after string, errp *error) iter.Seq[User] {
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
func (r Reader) Sessions(p Principal, errp *error) iter.Seq[Session] {
	prefix := sessionIndexOf(p)
	if p == "" || strings.HasSuffix(string(p), "/") {
		prefix = []byte(sessionIndexPrefix + string(p))
	}
	return kv.ScanFunc(r.R, kv.Prefix(prefix), errp, func(k, _ []byte) (*Session, error) {
		if len(k) < len(Digest{}) {
			return nil, nil // no session has such a key
		}
		return r.Session(Digest(k[len(k)-len(Digest{}):]))
	})
}

// TOTP is the second factor of somebody; nil: he has none.
func (r Reader) TOTP(p Principal) (*TOTP, error) {
	return totpTable.Get(r.R, totpKey(p))
}

var (
	userTable = kv.Table[User]{
		Prefix:      userPrefix,
		FromKey:     func(u *User, name []byte) { u.Name = string(name) },
		DecodeError: func(key []byte, err error) error { return damagedRecord("user "+string(key[len(userPrefix):]), err) },
	}
	sessionTable = kv.Table[Session]{
		Prefix:      sessionPrefix,
		DecodeError: func(_ []byte, err error) error { return damagedRecord("a session", err) },
	}
	passkeyTable = kv.Table[Passkey]{
		Prefix:      passkeyPrefix,
		DecodeError: func(_ []byte, err error) error { return damagedRecord("a passkey", err) },
	}
	totpTable = kv.Table[TOTP]{
		Prefix: totpPrefix,
		DecodeError: func(key []byte, err error) error {
			return damagedRecord("the second factor of "+string(key[len(totpPrefix):]), err)
		},
	}
	referralTable = kv.Table[Referral]{
		Prefix: referralPrefix,
		DecodeError: func(key []byte, err error) error {
			return damagedRecord("the partner of account "+string(key[len(referralPrefix):]), err)
		},
	}
)

func damagedRecord(subject string, err error) error {
	return &mail.Error{Op: "users", Kind: mail.Broken, Err: fmt.Errorf("the record of %s is damaged: %w", subject, err)}
}
