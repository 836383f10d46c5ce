package relay

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// SPFProblem is that a customer's domain does not say in DNS that this server may send its mail, or
// did not lately.
//
//	Rr/<login>\0<domain>  Unpublished
type SPFProblem struct {
	NotifiedAt mail.Time `cbor:"1,keyasint"`           // when the customer heard of it
	Resolved   bool      `cbor:"2,keyasint,omitempty"` // it says so now
}

const spfProblemPrefix = "Rr/"

func spfProblemKey(login mail.Login, d mail.Domain) []byte {
	return append(accountKey(spfProblemPrefix, login), d...)
}

// spfProblemTable treats a damaged record as absent.
var spfProblemTable = kv.Table[SPFProblem]{Prefix: spfProblemPrefix}

// SPFProblem reads it; nil: all was well lately, or the row is damaged, and is written anew.
func (r Reader) SPFProblem(login mail.Login, d mail.Domain) (*SPFProblem, error) {
	return spfProblemTable.Get(r.R, spfProblemKey(login, d))
}

// Diff says whether it is news that the record is wrong, or right, and whether the customer is to
// hear of it: at once, and in a week not again. u is what was known; nil: nothing.
func (p *SPFProblem) Diff(failing bool, now mail.Time) (changed, notify bool) {
	switch {
	case p == nil:
		return failing, failing
	case failing && p.Resolved:
		return true, now.Sub(p.NotifiedAt) >= renotifyInterval
	}
	return failing == p.Resolved, false
}

// RecordSPFStatus notes whether a domain's record lets this server send.
type RecordSPFStatus struct {
	Login   mail.Login  `cbor:"1,keyasint"`
	Domain  mail.Domain `cbor:"2,keyasint"` // of the account, as its caller has made sure
	Failing bool        `cbor:"3,keyasint,omitempty"`
}

// Apply does it, and says whether the customer is to hear of it. mail.NotFound: it is no news.
func (c RecordSPFStatus) Apply(tx kv.Tx, now mail.Time) (notify bool, err error) {
	old, err := Reader{tx}.SPFProblem(c.Login, c.Domain)
	if err != nil {
		return false, err
	}
	changed, notify := old.Diff(c.Failing, now)
	if !changed {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("the SPF status of %s is unchanged", c.Domain))
	}
	updated := SPFProblem{NotifiedAt: now, Resolved: !c.Failing}
	if !notify {
		updated.NotifiedAt = old.NotifiedAt
	}
	return notify, spfProblemTable.Put(tx, spfProblemKey(c.Login, c.Domain), updated)
}
