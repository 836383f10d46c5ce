package relay

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// SPFProblem records that the SPF record of a customer's domain does not authorize this server, or previously did
// not.
type SPFProblem struct {
	NotifiedAt mail.Time `cbor:"1,keyasint"`           // when the customer was notified
	Resolved   bool      `cbor:"2,keyasint,omitempty"` // the SPF record is correct now
}

func spfProblemKey(login mail.Login, d mail.Domain) []byte {
	return append(accountKey(spfProblemPrefix, login), d...)
}

// spfProblemTable treats a damaged record as absent.
var spfProblemTable = kv.Table[SPFProblem]{Prefix: spfProblemPrefix}

// SPFProblem returns a domain's SPF problem. It returns nil if none is recorded or the record is damaged, in which
// case the next problem overwrites it.
func (r Reader) SPFProblem(login mail.Login, d mail.Domain) (*SPFProblem, error) {
	return spfProblemTable.Get(r.R, spfProblemKey(login, d))
}

// Diff compares the result of an SPF check with the stored status p, which may be nil. It reports whether they
// differ and whether the customer should be notified. A new problem is notified immediately, but at most once per
// renotifyInterval.
func (p *SPFProblem) Diff(failing bool, now mail.Time) (changed, notify bool) {
	switch {
	case p == nil:
		return failing, failing
	case failing && p.Resolved:
		return true, now.Sub(p.NotifiedAt) >= renotifyInterval
	}
	return failing == p.Resolved, false
}

// RecordSPFStatus is the command that stores whether a domain's SPF record authorizes this server.
type RecordSPFStatus struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"` // the caller has checked that the account owns it
	Failing bool        `cbor:"3,keyasint,omitempty"`
}

// Apply stores the status and reports whether the customer should be notified. It fails with mail.NotFound if
// nothing changed.
func (c RecordSPFStatus) Apply(tx kv.Tx, now mail.Time) (notify bool, err error) {
	old, err := Reader{tx}.SPFProblem(c.Login, c.Domain)
	if err != nil {
		return false, err
	}
	changed, notify := old.Diff(c.Failing, now)
	if !changed {
		return false, mail.Failf(mail.NotFound, "the SPF status of %s is unchanged", c.Domain)
	}
	updated := SPFProblem{NotifiedAt: now, Resolved: !c.Failing}
	if !notify {
		updated.NotifiedAt = old.NotifiedAt
	}
	return notify, spfProblemTable.Put(tx, spfProblemKey(c.Login, c.Domain), updated)
}
