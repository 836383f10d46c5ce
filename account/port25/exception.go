package port25

import (
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Ground is why port 25 of an address may be open.
type Ground string

// The grounds (A5).
const (
	Partner    Ground = "partner"     // a partner's own mail service, which he keeps well
	Colocation Ground = "colocation"  // a server on colocation
	ThirdParty Ground = "third-party" // a mail service that a third party keeps well
)

// State is how far a request has come.
type State string

// The states. Only Granted opens anything.
const (
	Asked     State = "asked"
	Granted   State = "granted"
	Refused   State = "refused"
	Withdrawn State = "withdrawn"
)

// Bounds of exceptions.
const (
	MaxOwn        = 2  // addresses of an account on the grounds Partner and Colocation together
	maxExceptions = 32 // of an account; those that have ended make room
	decideDays    = 2  // working days until a decision is due
)

// Exception is a request to open port 25 of an address, and what became of it.
type Exception struct {
	Address netip.Addr `cbor:"1,keyasint"`
	Ground  Ground     `cbor:"2,keyasint"`
	Why     string     `cbor:"3,keyasint"`
	Asked   mail.Time  `cbor:"4,keyasint"`
	AskedBy string     `cbor:"5,keyasint"`
	State   State      `cbor:"6,keyasint"`
	Remind  mail.Time  `cbor:"7,keyasint,omitempty"` // when the provider hears of it again

	Decided   mail.Time `cbor:"8,keyasint,omitempty"`
	DecidedBy string    `cbor:"9,keyasint,omitempty"`
	Reason    string    `cbor:"10,keyasint,omitempty"`
}

// Due is when the decision is.
func (x *Exception) Due() mail.Time { return afterWorkingDays(x.Asked, decideDays) }

func (x *Exception) stands() bool { return x.State == Asked || x.State == Granted }

// Exception is that of an address; nil: nobody has asked for one.
func (d *Dossier) Exception(a netip.Addr) *Exception {
	return find(d.Exceptions, func(x *Exception) bool { return x.Address == a })
}

// Granted reports whether an address has an exception, which a case may block.
func (d *Dossier) Granted(a netip.Addr) bool {
	x := d.Exception(a)
	return x != nil && x.State == Granted
}

// Request asks for an exception. The same request again changes nothing.
type Request struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Address netip.Addr `cbor:"2,keyasint"`
	Ground  Ground     `cbor:"3,keyasint"`
	Why     string     `cbor:"4,keyasint"`
	By      string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c Request) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if c.Ground != Partner && c.Ground != Colocation && c.Ground != ThirdParty {
		return Done{}, mail.Fail(mail.Invalid, fmt.Sprintf("ground: unknown category %q; use %s, %s or %s", c.Ground, Partner, Colocation, ThirdParty))
	}
	if err := needText("reason", c.Why, MaxReason); err != nil {
		return Done{}, err
	}
	return change(tx, now, c.Login, func(e *edit) error {
		if err := e.his(c.Address); err != nil {
			return err
		}
		if x := e.Exception(c.Address); x != nil && x.stands() {
			if x.State == Asked && x.Ground == c.Ground {
				return nil
			}
			return mail.Fail(mail.Exists, fmt.Sprintf("an exception for %s already exists (state %s, category %s)", c.Address, x.State, x.Ground))
		}
		if err := e.roomFor(c.Address, c.Ground); err != nil {
			return err
		}
		e.Exceptions = append(e.Exceptions, Exception{Address: c.Address, Ground: c.Ground, Why: c.Why, Asked: now, AskedBy: c.By, State: Asked, Remind: afterWorkingDays(now, 1)})
		e.owe(Letter{About: Requested, Address: c.Address})
		return e.audit(c.By, "request", map[string]any{"address": c.Address, "ground": c.Ground}, c.Why)
	})
}

// roomFor refuses what the rules do not allow, and lets what has ended make room.
func (e *edit) roomFor(a netip.Addr, g Ground) error {
	if e.Home {
		return mail.Fail(mail.Conflict, fmt.Sprintf("account %s has a home office line, which cannot have port 25 opened; it receives mail through the provider's servers", e.Login))
	}
	own := 0
	for _, x := range e.Exceptions {
		if x.stands() && x.Ground != ThirdParty {
			own++
		}
	}
	if g != ThirdParty && own >= MaxOwn {
		return mail.Fail(mail.Limit, fmt.Sprintf("account %s has reached the limit of %d addresses in the categories %s and %s; withdraw one first", e.Login, own, Partner, Colocation))
	}
	e.Exceptions = slices.DeleteFunc(e.Exceptions, func(x Exception) bool { return x.Address == a })
	if len(e.Exceptions) < maxExceptions {
		return nil
	}
	i := slices.IndexFunc(e.Exceptions, func(x Exception) bool { return !x.stands() })
	if i < 0 {
		return mail.Fail(mail.Limit, fmt.Sprintf("account %s has reached the limit of %d exceptions; withdraw one first", e.Login, maxExceptions))
	}
	e.Exceptions = slices.Delete(e.Exceptions, i, i+1)
	return nil
}

// Decide grants or refuses a request, or withdraws what was granted.
type Decide struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Address netip.Addr `cbor:"2,keyasint"`
	To      State      `cbor:"3,keyasint"`
	Reason  string     `cbor:"4,keyasint"`
	By      string     `cbor:"5,keyasint"`
}

// decisions are the steps that there are, by where they lead.
var decisions = map[State]struct {
	from  State
	deed  string
	about About
}{
	Granted:   {Asked, "grant", WasGranted},
	Refused:   {Asked, "refuse", WasRefused},
	Withdrawn: {Granted, "withdraw", WasWithdrawn},
}

// Apply implements Command.
func (c Decide) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	step, ok := decisions[c.To]
	if !ok {
		return Done{}, mail.Fail(mail.Invalid, fmt.Sprintf("decision: unknown value %q; use %s, %s or %s", c.To, Granted, Refused, Withdrawn))
	}
	if err := needText("reason", c.Reason, MaxReason); err != nil {
		return Done{}, err
	}
	return change(tx, now, c.Login, func(e *edit) error {
		x := e.Exception(c.Address)
		switch {
		case x == nil:
			return mail.Fail(mail.NotFound, fmt.Sprintf("account %s has not requested an exception for %s; first run: bsmtpd port25 request %[1]s %[2]s", c.Login, c.Address))
		case x.State != step.from:
			return mail.Fail(mail.Conflict, fmt.Sprintf("the exception for %s is in state %s; it must be in state %s to be %s", c.Address, x.State, step.from, c.To))
		case c.To == Granted:
			if err := e.his(c.Address); err != nil {
				return err
			}
			if err := oneMore(tx); err != nil {
				return err
			}
		}
		x.State, x.Decided, x.DecidedBy, x.Reason, x.Remind = c.To, now, c.By, c.Reason, 0
		e.owe(Letter{About: step.about, Address: c.Address})
		return e.audit(c.By, step.deed, map[string]any{"address": c.Address, "ground": x.Ground}, c.Reason)
	})
}

// SetHome says whether a line is for somebody who works at home.
type SetHome struct {
	Login mail.Login `cbor:"1,keyasint"`
	Home  bool       `cbor:"2,keyasint,omitempty"`
	By    string     `cbor:"3,keyasint"`
}

// Apply implements Command. It closes no port by the way: mail may be coming in there.
func (c SetHome) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return change(tx, now, c.Login, func(e *edit) error {
		if e.Home == c.Home {
			return nil
		}
		if x := find(e.Exceptions, (*Exception).stands); x != nil {
			return mail.Fail(mail.Conflict, fmt.Sprintf("a home office line cannot have exceptions, and there is one for %s (state %s); refuse or withdraw it first", x.Address, x.State))
		}
		e.Home = c.Home
		return e.audit(c.By, "line", map[string]any{"home": c.Home}, "")
	})
}
