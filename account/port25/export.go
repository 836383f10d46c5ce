package port25

import (
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ExportEntry is an address whose port 25 is open.
type ExportEntry struct {
	Address  netip.Addr
	Login    mail.Login
	Category Category
}

// Export is what firewalls are given (A1).
type Export struct {
	Open     []ExportEntry // in order of address
	Blocked  int           // addresses that would be open but for a case
	baseline baseline
}

// baseline is how many exceptions there were yesterday, with those that were granted since.
type baseline struct {
	Count      int       `cbor:"1,keyasint,omitempty"`
	At         mail.Time `cbor:"2,keyasint,omitempty"` // when they were counted
	AllowEmpty bool      `cbor:"3,keyasint,omitempty"` // an operator has said that none is right
	Next       int       `cbor:"4,keyasint,omitempty"` // as counted At, with those granted since: Count falls to it a day later
}

// shrinkTolerance addresses are no reason to ask, however few there were.
const shrinkTolerance = 2

// Export gathers them. An exception counts while its address is the account's. One in a damaged dossier does not,
// which Doubt notices if they are many.
func (r Reader) Export() (out Export, err error) {
	for rec := range r.Records("", &err) {
		for _, x := range rec.Exceptions {
			if x.State != Granted {
				continue
			}
			switch owns, err := r.Owns(rec.Login, x.Address); {
			case err != nil:
				return Export{}, err
			case owns && rec.BlockingCase(x.Address) != nil:
				out.Blocked++
			case owns:
				out.Open = append(out.Open, ExportEntry{x.Address, rec.Login, x.Category})
			}
		}
	}
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return Export{}, err
	}
	slices.SortFunc(out.Open, func(a, b ExportEntry) int { return a.Address.Compare(b.Address) })
	out.baseline, err = readBaseline(r.R)
	return out, err
}

// Count is how many exceptions are in force. Those that a case blocks are among them: a block must reach the
// firewall without a question.
func (x *Export) Count() int { return len(x.Open) + x.Blocked }

// WithholdReason says why the list is not handed out until an operator has accepted it; empty: it is.
func (x *Export) WithholdReason() string {
	switch missing := x.baseline.Count - x.Count(); {
	case x.Count() == 0 && !x.baseline.AllowEmpty:
		return "the list is empty, which would block port 25 for all customers"
	case missing > shrinkTolerance && 4*missing > x.baseline.Count:
		return fmt.Sprintf("the list has shrunk to %d addresses from %d", x.Count(), x.baseline.Count)
	}
	return ""
}

// HasShrunk reports a list that was longer. One that never had an address is in doubt, and nobody misses it.
func (x *Export) HasShrunk() bool { return x.Count() < x.baseline.Count }

// IsBaselineStale reports whether today's count is to be noted. One in doubt never is by itself.
func (x *Export) IsBaselineStale(now mail.Time) bool {
	return (x.Count() != x.baseline.Count || x.Count() != x.baseline.Next) && now.Sub(x.baseline.At) >= day && x.WithholdReason() == ""
}

// baselineTable treats a damaged record as absent.
var baselineTable = kv.Table[baseline]{Prefix: baselineKey}

func readBaseline(r kv.Reader) (b baseline, err error) {
	return baselineTable.GetOrZero(r, []byte(baselineKey))
}

func incrementBaseline(tx kv.Tx) error {
	b, err := readBaseline(tx)
	if err != nil {
		return err
	}
	return baselineTable.Put(tx, []byte(baselineKey), baseline{Count: b.Count + 1, At: b.At, Next: b.Next + 1})
}

// SetBaseline says how long the list rightly is.
type SetBaseline struct {
	Count int    `cbor:"1,keyasint,omitempty"`
	By    string `cbor:"2,keyasint,omitempty"` // empty: it is the count of the day, which was in no doubt
}

// Apply implements Command.
func (c SetBaseline) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	old, err := readBaseline(tx)
	if err != nil {
		return Result{}, err
	}
	b := baseline{Count: c.Count, At: now, AllowEmpty: c.Count == 0, Next: c.Count}
	if c.By == "" { // a loss is the measure of the next one only when it is a day old
		b.Count = max(c.Count, old.Next)
	}
	if err := baselineTable.Put(tx, []byte(baselineKey), b); err != nil || c.By == "" {
		return Result{}, err
	}
	return Result{}, directory.AuditRecord{By: c.By, Action: "access accept", Object: "access/export", After: fmt.Sprintf(`{"addresses":%d}`, c.Count)}.Apply(tx, now)
}
