// Package users stores portal users and their sessions. A [Principal] is a staff or partner [User], a customer
// account, or the reader of a single address. Principals have [Session], [TOTP] and [Passkey] records, and a
// [Referral] assigns an account to a partner. [Reader] reads the records.
//
// The package is deterministic: the proposer of a command generates secrets and verifies codes. Applying the
// command consumes single-use credentials.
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

// Limits.
const (
	MaxName       = 64
	MaxUsers      = 10_000
	MaxSessions   = 50 // per principal; the oldest session is evicted
	maxFieldBytes = 200
)

// Role determines a user's permissions.
type Role string

// The roles. Customers have no role; they have access to their own account.
const (
	Operator Role = "operator" // full access
	Helpdesk Role = "helpdesk" // may view everything except message content, and retry queues
	Support  Role = "support"  // Helpdesk, and may raise quotas, hold and release queues, release spam and edit sender lists
	Partner  Role = "partner"  // has a customer's access to the assigned accounts
)

// Valid reports whether r is a known role.
func (r Role) Valid() bool { return r.IsStaff() || r == Partner }

// IsStaff reports whether r is a role of the provider's own staff.
func (r Role) IsStaff() bool { return r == Operator || r == Support || r == Helpdesk }

// Principal identifies a party that can log in:
//
//	person/marloes           a staff user or partner
//	account/jansen           a customer, or the user of a mailbox that belongs to one
//	reader/info@jansen.nl    the reader of a single address
//	inbox/info@jansen.nl     the holder of an emergency inbox link
//	oidc/<digest>            a staff user who uses single sign-on; see OIDCPrincipal
type Principal string

// Prefixes of the kinds of Principal.
const (
	kindUser    = "person/"
	kindAccount = "account/"
	kindReader  = "reader/"
	kindInbox   = "inbox/"
	kindOIDC    = "oidc/"
)

// UserPrincipal, AccountPrincipal and ReaderPrincipal return a Principal of the corresponding kind.
func UserPrincipal(name string) Principal            { return Principal(kindUser + name) }
func AccountPrincipal(login mail.Login) Principal    { return Principal(kindAccount + string(login)) }
func ReaderPrincipal(address mail.Address) Principal { return Principal(kindReader + string(address)) }

// InboxPrincipal returns the principal of those who hold a link to the emergency inbox of an address.
func InboxPrincipal(address mail.Address) Principal { return Principal(kindInbox + string(address)) }

// OIDCPrincipal returns the principal of a single sign-on user. Only the issuer and subject together identify a
// user: names and email addresses can be reassigned, and different issuers can use the same subject.
func OIDCPrincipal(issuer, subject string) Principal {
	sum := sha256.Sum256([]byte(issuer + "\x00" + subject))
	return Principal(kindOIDC + hex.EncodeToString(sum[:oidcDigestBytes]))
}

const oidcDigestBytes = 16

// User returns the user's name, or "" if p is not a staff or partner user.
func (p Principal) User() string { return p.nameOfKind(kindUser) }

// Account returns the account's login, or "" if p is not an account.
func (p Principal) Account() mail.Login { return mail.Login(p.nameOfKind(kindAccount)) }

// Reader returns the reader's address, or "" if p is not a reader.
func (p Principal) Reader() mail.Address { return mail.Address(p.nameOfKind(kindReader)) }

// Inbox returns the address of the emergency inbox, or "" if p is not the holder of a link to one.
func (p Principal) Inbox() mail.Address { return mail.Address(p.nameOfKind(kindInbox)) }

// OIDCDigest returns the digest of the issuer and subject, or "" if p is not a single sign-on user.
func (p Principal) OIDCDigest() string { return p.nameOfKind(kindOIDC) }

// AuditName returns the principal's name for the audit log. For a single sign-on user it is the given display name
// plus the start of the digest, which distinguishes users with the same name.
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
	unknownKind := p.User() == "" && p.Account() == "" && p.Reader() == "" && p.Inbox() == "" && p.OIDCDigest() == ""
	if unknownKind || len(p) > 400 || strings.ContainsRune(string(p), 0) {
		return mail.Failf(mail.Invalid, "%.80q is not a valid user identifier", string(p))
	}
	return nil
}

// User is a member of the provider's staff, or a partner.
type User struct {
	Name          string       `cbor:"-"`
	Role          Role         `cbor:"1,keyasint"`
	Hash          pwhash.Hash  `cbor:"2,keyasint,omitempty"` // password hash; empty if the user has no password
	Email         mail.Address `cbor:"3,keyasint,omitempty"`
	PasswordSetAt mail.Time    `cbor:"4,keyasint,omitempty"`
	Created       mail.Time    `cbor:"5,keyasint,omitempty"`
	By            string       `cbor:"6,keyasint,omitempty"`
	Disabled      bool         `cbor:"7,keyasint,omitempty"` // the user may not log in
}

// Digest is the SHA-256 of a session token, recovery code or passkey ID.
type Digest [32]byte

// Session is a portal session, or a pending login if Link is set.
type Session struct {
	Digest       Digest    `cbor:"-"`
	Principal    Principal `cbor:"1,keyasint"`
	Since        mail.Time `cbor:"2,keyasint"`
	Expires      mail.Time `cbor:"3,keyasint"`
	ClientAddr   string    `cbor:"4,keyasint,omitempty"` // the client's address
	OwnerCreated mail.Time `cbor:"5,keyasint,omitempty"` // creation time of the account or user, to detect reuse of the name

	// Role and Name come from the identity provider at login. They are set for single sign-on. For a reader, Name is
	// the login of the user mailbox that had the address, if any. For an emergency inbox, it is the ID of the link.
	Role Role   `cbor:"6,keyasint,omitempty"`
	Name string `cbor:"7,keyasint,omitempty"`

	// Link marks a pending login that one StartSession can redeem. Its token was sent by email or, if AwaitingTOTP
	// is set, returned to a user who gave the correct password and must still enter a code.
	Link         bool `cbor:"8,keyasint,omitempty"`
	AwaitingTOTP bool `cbor:"10,keyasint,omitempty"`

	// ViewedAccounts lists the accounts whose portal this session views as the customer sees it. The access is
	// recorded in each account's audit log.
	ViewedAccounts []mail.Login `cbor:"9,keyasint,omitempty"`

	// PasswordSetAt is when the password that was current at login was set. Changing or removing that password ends
	// the session. Comparing with the session's start time instead would miss a change that raced with the login.
	PasswordSetAt mail.Time `cbor:"11,keyasint,omitempty"`
	// ViaEmailLink reports that the session was opened with an emailed login link.
	ViaEmailLink bool `cbor:"12,keyasint,omitempty"`
	// ViaPasskey reports that the session was opened with a passkey, which counts as both a password and a second
	// factor.
	ViaPasskey bool `cbor:"13,keyasint,omitempty"`

	// The credential that opened the session. These fields require protocol version 15.
	Passkey        Digest `cbor:"20,keyasint,omitzero"`
	SealedPassword []byte `cbor:"21,keyasint,omitempty"` // the RADIUS password, encrypted with a key derived from the token

	// InheritedSince is the login time of an older session that could read this session's login link, or 0 if there
	// was none. It replaces Since as the time of the login.
	InheritedSince mail.Time `cbor:"22,keyasint,omitempty"`
}

// TOTP holds a principal's two-factor authentication state (RFC 6238).
type TOTP struct {
	Secret        credentials.Cleartext `cbor:"1,keyasint"`           // in base32, as entered in an authenticator app
	LastStep      uint64                `cbor:"2,keyasint"`           // time step of the last code used; prevents replay
	RecoveryCodes []Digest              `cbor:"3,keyasint,omitempty"` // digests of the unused recovery codes
	EnabledAt     mail.Time             `cbor:"4,keyasint"`
	OwnerCreated  mail.Time             `cbor:"5,keyasint,omitempty"` // see Session.OwnerCreated

	Attempts     int       `cbor:"6,keyasint,omitempty"` // attempts since the last correct code or lockout period
	FirstAttempt mail.Time `cbor:"7,keyasint,omitempty"` // time of the first of those attempts
	Lockouts     int       `cbor:"8,keyasint,omitempty"` // lockouts since the last correct code; each doubles the period
}

// CheckName validates a user name and returns it trimmed and in lower case, as it is stored.
func CheckName(name string) (string, error) {
	name = strings.ToLower(strings.TrimSpace(name))
	ok := name != "" && len(name) <= MaxName
	for _, r := range name {
		ok = ok && ('a' <= r && r <= 'z' || '0' <= r && r <= '9' || strings.ContainsRune(".-_", r))
	}
	if !ok {
		return "", mail.Failf(mail.Invalid, "invalid user name %.80q; use at most %d characters: a-z, digits, dots and hyphens", name, MaxName)
	}
	return name, nil
}

func sessionKey(d Digest) []byte                   { return append([]byte(sessionPrefix), d[:]...) }
func sessionIndexKey(p Principal, d Digest) []byte { return append(sessionIndexOf(p), d[:]...) }
func sessionIndexOf(p Principal) []byte            { return append([]byte(sessionIndexPrefix+string(p)), 0) }
func userKey(name string) []byte                   { return []byte(userPrefix + name) }
func totpKey(p Principal) []byte                   { return []byte(totpPrefix + string(p)) }

// Reader reads this package's records from the state store. It returns mail.Broken for a record that cannot be
// decoded.
type Reader struct{ R kv.Reader }

// User returns the named user, or nil if there is none.
func (r Reader) User(name string) (*User, error) {
	return userTable.Get(r.R, userKey(name))
}

// Users iterates in name order over the users whose names sort after the given one.
func (r Reader) Users(after string, errp *error) iter.Seq[User] {
	return userTable.ScanAfter(r.R, after, errp)
}

// Session returns the session whose token has digest d, or nil if there is none.
func (r Reader) Session(d Digest) (*Session, error) {
	s, err := sessionTable.Get(r.R, sessionKey(d))
	if s != nil {
		s.Digest = d
	}
	return s, err
}

// Sessions iterates over a principal's sessions, including login links. A bare prefix such as "person/" selects all
// principals of that kind, and "" selects all.
func (r Reader) Sessions(p Principal, errp *error) iter.Seq[Session] {
	prefix := sessionIndexOf(p)
	if p == "" || strings.HasSuffix(string(p), "/") {
		prefix = []byte(sessionIndexPrefix + string(p))
	}
	return kv.ScanFunc(r.R, kv.Prefix(prefix), errp, func(k, _ []byte) (*Session, error) {
		if len(k) < len(Digest{}) {
			return nil, nil // skip a malformed index key
		}
		return r.Session(Digest(k[len(k)-len(Digest{}):]))
	})
}

// TOTP returns a principal's TOTP record, or nil if there is none.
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
