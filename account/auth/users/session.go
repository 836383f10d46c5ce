package users

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxLife bounds a session.
const MaxLife = 30 * 24 * time.Hour

// How often somebody is sent a link: letters that he has not asked for are a nuisance.
const (
	linkEvery = time.Minute
	maxLinks  = 3 // that he has and that are still good
)

// Enter begins a session, or with Link offers one.
type Enter struct {
	Session Session       `cbor:"1,keyasint"` // without its times
	Digest  Digest        `cbor:"2,keyasint"`
	Life    time.Duration `cbor:"3,keyasint"`

	// By what he proves who he is, beside the password that was right.
	Linked Digest `cbor:"4,keyasint,omitempty"` // a link that he has: it is used up
	Step   uint64 `cbor:"5,keyasint,omitempty"` // of the code that he gave
	Spare  Digest `cbor:"6,keyasint,omitempty"` // of the spare code that he gave: it is used up

	// Or by a passkey, instead of password and code.
	Passkey Digest    `cbor:"7,keyasint,omitempty"`
	Asked   mail.Time `cbor:"8,keyasint,omitempty"` // the question that it has answered: it is used up
	Count   uint32    `cbor:"9,keyasint,omitempty"` // that the device tells
}

// Apply does it. mail.Denied: the link or the code was used before, or one is needed.
func (c Enter) Apply(tx kv.Tx, now mail.Time) error {
	s := c.Session
	if err := s.Who.check(); err != nil {
		return err
	}
	if c.Life <= 0 || c.Life > MaxLife || len(s.From) > maxText || len(s.Name) > maxText || len(s.Looks) > 0 || c.Digest == (Digest{}) || s.Half && !s.Link || c.Passkey != (Digest{}) && s.Link || s.Role != "" && !s.Role.Valid() {
		return mail.Fail(mail.Invalid, "invalid session")
	}
	if o, err := (Reader{tx}).Session(c.Digest); err != nil {
		return err
	} else if o != nil && o.Who != s.Who {
		return mail.Fail(mail.Conflict, "the session already exists")
	}
	if err := c.known(tx); err != nil {
		return err
	}
	switch {
	case s.Half:
		// Whoever mistypes the code begins again at once.
	case s.Link:
		if err := seldom(tx, s.Who, now); err != nil {
			return err
		}
	default:
		if err := c.proven(tx, now); err != nil {
			return err
		}
	}
	s.Since, s.Until, s.Keyed = now, now.Add(c.Life), c.Passkey != Digest{}
	if err := makeRoom(tx, s.Who); err != nil {
		return err
	}
	if err := sessionTable.Put(tx, sessionKey(c.Digest), s); err != nil {
		return err
	}
	return tx.Set(whoseKey(s.Who, c.Digest), nil)
}

// known refuses a person who was changed between his password and this command.
func (c Enter) known(tx kv.Tx) error {
	name := c.Session.Who.Person()
	if name == "" {
		return nil
	}
	p, err := Reader{tx}.Person(name)
	if err == nil && (p == nil || p.Closed || p.Made != c.Session.Of || p.Set != c.Session.Pass) {
		err = mail.Fail(mail.Denied, fmt.Sprintf("user %.80q has just been changed; log in again", name))
	}
	return err
}

// proven uses up what somebody proves himself by.
func (c Enter) proven(tx kv.Tx, now mail.Time) error {
	who := c.Session.Who
	if c.Passkey != (Digest{}) {
		return c.answered(tx, now)
	}
	if c.Linked != (Digest{}) {
		l, err := Reader{tx}.Session(c.Linked)
		if err != nil {
			return err
		}
		if l == nil || !l.Link || l.Who != who || l.Until <= now {
			return mail.Fail(mail.Denied, "this link has expired or has already been used; request a new one")
		}
		if err := end(tx, l); err != nil {
			return err
		}
	}
	f, err := Reader{tx}.Factor(who)
	if err != nil || f == nil || f.Of != c.Session.Of {
		return err
	}
	if err := f.use(c.Step, c.Spare); err != nil {
		return err
	}
	return factorTable.Put(tx, factorKey(who), *f)
}

// seldom refuses a link to somebody who was just sent one.
func seldom(tx kv.Tx, who Who, now mail.Time) (err error) {
	n := 0
	for s := range (Reader{tx}).Sessions(who, &err) {
		if !s.Link || s.Half || s.Until <= now {
			continue
		}
		if n++; n >= maxLinks || now.Sub(s.Since) < linkEvery {
			return mail.Fail(mail.Limit, "a link was sent recently; check your inbox and spam folder")
		}
	}
	return unlessBroken(err)
}

// makeRoom ends the oldest session of somebody who has too many; first those that were only begun.
func makeRoom(tx kv.Tx, who Who) (err error) {
	var all []Session
	for s := range (Reader{tx}).Sessions(who, &err) {
		all = append(all, s)
	}
	if err != nil && mail.KindOf(err) != mail.Broken || len(all) < MaxSessions {
		return unlessBroken(err)
	}
	slices.SortFunc(all, func(a, b Session) int {
		if a.Half != b.Half {
			return map[bool]int{true: -1, false: 1}[a.Half]
		}
		if a.Since != b.Since {
			return int(min(max(a.Since-b.Since, -1), 1))
		}
		return bytes.Compare(a.Digest[:], b.Digest[:])
	})
	for i := range all[:len(all)-MaxSessions+1] {
		if err := end(tx, &all[i]); err != nil {
			return err
		}
	}
	return nil
}

func unlessBroken(err error) error {
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		return nil
	}
	return err
}

func end(tx kv.Tx, s *Session) error {
	if err := tx.Delete(sessionKey(s.Digest)); err != nil {
		return err
	}
	return tx.Delete(whoseKey(s.Who, s.Digest))
}

// Leave ends a session, or all of somebody.
type Leave struct {
	Digest Digest `cbor:"1,keyasint,omitempty"` // this one; with Who: all but this one
	Who    Who    `cbor:"2,keyasint,omitempty"`
	By     string `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Leave) Result() (_ int) { return }

// Apply does it, and says how many have ended.
func (c Leave) Apply(tx kv.Tx) (int, error) {
	if c.Who != "" {
		return leave(tx, c.Who, c.Digest)
	}
	s, err := Reader{tx}.Session(c.Digest)
	if err != nil || s == nil {
		return 0, err
	}
	return 1, end(tx, s)
}

func leave(tx kv.Tx, who Who, but Digest) (n int, err error) {
	var all []Session
	for s := range (Reader{tx}).Sessions(who, &err) {
		if s.Digest != but {
			all = append(all, s)
		}
	}
	if err = unlessBroken(err); err != nil {
		return 0, err
	}
	for i := range all {
		if err := end(tx, &all[i]); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// Look lets a session see the pages of an account as its customer does.
type Look struct {
	Digest Digest     `cbor:"1,keyasint"`
	Login  mail.Login `cbor:"2,keyasint"`
	By     string     `cbor:"3,keyasint"`
	Reason string     `cbor:"4,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Look) NoResult() {}

const maxLooks = 100 // accounts of one session; the first is looked at no more

// Apply does it; news: he did not before.
func (c Look) Apply(tx kv.Tx, now mail.Time) (news bool, err error) {
	s, err := Reader{tx}.Session(c.Digest)
	if err == nil && (s == nil || s.Until <= now || s.Link) {
		err = mail.Fail(mail.NotFound, "the session has ended")
	}
	if err != nil || slices.Contains(s.Looks, c.Login) {
		return false, err
	}
	s.Looks = append(s.Looks, c.Login)
	s.Looks = s.Looks[max(0, len(s.Looks)-maxLooks):]
	return true, sessionTable.Put(tx, sessionKey(c.Digest), *s)
}

// Open says that somebody is about to read a customer's message. The machine writes that into the
// audit, and whoever asks for the text gets it afterwards.
type Open struct {
	By      string `cbor:"1,keyasint"`
	Message string `cbor:"2,keyasint"`           // queue and ID
	Header  bool   `cbor:"3,keyasint,omitempty"` // only that
}

// NoResult implements command.WithoutResult.
func (Open) NoResult() {}

// Check refuses one that names nobody, or nothing.
func (c Open) Check() error {
	if c.By == "" || c.Message == "" || len(c.By)+len(c.Message) > maxOpen {
		return mail.Fail(mail.Invalid, "a message view needs a user and a message ID")
	}
	return nil
}

const maxOpen = 1000 // bytes
