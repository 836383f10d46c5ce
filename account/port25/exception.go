package port25

import (
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Category is the basis for a port 25 exception.
type Category string

// The exception categories (guarantee A5).
const (
	Partner    Category = "partner"     // a partner's own well-maintained mail service
	Colocation Category = "colocation"  // a colocated server
	ThirdParty Category = "third-party" // a mail service properly maintained by a third party
)

// ExceptionState is the status of an exception request.
type ExceptionState string

// The exception states. Only Granted opens port 25.
const (
	Requested ExceptionState = "asked"
	Granted   ExceptionState = "granted"
	Refused   ExceptionState = "refused"
	Withdrawn ExceptionState = "withdrawn"
)

// Exception limits.
const (
	MaxSelfManaged = 2  // addresses per account in the categories Partner and Colocation combined
	maxExceptions  = 32 // per account; refused and withdrawn ones are dropped as needed
	decisionDays   = 2  // business days until a decision is due
)

// Exception is a request to open port 25 for an address, together with the decision.
type Exception struct {
	Address       netip.Addr     `cbor:"1,keyasint"`
	Category      Category       `cbor:"2,keyasint"`
	Justification string         `cbor:"3,keyasint"`
	RequestedAt   mail.Time      `cbor:"4,keyasint"`
	RequestedBy   string         `cbor:"5,keyasint"`
	State         ExceptionState `cbor:"6,keyasint"`
	RemindAt      mail.Time      `cbor:"7,keyasint,omitempty"` // time of the next reminder to the provider

	DecidedAt mail.Time `cbor:"8,keyasint,omitempty"`
	DecidedBy string    `cbor:"9,keyasint,omitempty"`
	Reason    string    `cbor:"10,keyasint,omitempty"`

	Questions []Question `cbor:"11,keyasint,omitempty"` // oldest first
}

// Due returns the deadline for the decision, which counts from the request or from the customer's latest answer. It
// returns 0 if the request is decided or awaits the customer.
func (x *Exception) Due() mail.Time {
	if x.State != Requested || x.AwaitsCustomer() {
		return 0
	}
	if q := x.LastQuestion(); q != nil {
		return addBusinessDays(q.AnsweredAt, decisionDays)
	}
	return addBusinessDays(x.RequestedAt, decisionDays)
}

// IsLate reports whether the decision is overdue.
func (x *Exception) IsLate(now mail.Time) bool { return x.Due() != 0 && x.Due() < now }

func (x *Exception) isActive() bool { return x.State == Requested || x.State == Granted }

// Exception returns the exception for an address, or nil if none was requested.
func (rec *Record) Exception(a netip.Addr) *Exception {
	return find(rec.Exceptions, func(x *Exception) bool { return x.Address == a })
}

// IsGranted reports whether an address has a granted exception, even if a case currently blocks it.
func (rec *Record) IsGranted(a netip.Addr) bool {
	x := rec.Exception(a)
	return x != nil && x.State == Granted
}

// RequestException is the command that requests an exception. Repeating a pending request has no effect,
// except that a new justification answers an open question. Clients that predate questions can answer in that way.
type RequestException struct {
	Login         mail.Login `cbor:"1,keyasint"`
	Address       netip.Addr `cbor:"2,keyasint"`
	Category      Category   `cbor:"3,keyasint"`
	Justification string     `cbor:"4,keyasint"`
	By            string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c RequestException) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if c.Category != Partner && c.Category != Colocation && c.Category != ThirdParty {
		return Result{}, mail.InvalidField("ground", "unknown category %q; use %s, %s or %s", c.Category, Partner, Colocation, ThirdParty)
	}
	if err := checkText("reason", c.Justification, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		if err := e.checkOwned(c.Address); err != nil {
			return err
		}
		if x := e.Exception(c.Address); x != nil && x.isActive() {
			if x.State == Requested && x.Category == c.Category {
				if x.AwaitsCustomer() && c.Justification != x.Justification {
					return e.answerQuestion(x, c.Justification, c.By)
				}
				return nil
			}
			return mail.Failf(mail.Exists, "an exception for %s already exists (state %s, category %s)", c.Address, x.State, x.Category)
		}
		if err := e.reserveException(c.Address, c.Category); err != nil {
			return err
		}
		e.Exceptions = append(e.Exceptions, Exception{Address: c.Address, Category: c.Category, Justification: c.Justification, RequestedAt: now, RequestedBy: c.By, State: Requested, RemindAt: addBusinessDays(now, 1)})
		e.queueNotice(Notice{Kind: NoticeRequested, Address: c.Address})
		return e.audit(c.By, "request", map[string]any{"address": c.Address, "ground": c.Category}, c.Justification)
	})
}

// reserveException checks that the account may have another exception. It drops the address's previous exception
// and, at maxExceptions, the oldest inactive one.
func (e *editor) reserveException(a netip.Addr, category Category) error {
	if e.HomeOffice {
		return mail.Failf(mail.Conflict, "account %s has a home office line, which cannot have port 25 opened; it receives mail through the provider's servers", e.Login)
	}
	selfManaged := 0
	for _, x := range e.Exceptions {
		if x.isActive() && x.Category != ThirdParty {
			selfManaged++
		}
	}
	if category != ThirdParty && selfManaged >= MaxSelfManaged {
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d addresses in the categories %s and %s; withdraw one first", e.Login, selfManaged, Partner, Colocation)
	}
	e.Exceptions = slices.DeleteFunc(e.Exceptions, func(x Exception) bool { return x.Address == a })
	if len(e.Exceptions) < maxExceptions {
		return nil
	}
	i := slices.IndexFunc(e.Exceptions, func(x Exception) bool { return !x.isActive() })
	if i < 0 {
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d exceptions; withdraw one first", e.Login, maxExceptions)
	}
	e.Exceptions = slices.Delete(e.Exceptions, i, i+1)
	return nil
}

// DecideException is the command that grants or refuses a request, or withdraws a granted exception.
type DecideException struct {
	Login   mail.Login     `cbor:"1,keyasint"`
	Address netip.Addr     `cbor:"2,keyasint"`
	To      ExceptionState `cbor:"3,keyasint"`
	Reason  string         `cbor:"4,keyasint"`
	By      string         `cbor:"5,keyasint"`
}

// transitions lists the allowed state changes, keyed by the new state.
var transitions = map[ExceptionState]struct {
	from   ExceptionState
	action string
	notice NoticeKind
}{
	Granted:   {Requested, "grant", NoticeGranted},
	Refused:   {Requested, "refuse", NoticeRefused},
	Withdrawn: {Granted, "withdraw", NoticeWithdrawn},
}

// Apply implements Command.
func (c DecideException) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	transition, ok := transitions[c.To]
	if !ok {
		return Result{}, mail.InvalidField("decision", "unknown value %q; use %s, %s or %s", c.To, Granted, Refused, Withdrawn)
	}
	if err := checkText("reason", c.Reason, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		x := e.Exception(c.Address)
		switch {
		case x == nil:
			return mail.Failf(mail.NotFound, "account %s has not requested an exception for %s; first run: bsmtpd port25 request %[1]s %[2]s", c.Login, c.Address)
		case x.State != transition.from:
			return mail.Failf(mail.Conflict, "the exception for %s is in state %s; it must be in state %s to be %s", c.Address, x.State, transition.from, c.To)
		case c.To == Granted:
			if err := e.checkOwned(c.Address); err != nil {
				return err
			}
			if err := incrementBaseline(tx); err != nil {
				return err
			}
		}
		x.State, x.DecidedAt, x.DecidedBy, x.Reason, x.RemindAt = c.To, now, c.By, c.Reason, 0
		e.queueNotice(Notice{Kind: transition.notice, Address: c.Address})
		return e.audit(c.By, transition.action, map[string]any{"address": c.Address, "ground": x.Category}, c.Reason)
	})
}

// SetHomeOffice is the command that sets whether an account has a home office line, which cannot have exceptions.
type SetHomeOffice struct {
	Login      mail.Login `cbor:"1,keyasint"`
	HomeOffice bool       `cbor:"2,keyasint,omitempty"`
	By         string     `cbor:"3,keyasint"`
}

// Apply implements Command. It fails rather than withdraw an exception as a side effect, because mail may be
// arriving on that port.
func (c SetHomeOffice) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		if e.HomeOffice == c.HomeOffice {
			return nil
		}
		if x := find(e.Exceptions, (*Exception).isActive); x != nil {
			return mail.Failf(mail.Conflict, "a home office line cannot have exceptions, and there is one for %s (state %s); refuse or withdraw it first", x.Address, x.State)
		}
		e.HomeOffice = c.HomeOffice
		return e.audit(c.By, "line", map[string]any{"home": c.HomeOffice}, "")
	})
}
