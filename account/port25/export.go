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

// Export is the port 25 allowlist for the provider's firewalls (guarantee A1).
type Export struct {
	Open     []ExportEntry // sorted by address
	Blocked  int           // granted addresses omitted because of a case
	baseline baseline
}

// baseline is the expected number of exceptions: yesterday's count plus those granted since.
type baseline struct {
	Count      int       `cbor:"1,keyasint,omitempty"`
	At         mail.Time `cbor:"2,keyasint,omitempty"` // time of the last count
	AllowEmpty bool      `cbor:"3,keyasint,omitempty"` // an operator has accepted an empty list
	Next       int       `cbor:"4,keyasint,omitempty"` // the count at At plus grants since; Count drops to it a day later
}

// shrinkTolerance is the number of addresses by which even a short list may shrink without confirmation.
const shrinkTolerance = 2

// Export builds the allowlist. An exception counts only while the account owns its address. Exceptions in
// undecodable records are omitted, which WithholdReason detects if there are many.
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
	if err != nil && !mail.IsUndecodable(err) {
		return Export{}, err
	}
	slices.SortFunc(out.Open, func(a, b ExportEntry) int { return a.Address.Compare(b.Address) })
	out.baseline, err = readBaseline(r.R)
	return out, err
}

// Count returns the number of exceptions in force. It includes blocked ones, so that a block reaches the firewall
// without an operator's confirmation.
func (x *Export) Count() int { return len(x.Open) + x.Blocked }

// WithholdReason returns why the list must be withheld until an operator accepts it, or "" if it can be served.
func (x *Export) WithholdReason() string {
	switch missing := x.baseline.Count - x.Count(); {
	case x.Count() == 0 && !x.baseline.AllowEmpty:
		return "the list is empty, which would block port 25 for all customers"
	case missing > shrinkTolerance && 4*missing > x.baseline.Count:
		return fmt.Sprintf("the list has shrunk to %d addresses from %d", x.Count(), x.baseline.Count)
	}
	return ""
}

// HasShrunk reports whether the list is shorter than the baseline. A list that has always been empty is withheld
// but has not shrunk, and needs no warning.
func (x *Export) HasShrunk() bool { return x.Count() < x.baseline.Count }

// IsBaselineStale reports whether the daily baseline update is due. The count of a withheld list never becomes the
// baseline automatically.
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

// SetBaseline is the command that sets the expected length of the export.
type SetBaseline struct {
	Count int    `cbor:"1,keyasint,omitempty"`
	By    string `cbor:"2,keyasint,omitempty"` // the accepting operator; empty for the automatic daily update
}

// Apply implements Command.
func (c SetBaseline) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	old, err := readBaseline(tx)
	if err != nil {
		return Result{}, err
	}
	b := baseline{Count: c.Count, At: now, AllowEmpty: c.Count == 0, Next: c.Count}
	if c.By == "" { // a lower count becomes the baseline only after a day
		b.Count = max(c.Count, old.Next)
	}
	if err := baselineTable.Put(tx, []byte(baselineKey), b); err != nil || c.By == "" {
		return Result{}, err
	}
	return Result{}, directory.AuditRecord{By: c.By, Action: "access accept", Object: "access/export", After: fmt.Sprintf(`{"addresses":%d}`, c.Count)}.Apply(tx, now)
}
