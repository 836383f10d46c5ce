package directory

import "bsmtpd/mail"

// Command limits, which keep Raft log entries small.
const (
	MaxBatch     = 500 // accounts or domains in one command
	MaxAddresses = 64  // fixed addresses of an account
	MaxAliases   = 64
	MaxDomains   = 10_000 // domains of an account
)

// PutAccounts is the command that adds or replaces accounts. Each item succeeds or fails independently.
type PutAccounts struct {
	Items []PutAccount `cbor:"1,keyasint"`
	By    string       `cbor:"2,keyasint"` // actor for the audit log, such as "root@admin.sock" or "token:portal"

	RouteBy RouteSetter `cbor:"20,keyasint,omitempty"` // applies to all items

	// Allowance is set if a customer or partner writes user mailboxes. It is the default for owners without an
	// Allowance of their own. An operator is not limited.
	Allowance *Allowance `cbor:"21,keyasint,omitempty"`

	// Exchange lets each item take the UniqueNames that any other item gives up. The items must be existing accounts,
	// at most MaxExchange. If one fails, the whole command fails.
	Exchange bool `cbor:"22,keyasint,omitempty"`

	Protocol   Protocol  `cbor:"-"`
	DeferUntil mail.Time `cbor:"-"` // the Destination.DeferUntil of the accounts that are disabled now; 0 records none
}

// Protocol is the protocol version under which a command is applied. Zero means the newest.
type Protocol int

func (p Protocol) since(version int) bool { return p == 0 || int(p) >= version }

// Result implements command.WithResult.
func (PutAccounts) Result() (_ []PutResult) { return }

// MinProtocol returns the protocol version that the command needs; see cluster/machine/protocol_versions.go.
func (c PutAccounts) MinProtocol() int {
	protocol := 0
	for i := range c.Items {
		protocol = max(protocol, c.Items[i].Account.RequiredProtocol())
		if c.Exchange || c.Items[i].Sync != NotSynced {
			protocol = max(protocol, SyncVersion)
		}
	}
	return protocol
}

// PutAccount is one account to write. The stored account must have version IfVersion, where 0 means that it must
// not exist and AnyVersion disables the check.
type PutAccount struct {
	Account   Account `cbor:"1,keyasint"`
	IfVersion uint64  `cbor:"2,keyasint,omitempty"`

	Sync SyncState `cbor:"3,keyasint,omitempty"` // stored if the write succeeds; NotSynced keeps the present state
}

// AnyVersion, used as IfVersion, makes a write unconditional.
const AnyVersion = ^uint64(0)

// PutDomains is the command that adds or replaces domains. It works like PutAccounts.
type PutDomains struct {
	Items []PutDomain `cbor:"1,keyasint"`
	By    string      `cbor:"2,keyasint"`

	RouteBy RouteSetter `cbor:"20,keyasint,omitempty"` // applies to all items
}

// Result implements command.WithResult.
func (PutDomains) Result() (_ []PutResult) { return }

// MinProtocol returns the protocol version that the command needs.
func (c PutDomains) MinProtocol() int {
	protocol := 0
	for i := range c.Items {
		protocol = max(protocol, c.Items[i].Domain.RequiredProtocol())
	}
	return protocol
}

// PutDomain is one domain to write.
type PutDomain struct {
	Domain    Domain `cbor:"1,keyasint"`
	IfVersion uint64 `cbor:"2,keyasint,omitempty"`
}

// RemoveAccount is the command that deletes a user mailbox, or an account without domains together with its mailboxes.
// The state machine rejects it if any of them still has mail. One command deletes only a batch of the mailboxes or of
// the purged mail, and must then be repeated.
type RemoveAccount struct {
	Login mail.Login `cbor:"1,keyasint"`
	By    string     `cbor:"2,keyasint"`

	// KeepUsage retains the account's traffic statistics for the final bill, until they expire or the login is
	// reused.
	KeepUsage bool `cbor:"3,keyasint,omitempty"`

	// Purge destroys the mail too. Login must be a removed mailbox, whose Removed is at most Cutoff unless that is 0.
	Purge  bool      `cbor:"4,keyasint,omitempty"`
	Cutoff mail.Time `cbor:"5,keyasint,omitempty"`
}

// RemoveDomain is the command that removes a domain. Mail already queued for the domain stays in the account's
// queue.
type RemoveDomain struct {
	Name mail.Domain `cbor:"1,keyasint"`
	By   string      `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (RemoveDomain) NoResult() {}

// PutResult is the outcome of one item of PutAccounts or PutDomains.
type PutResult struct {
	Version uint64 `cbor:"1,keyasint,omitempty"` // version after the write
	Created bool   `cbor:"2,keyasint,omitempty"`
	Kind    uint8  `cbor:"3,keyasint,omitempty"` // the mail.Kind of the failure
	Reason  string `cbor:"4,keyasint,omitempty"` // error text; empty on success

	Code  mail.Code `cbor:"5,keyasint,omitempty"` // of the failure; may be empty
	Field string    `cbor:"6,keyasint,omitempty"` // the field that caused the failure, if there is one
}

// causedBy adds the code and the field of err to a failure.
func (p PutResult) causedBy(err error) PutResult {
	p.Code = mail.CodeOf(err)
	return p.inField(mail.FieldOf(err))
}

func (p PutResult) inField(field string) PutResult {
	p.Field = field
	return p
}

// Err returns the item's error, or nil if it succeeded.
func (p PutResult) Err() error {
	if p.Reason == "" {
		return nil
	}
	err := mail.Fail(mail.Kind(p.Kind), p.Reason).WithCode(p.Code)
	if p.Field != "" {
		err.Err = mail.InField(p.Field, err.Err)
	}
	return err
}
