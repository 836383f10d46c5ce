package port25

import (
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Opening is an address whose port 25 is open.
type Opening struct {
	Address netip.Addr
	Login   mail.Login
	Ground  Ground
}

// Export is what firewalls are given (A1).
type Export struct {
	Open    []Opening // in order of address
	Blocked int       // addresses that would be open but for a case
	usual   usual
}

// usual is how many exceptions there were yesterday, with those that were granted since.
type usual struct {
	Count int       `cbor:"1,keyasint,omitempty"`
	At    mail.Time `cbor:"2,keyasint,omitempty"` // when they were counted
	Empty bool      `cbor:"3,keyasint,omitempty"` // an operator has said that none is right
	Next  int       `cbor:"4,keyasint,omitempty"` // as counted At, with those granted since: Count falls to it a day later
}

// fewMissing addresses are no reason to ask, however few there were.
const fewMissing = 2

// Export gathers them. An exception counts while its address is the account's. One in a damaged dossier does not,
// which Doubt notices if they are many.
func (r Reader) Export() (out Export, err error) {
	for d := range r.Dossiers("", &err) {
		for _, x := range d.Exceptions {
			if x.State != Granted {
				continue
			}
			switch owns, err := r.Owns(d.Login, x.Address); {
			case err != nil:
				return Export{}, err
			case owns && d.Blocking(x.Address) != nil:
				out.Blocked++
			case owns:
				out.Open = append(out.Open, Opening{x.Address, d.Login, x.Ground})
			}
		}
	}
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return Export{}, err
	}
	slices.SortFunc(out.Open, func(a, b Opening) int { return a.Address.Compare(b.Address) })
	out.usual, err = readUsual(r.R)
	return out, err
}

// Count is how many exceptions are in force. Those that a case blocks are among them: a block must reach the
// firewall without a question.
func (x *Export) Count() int { return len(x.Open) + x.Blocked }

// Doubt says why the list is not handed out until an operator has accepted it; empty: it is.
func (x *Export) Doubt() string {
	switch missing := x.usual.Count - x.Count(); {
	case x.Count() == 0 && !x.usual.Empty:
		return "the list is empty, which would block port 25 for all customers"
	case missing > fewMissing && 4*missing > x.usual.Count:
		return fmt.Sprintf("the list has shrunk to %d addresses from %d", x.Count(), x.usual.Count)
	}
	return ""
}

// Shrunk reports a list that was longer. One that never had an address is in doubt, and nobody misses it.
func (x *Export) Shrunk() bool { return x.Count() < x.usual.Count }

// Stale reports whether today's count is to be noted. One in doubt never is by itself.
func (x *Export) Stale(now mail.Time) bool {
	return (x.Count() != x.usual.Count || x.Count() != x.usual.Next) && now.Sub(x.usual.At) >= day && x.Doubt() == ""
}

// baselineTable treats a damaged record as absent.
var baselineTable = kv.Table[usual]{Prefix: usualRow}

func readUsual(r kv.Reader) (u usual, err error) {
	return baselineTable.GetOrZero(r, []byte(usualRow))
}

func oneMore(tx kv.Tx) error {
	u, err := readUsual(tx)
	if err != nil {
		return err
	}
	return baselineTable.Put(tx, []byte(usualRow), usual{Count: u.Count + 1, At: u.At, Next: u.Next + 1})
}

// Accept says how long the list rightly is.
type Accept struct {
	Count int    `cbor:"1,keyasint,omitempty"`
	By    string `cbor:"2,keyasint,omitempty"` // empty: it is the count of the day, which was in no doubt
}

// Apply implements Command.
func (c Accept) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	was, err := readUsual(tx)
	if err != nil {
		return Done{}, err
	}
	u := usual{Count: c.Count, At: now, Empty: c.Count == 0, Next: c.Count}
	if c.By == "" { // a loss is the measure of the next one only when it is a day old
		u.Count = max(c.Count, was.Next)
	}
	if err := baselineTable.Put(tx, []byte(usualRow), u); err != nil || c.By == "" {
		return Done{}, err
	}
	return Done{}, directory.AuditRecord{By: c.By, Action: "access accept", Object: "access/export", After: fmt.Sprintf(`{"addresses":%d}`, c.Count)}.Apply(tx, now)
}
