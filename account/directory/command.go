package directory

import "bsmtpd/mail"

// Bounds of the commands, so that one entry of the log stays small.
const (
	MaxBatch     = 500 // accounts or domains in one command
	MaxAddresses = 64  // fixed addresses of an account
	MaxAliases   = 64
	MaxDomains   = 10_000 // domains of an account
)

// PutAccounts adds or replaces accounts. The items are independent: one that
// fails leaves the others.
type PutAccounts struct {
	Items []PutAccount `cbor:"1,keyasint"`
	By    string       `cbor:"2,keyasint"` // who, for the audit: "root@admin.sock", "token:portal"

	RouteBy RouteSetter `cbor:"20,keyasint,omitempty"` // of all items
}

// Result implements command.WithResult.
func (PutAccounts) Result() (_ []PutResult) { return }

// PutAccount is one account to write. IfVersion 0: it must not exist yet;
// otherwise it must have that version; AnyVersion: either.
type PutAccount struct {
	Account   Account `cbor:"1,keyasint"`
	IfVersion uint64  `cbor:"2,keyasint,omitempty"`
}

// AnyVersion as IfVersion writes whatever is there.
const AnyVersion = ^uint64(0)

// PutDomains adds or replaces domains, in the manner of PutAccounts.
type PutDomains struct {
	Items []PutDomain `cbor:"1,keyasint"`
	By    string      `cbor:"2,keyasint"`

	RouteBy RouteSetter `cbor:"20,keyasint,omitempty"` // of all items
}

// Result implements command.WithResult.
func (PutDomains) Result() (_ []PutResult) { return }

// PutDomain is one domain to write.
type PutDomain struct {
	Domain    Domain `cbor:"1,keyasint"`
	IfVersion uint64 `cbor:"2,keyasint,omitempty"`
}

// RemoveAccount removes an account that has no domains; the machine refuses one
// that still holds mail.
type RemoveAccount struct {
	Login mail.Login `cbor:"1,keyasint"`
	By    string     `cbor:"2,keyasint"`

	// KeepUsage leaves what it has sent and got to whoever writes the last bill: until that is old, or
	// somebody else gets the login.
	KeepUsage bool `cbor:"3,keyasint,omitempty"`
}

// MinProtocol is the level of builds that know all of it: see cluster/machine/protocol_versions.go.
func (c RemoveAccount) MinProtocol() int {
	if c.KeepUsage {
		return 7
	}
	return 1
}

// RemoveDomain removes a domain. Mail that is queued for it stays queued for the
// account.
type RemoveDomain struct {
	Name mail.Domain `cbor:"1,keyasint"`
	By   string      `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (RemoveDomain) NoResult() {}

// PutResult says what became of an item of PutAccounts or PutDomains.
type PutResult struct {
	Version uint64 `cbor:"1,keyasint,omitempty"` // the new one
	Created bool   `cbor:"2,keyasint,omitempty"`
	Kind    uint8  `cbor:"3,keyasint,omitempty"` // a mail.Kind when it failed
	Reason  string `cbor:"4,keyasint,omitempty"` // why; empty: done
}

// Err is the failure as an error, or nil.
func (p PutResult) Err() error {
	if p.Reason == "" {
		return nil
	}
	return mail.Fail(mail.Kind(p.Kind), p.Reason)
}
