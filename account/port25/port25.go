// Package port25 decides which customer addresses may accept connections on port 25, and how a customer is blocked
// after an open relay finding, a listing or a complaint. An account's [Record] holds each [Exception], abuse [Case] and
// [RelayTest]. [Blocks] and the firewall [Export] are derived from the records and are not stored. [Reader] reads
// the records, and each [Command] changes them.
//
// The package is deterministic: the caller supplies the state and the time. Package account/port25/enforcer runs
// the tests, applies the session filters and sends the notices.
package port25

import (
	"encoding/json"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Command is a change to the port 25 records that every replica applies.
type Command interface {
	Apply(tx kv.Tx, now mail.Time) (Result, error)
}

// Result is returned to the proposer of a Command.
type Result struct {
	Case    int  `cbor:"1,keyasint,omitempty"` // number of the case to which evidence or a reply by mail was added
	Proceed bool `cbor:"2,keyasint,omitempty"` // for StartTest: the account owns the address, so the test may connect

	Login mail.Login `cbor:"3,keyasint,omitempty"` // the account whose record changed
}

// SystemActor is the actor recorded for automatic actions, in records and in the audit log.
const SystemActor = "access"

// Record is the port 25 state of one account. It is read for each outbound recipient, so notes and transcripts are
// stored separately.
type Record struct {
	Login  mail.Login `cbor:"-"`
	Dialup bool       `cbor:"-"` // the account currently has a dial-up or ISDN line
	ADSL   bool       `cbor:"-"` // the account currently has an ADSL line

	// detects a record left behind when an older protocol version removed the account
	AccountCreated   mail.Time   `cbor:"1,keyasint"`
	HomeOffice       bool        `cbor:"2,keyasint,omitempty"` // a home office line, which cannot have exceptions
	Exceptions       []Exception `cbor:"3,keyasint,omitempty"` // at most one per address
	Cases            []Case      `cbor:"4,keyasint,omitempty"` // oldest first
	Tests            []RelayTest `cbor:"5,keyasint,omitempty"` // the latest test of each address
	Filter           Filter      `cbor:"6,keyasint,omitzero"`
	PendingNotices   []Notice    `cbor:"7,keyasint,omitempty"`
	LastNoticeNumber int         `cbor:"8,keyasint,omitempty"` // most recently assigned Notice.Number
	Listings         []Listing   `cbor:"9,keyasint,omitempty"`
}

// Owns reports whether an address is one of the account's fixed addresses, or one of its registered servers and not
// another account's fixed address.
func (r Reader) Owns(login mail.Login, a netip.Addr) (bool, error) {
	owner, err := r.owner(a)
	return owner != "" && owner == login, err
}

// owner returns the account that owns an address, or "" if there is none.
func (r Reader) owner(a netip.Addr) (mail.Login, error) {
	fixed, err := directory.Reader{R: r.R}.ByAddress(a)
	if err != nil || fixed != "" {
		return fixed, err
	}
	server, _, err := relay.Reader{R: r.R}.ByAddress(a)
	return server.Login, err
}

// exclusiveOwner is like owner, but ignores an address that others may share; see relay.Server.ByCode.
func (r Reader) exclusiveOwner(a netip.Addr) (mail.Login, error) {
	fixed, err := directory.Reader{R: r.R}.ByAddress(a)
	if err != nil || fixed != "" {
		return fixed, err
	}
	servers := relay.Reader{R: r.R}
	server, registered, err := servers.ByAddress(a)
	if err != nil || !registered {
		return "", err
	}
	if byCode, err := servers.IsByCode(server); err != nil || byCode {
		return "", err
	}
	return server.Login, nil
}

// editor holds a Record while a command modifies it.
type editor struct {
	*Record
	tx     kv.Tx
	now    mail.Time
	result Result
}

// update reads an account's Record, calls fn to modify it, and stores it with the resulting filter state and index
// entry.
func update(tx kv.Tx, now mail.Time, login mail.Login, fn func(*editor) error) (Result, error) {
	rec, stored, err := Reader{tx}.read(login)
	if err == nil && !stored {
		err = DeleteAccount(tx, login) // leftovers of an earlier account with this login
	}
	if err != nil {
		return Result{}, err
	}
	e := &editor{Record: rec, tx: tx, now: now, result: Result{Login: login}}
	if err := fn(e); err != nil {
		return Result{}, err
	}
	if err := e.indexClosure(); err != nil {
		return Result{}, err
	}
	e.syncFilter()
	return e.result, e.write()
}

// checkOwned returns mail.Invalid unless the account owns the address.
func (e *editor) checkOwned(a netip.Addr) error {
	owns, err := Reader{e.tx}.Owns(e.Login, a)
	if err == nil && !owns {
		err = mail.Failf(mail.Invalid, "address %s is neither a fixed address of account %s nor one of its registered servers; the provider must add it first", a, e.Login)
	}
	return err
}

// audit writes an audit record about the account.
func (e *editor) audit(by, action string, details map[string]any, reason string) error {
	after, err := json.Marshal(details) // deterministic, because Marshal sorts the keys
	if err != nil {
		panic("access: " + err.Error()) // programming error: a value cannot be encoded as JSON
	}
	return directory.AuditRecord{By: by, Action: "access " + action, Object: "account/" + string(e.Login), After: string(after), Reason: reason}.Apply(e.tx, e.now)
}

// MaxReasonBytes limits the reason given for a request or decision.
const MaxReasonBytes = 500

// checkText rejects text that is blank or longer than limit bytes.
func checkText(name, text string, limit int) error {
	switch {
	case strings.TrimSpace(text) == "":
		return mail.Fail(mail.Invalid, name+": must not be empty")
	case len(text) > limit:
		return mail.Failf(mail.Invalid, "%s: too long: %d bytes (limit %d)", name, len(text), limit)
	}
	return nil
}

const day = 24 * time.Hour

// addBusinessDays adds business days (Monday to Friday, UTC) to t, keeping the time of day. If t falls on a weekend,
// counting starts at 00:00 on Monday.
func addBusinessDays(t mail.Time, days int) mail.Time {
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

// find returns a pointer to the first matching item, or nil if there is none.
func find[T any](items []T, match func(*T) bool) *T {
	for i := range items {
		if match(&items[i]) {
			return &items[i]
		}
	}
	return nil
}
