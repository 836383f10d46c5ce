// Package port25 decides who may be reached on port 25, and what is closed for a customer whose server relays for
// strangers.
//
// It is pure: rows and the time are given to it. All that is known of an account stands in its Dossier, and what is
// blocked follows from that and is stored nowhere else. account/port25/enforcer does what a dossier asks for: tests, filters on
// sessions, letters.
package port25

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Command is a change that all replicas make.
type Command interface {
	Apply(tx kv.Tx, now mail.Time) (Result, error)
}

// Result is what a command tells who has proposed it.
type Result struct {
	Case    int  `cbor:"1,keyasint,omitempty"` // that a complaint or a proof belongs to
	Proceed bool `cbor:"2,keyasint,omitempty"` // of Begin: the address is the customer's, and may be connected to

	Login mail.Login `cbor:"3,keyasint,omitempty"` // whose dossier it was
}

// SystemActor is who acts where no person does, in rows and the audit.
const SystemActor = "access"

// Record is what is known of one account. It is read for each recipient to whom the account sends, so long texts
// have rows of their own.
type Record struct {
	Login  mail.Login `cbor:"-"`
	Dialup bool       `cbor:"-"` // the line is dial-up or ISDN, as the account has it now

	AccountCreated   mail.Time   `cbor:"1,keyasint"`           // when the account was made: an older release removes accounts and leaves this
	HomeOffice       bool        `cbor:"2,keyasint,omitempty"` // the line is for somebody who works at home
	Exceptions       []Exception `cbor:"3,keyasint,omitempty"` // one for each address
	Cases            []Case      `cbor:"4,keyasint,omitempty"` // the oldest first
	Tests            []RelayTest `cbor:"5,keyasint,omitempty"` // the latest of each address
	Filter           Filter      `cbor:"6,keyasint,omitzero"`
	PendingNotices   []Notice    `cbor:"7,keyasint,omitempty"`
	LastNoticeNumber int         `cbor:"8,keyasint,omitempty"` // of letters
}

// Owns reports whether an address is an account's: one of its fixed addresses, or a registered server that is nobody
// else's fixed address.
func (r Reader) Owns(login mail.Login, a netip.Addr) (bool, error) {
	owner, err := r.owner(a)
	return owner != "" && owner == login, err
}

// owner is the account that owns an address; empty: none does.
func (r Reader) owner(a netip.Addr) (mail.Login, error) {
	fixed, err := directory.Reader{R: r.R}.ByAddress(a)
	if err != nil || fixed != "" {
		return fixed, err
	}
	server, _, err := relay.Reader{R: r.R}.ByAddress(a)
	return server.Login, err
}

// editor is a dossier while a command changes it.
type editor struct {
	*Record
	tx     kv.Tx
	now    mail.Time
	result Result
}

// update reads a dossier, lets do change it, and writes it with what follows from that.
func update(tx kv.Tx, now mail.Time, login mail.Login, fn func(*editor) error) (Result, error) {
	rec, stored, err := Reader{tx}.read(login)
	if err == nil && !stored {
		err = DeleteAccount(tx, login) // what an earlier account of this name may have left
	}
	if err != nil {
		return Result{}, err
	}
	e := &editor{Record: rec, tx: tx, now: now, result: Result{Login: login}}
	if err := fn(e); err != nil {
		return Result{}, err
	}
	e.syncFilter()
	return e.result, e.write()
}

// checkOwned refuses an address that is not the account's.
func (e *editor) checkOwned(a netip.Addr) error {
	owns, err := Reader{e.tx}.Owns(e.Login, a)
	if err == nil && !owns {
		err = mail.Fail(mail.Invalid, fmt.Sprintf("address %s is neither a fixed address of account %s nor one of its registered servers; the provider must add it first", a, e.Login))
	}
	return err
}

// audit leaves a line in the account's trail.
func (e *editor) audit(by, action string, details map[string]any, reason string) error {
	after, err := json.Marshal(details) // in order of keys
	if err != nil {
		panic("access: " + err.Error()) // a field of ours that JSON cannot hold
	}
	return directory.AuditRecord{By: by, Action: "access " + action, Object: "account/" + string(e.Login), After: string(after), Reason: reason}.Apply(e.tx, e.now)
}

// MaxReasonBytes bounds, in bytes, why somebody asks or decides.
const MaxReasonBytes = 500

// checkText refuses words that are missing, or too many.
func checkText(name, text string, limit int) error {
	switch {
	case strings.TrimSpace(text) == "":
		return mail.Fail(mail.Invalid, name+": must not be empty")
	case len(text) > limit:
		return mail.Fail(mail.Invalid, fmt.Sprintf("%s: too long: %d bytes (limit %d)", name, len(text), limit))
	}
	return nil
}

const day = 24 * time.Hour

// addWorkingDays is the same time of day so many days later, of which Saturday and Sunday (UTC) are none. What
// begins in a weekend begins with Monday.
func addWorkingDays(t mail.Time, days int) mail.Time {
	isWeekend := func(t mail.Time) bool {
		weekday := t.Std().UTC().Weekday()
		return weekday == time.Saturday || weekday == time.Sunday
	}
	for isWeekend(t) {
		t = mail.At(t.Std().Truncate(day)).Add(day)
	}
	for days > 0 {
		if t = t.Add(day); !isWeekend(t) {
			days--
		}
	}
	return t
}

// find points at the first of a list that is so; nil: none is.
func find[T any](items []T, match func(*T) bool) *T {
	for i := range items {
		if match(&items[i]) {
			return &items[i]
		}
	}
	return nil
}
