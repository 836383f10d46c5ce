package users

import (
	"bytes"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxSessionLifetime is the maximum value of StartSession.Lifetime.
const MaxSessionLifetime = 30 * 24 * time.Hour

// Rate limits for login links, which protect users from unsolicited email.
const (
	minLinkInterval = time.Minute
	maxLinks        = 3 // unexpired links per principal
)

// StartSession is the command that creates a session or, if Session.Link is set, a single-use login link.
type StartSession struct {
	Session  Session       `cbor:"1,keyasint"` // Apply sets Since and Expires
	Digest   Digest        `cbor:"2,keyasint"`
	Lifetime time.Duration `cbor:"3,keyasint"`

	// Single-use credentials, which the command consumes. The proposer has already checked any password.
	LinkDigest   Digest `cbor:"4,keyasint,omitempty"` // the login link being redeemed
	TOTPStep     uint64 `cbor:"5,keyasint,omitempty"` // time step of the submitted TOTP code
	RecoveryCode Digest `cbor:"6,keyasint,omitempty"` // digest of the submitted recovery code

	// A passkey login, which replaces the password and the code.
	Passkey       Digest    `cbor:"7,keyasint,omitempty"`
	ChallengeTime mail.Time `cbor:"8,keyasint,omitempty"` // issue time of the answered challenge, which is consumed
	SignCount     uint32    `cbor:"9,keyasint,omitempty"` // signature counter reported by the device
}

// Apply stores the session. It returns mail.Denied if a link or code has already been used, or if a required code
// is missing.
func (c StartSession) Apply(tx kv.Tx, now mail.Time) error {
	s := c.Session
	if err := s.Principal.validate(); err != nil {
		return err
	}
	if c.Lifetime <= 0 || c.Lifetime > MaxSessionLifetime || len(s.ClientAddr) > maxFieldBytes || len(s.Name) > maxFieldBytes || len(s.ViewedAccounts) > 0 || c.Digest == (Digest{}) || s.AwaitingTOTP && !s.Link || c.Passkey != (Digest{}) && s.Link || s.Role != "" && !s.Role.Valid() {
		return mail.Fail(mail.Invalid, "invalid session")
	}
	if existing, err := (Reader{tx}).Session(c.Digest); err != nil {
		return err
	} else if existing != nil && existing.Principal != s.Principal {
		return mail.Fail(mail.Conflict, "the session already exists")
	}
	if err := c.checkUserUnchanged(tx); err != nil {
		return err
	}
	switch {
	case s.AwaitingTOTP:
		// No rate limit applies, because a user who mistypes the code starts over immediately.
	case s.Link:
		if err := checkLinkRate(tx, s.Principal, now); err != nil {
			return err
		}
	default:
		if err := c.consumeCredentials(tx, now); err != nil {
			return err
		}
	}
	s.Since, s.Expires, s.ViaPasskey = now, now.Add(c.Lifetime), c.Passkey != Digest{}
	if err := evictSessions(tx, s.Principal); err != nil {
		return err
	}
	if err := sessionTable.Put(tx, sessionKey(c.Digest), s); err != nil {
		return err
	}
	return tx.Set(sessionIndexKey(s.Principal, c.Digest), nil)
}

// checkUserUnchanged rejects the login if the user was removed, disabled or given a new password since the password
// check.
func (c StartSession) checkUserUnchanged(tx kv.Tx) error {
	name := c.Session.Principal.User()
	if name == "" {
		return nil
	}
	u, err := Reader{tx}.User(name)
	if err == nil && (u == nil || u.Disabled || u.Created != c.Session.OwnerCreated || u.PasswordSetAt != c.Session.PasswordSetAt) {
		err = mail.Failf(mail.Denied, "user %.80q has just been changed; log in again", name)
	}
	return err
}

// consumeCredentials marks the login's passkey challenge, link, TOTP code or recovery code as used.
func (c StartSession) consumeCredentials(tx kv.Tx, now mail.Time) error {
	principal := c.Session.Principal
	if c.Passkey != (Digest{}) {
		return c.consumeChallenge(tx, now)
	}
	if c.LinkDigest != (Digest{}) {
		link, err := Reader{tx}.Session(c.LinkDigest)
		if err != nil {
			return err
		}
		if link == nil || !link.Link || link.Principal != principal || link.Expires <= now {
			return mail.Fail(mail.Denied, "this link has expired or has already been used; request a new one").
				WithCode(mail.CodeLinkExpired)
		}
		if err := deleteSession(tx, link); err != nil {
			return err
		}
	}
	totp, err := Reader{tx}.TOTP(principal)
	if err != nil || totp == nil || totp.OwnerCreated != c.Session.OwnerCreated {
		return err
	}
	if err := totp.consumeCode(c.TOTPStep, c.RecoveryCode); err != nil {
		return err
	}
	return totpTable.Put(tx, totpKey(principal), *totp)
}

// checkLinkRate returns mail.Limit if the principal was just sent a login link or already has maxLinks.
func checkLinkRate(tx kv.Tx, principal Principal, now mail.Time) (err error) {
	n := 0
	for s := range (Reader{tx}).Sessions(principal, &err) {
		if !s.Link || s.AwaitingTOTP || s.Expires <= now {
			continue
		}
		if n++; n >= maxLinks || now.Sub(s.Since) < minLinkInterval {
			return mail.Fail(mail.Limit, "a link was sent recently; check your inbox and spam folder")
		}
	}
	return mail.IgnoreUndecodable(err)
}

// evictSessions deletes sessions so that a new one fits within MaxSessions. Logins that await a TOTP code go first,
// then the oldest sessions.
func evictSessions(tx kv.Tx, principal Principal) (err error) {
	var sessions []Session
	for s := range (Reader{tx}).Sessions(principal, &err) {
		sessions = append(sessions, s)
	}
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	if len(sessions) < MaxSessions {
		return nil
	}
	slices.SortFunc(sessions, func(a, b Session) int {
		if a.AwaitingTOTP != b.AwaitingTOTP {
			return map[bool]int{true: -1, false: 1}[a.AwaitingTOTP]
		}
		if a.Since != b.Since {
			return int(min(max(a.Since-b.Since, -1), 1))
		}
		return bytes.Compare(a.Digest[:], b.Digest[:])
	})
	for i := range sessions[:len(sessions)-MaxSessions+1] {
		if err := deleteSession(tx, &sessions[i]); err != nil {
			return err
		}
	}
	return nil
}

func deleteSession(tx kv.Tx, s *Session) error {
	if err := tx.Delete(sessionKey(s.Digest)); err != nil {
		return err
	}
	return tx.Delete(sessionIndexKey(s.Principal, s.Digest))
}

// EndSessions is the command that ends one session or all sessions of a principal.
type EndSessions struct {
	Digest    Digest    `cbor:"1,keyasint,omitempty"` // the session to end or, if Principal is set, to keep
	Principal Principal `cbor:"2,keyasint,omitempty"`
	By        string    `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (EndSessions) Result() (_ int) { return }

// Apply deletes the sessions and returns their number.
func (c EndSessions) Apply(tx kv.Tx) (int, error) {
	if c.Principal != "" {
		return deleteSessions(tx, c.Principal, c.Digest)
	}
	s, err := Reader{tx}.Session(c.Digest)
	if err != nil || s == nil {
		return 0, err
	}
	return 1, deleteSession(tx, s)
}

// DeleteAllSessions deletes all sessions and login links without decoding them. It is for a restored backup, whose
// sessions may have been ended since.
func DeleteAllSessions(tx kv.Tx) error {
	if err := kv.DeletePrefix(tx, []byte(sessionPrefix)); err != nil {
		return err
	}
	return kv.DeletePrefix(tx, []byte(sessionIndexPrefix))
}

func deleteSessions(tx kv.Tx, principal Principal, except Digest) (n int, err error) {
	var sessions []Session
	for s := range (Reader{tx}).Sessions(principal, &err) {
		if s.Digest != except {
			sessions = append(sessions, s)
		}
	}
	if err = mail.IgnoreUndecodable(err); err != nil {
		return 0, err
	}
	for i := range sessions {
		if err := deleteSession(tx, &sessions[i]); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// ViewAccount is the command that lets a session view an account's portal as the customer sees it.
type ViewAccount struct {
	Digest Digest     `cbor:"1,keyasint"`
	Login  mail.Login `cbor:"2,keyasint"`
	By     string     `cbor:"3,keyasint"`
	Reason string     `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (ViewAccount) NoResult() {}

const maxViewedAccounts = 100 // per session; the oldest entry is dropped

// Apply adds the account to the session's ViewedAccounts and reports whether it was new.
func (c ViewAccount) Apply(tx kv.Tx, now mail.Time) (added bool, err error) {
	s, err := Reader{tx}.Session(c.Digest)
	if err == nil && (s == nil || s.Expires <= now || s.Link) {
		err = mail.Fail(mail.NotFound, "the session has ended")
	}
	if err != nil || slices.Contains(s.ViewedAccounts, c.Login) {
		return false, err
	}
	s.ViewedAccounts = append(s.ViewedAccounts, c.Login)
	s.ViewedAccounts = s.ViewedAccounts[max(0, len(s.ViewedAccounts)-maxViewedAccounts):]
	return true, sessionTable.Put(tx, sessionKey(c.Digest), *s)
}

// ViewMessage is the command that records that a user is about to read a customer's message. The state machine
// writes an audit log entry, and only then is the message returned.
type ViewMessage struct {
	By         string `cbor:"1,keyasint"`
	Message    string `cbor:"2,keyasint"`           // queue and message ID
	HeaderOnly bool   `cbor:"3,keyasint,omitempty"` // only the header is read
}

// NoResult implements command.WithoutResult.
func (ViewMessage) NoResult() {}

// Check returns an error if the user or message is missing, or if they are too long.
func (c ViewMessage) Check() error {
	if c.By == "" || c.Message == "" || len(c.By)+len(c.Message) > maxViewMessageBytes {
		return mail.Fail(mail.Invalid, "a message view needs a user and a message ID")
	}
	return nil
}

const maxViewMessageBytes = 1000 // combined length of By and Message
