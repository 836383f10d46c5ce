// Package registration lets customers register their own sending servers (guarantee R2).
//
// [Add] registers a sending account or one of the account's own IP addresses at once. Any other address becomes a
// [Request], which relays nothing and reserves nothing. It is completed when an operator approves it ([Decide]), or
// when the address itself sends a one-time code to the relay ([Verify]).
//
// The package is deterministic: the proposer of a command generates the code.
package registration

import (
	"crypto/subtle"
	"encoding/json"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits for each account.
const (
	MaxPending = 5  // requests that await a decision or a code
	maxRefused = 20 // refusals that are remembered

	// extraDailyChanges is how many more additions and requests than its maximum number of servers an account may
	// make in a day. Without a limit, it could replace each server before that has a bad reputation.
	extraDailyChanges = 10
)

// Lifetimes.
const (
	CodeTTL    = 24 * time.Hour      // long enough for a mail server's retries
	RefusalTTL = 30 * 24 * time.Hour // a refused address cannot be requested again for this long
)

// CodeDomain is the domain of the recipient address that carries a code. It is reserved (RFC 2606), so only a
// client that is configured to use the relay can send mail to it. With a real domain, a customer could have any
// large mail provider send the code, and so register that provider's address.
const CodeDomain mail.Domain = "verify.invalid"

// Request is a customer's request to register an IP address.
type Request struct {
	Login mail.Login `cbor:"-"`

	Address   netip.Addr `cbor:"1,keyasint"`
	Note      string     `cbor:"2,keyasint,omitempty"`
	Requested mail.Time  `cbor:"3,keyasint"`
	By        string     `cbor:"4,keyasint,omitempty"`

	Code        string    `cbor:"5,keyasint,omitempty"` // empty if only an operator can complete the request
	CodeExpires mail.Time `cbor:"6,keyasint,omitempty"`

	Refused mail.Time `cbor:"7,keyasint,omitempty"` // 0 while the request is pending
	Reason  string    `cbor:"8,keyasint,omitempty"` // the operator's reason for the refusal
}

// IsPending reports whether the request awaits a decision or a code.
func (q *Request) IsPending() bool { return q.Refused == 0 }

// HasCode reports whether the request has an unexpired code.
func (q *Request) HasCode(now mail.Time) bool { return q.Code != "" && now < q.CodeExpires }

// MatchesCode reports whether code is the request's unexpired code. Case is ignored.
func (q *Request) MatchesCode(code string, now mail.Time) bool {
	return q.HasCode(now) && subtle.ConstantTimeCompare([]byte(strings.ToLower(q.Code)), []byte(strings.ToLower(code))) == 1
}

// CodeRecipient returns the address to which the customer's server must send a message.
func (q *Request) CodeRecipient() mail.Address {
	return mail.Address(q.Code + "@" + string(CodeDomain))
}

// accountRequests holds an account's requests, oldest first, and counts its changes.
type accountRequests struct {
	AccountCreated mail.Time `cbor:"1,keyasint"` // detects a record left behind when an older build removed the account
	Requests       []Request `cbor:"2,keyasint,omitempty"`
	CountedSince   mail.Time `cbor:"3,keyasint,omitempty"`
	Changes        int       `cbor:"4,keyasint,omitempty"` // additions and requests since CountedSince
}

// recordTable treats a damaged record as absent. The customer can repeat the requests.
var recordTable = kv.Table[accountRequests]{Prefix: recordPrefix}

func recordKey(login mail.Login) []byte { return []byte(recordPrefix + string(login)) }

func pendingKey(a netip.Addr, login mail.Login) []byte {
	return []byte(pendingPrefix + a.String() + "\x00" + string(login))
}

// Reader reads this package's records from the state store.
type Reader struct{ R kv.Reader }

// read returns an account and its record, without expired refusals. It fails with mail.NotFound if there is no such
// account.
func (r Reader) read(login mail.Login, now mail.Time) (*directory.Account, accountRequests, error) {
	account, err := directory.Reader{R: r.R}.Account(login)
	if err != nil {
		return nil, accountRequests{}, err
	}
	if account == nil {
		return nil, accountRequests{}, mail.Failf(mail.NotFound, "there is no account %s", login)
	}
	rec, err := recordTable.GetOrZero(r.R, recordKey(login))
	if rec.AccountCreated != account.Created {
		rec = accountRequests{AccountCreated: account.Created}
	}
	rec.Requests = slices.DeleteFunc(rec.Requests, func(q Request) bool { return !q.IsPending() && now.Sub(q.Refused) >= RefusalTTL })
	for i := range rec.Requests {
		rec.Requests[i].Login = login
	}
	return account, rec, err
}

// find returns the request for an address, or nil if there is none.
func (rec *accountRequests) find(a netip.Addr) *Request {
	if i := slices.IndexFunc(rec.Requests, func(q Request) bool { return q.Address == a }); i >= 0 {
		return &rec.Requests[i]
	}
	return nil
}

// Requests returns an account's pending and recently refused requests, oldest first.
func (r Reader) Requests(login mail.Login, now mail.Time) ([]Request, error) {
	_, rec, err := r.read(login, now)
	return rec.Requests, err
}

// Request returns an account's pending or recently refused request for an address, or nil if there is none.
func (r Reader) Request(login mail.Login, a netip.Addr, now mail.Time) (*Request, error) {
	_, rec, err := r.read(login, now)
	return rec.find(a), err
}

// Pending iterates over the pending requests of all accounts, ordered by address.
func (r Reader) Pending(now mail.Time, err *error) iter.Seq[Request] {
	return r.scanPending(pendingPrefix, now, err)
}

// PendingFor iterates over the pending requests of all accounts for one address.
func (r Reader) PendingFor(a netip.Addr, now mail.Time, err *error) iter.Seq[Request] {
	return r.scanPending(string(pendingKey(a.WithZone("").Unmap(), "")), now, err)
}

func (r Reader) scanPending(prefix string, now mail.Time, errp *error) iter.Seq[Request] {
	return kv.ScanFunc(r.R, kv.Prefix(prefix), errp, func(key, _ []byte) (*Request, error) {
		address, login, _ := strings.Cut(string(key[len(pendingPrefix):]), "\x00")
		a, _ := netip.ParseAddr(address) // an invalid address matches no request
		q, err := r.Request(mail.Login(login), a, now)
		if err != nil && mail.KindOf(err) != mail.NotFound && !mail.IsUndecodable(err) {
			return nil, err
		}
		if q == nil || !q.IsPending() { // the marker has outlived its account or a damaged record
			return nil, nil
		}
		return q, nil
	})
}

// editor holds an account's record while a command modifies it.
type editor struct {
	accountRequests
	account *directory.Account
	tx      kv.Tx
	now     mail.Time
}

// update reads an account's record, calls fn to modify it, and stores it with its markers.
func update(tx kv.Tx, now mail.Time, login mail.Login, fn func(*editor) error) (err error) {
	e := &editor{tx: tx, now: now}
	if e.account, e.accountRequests, err = (Reader{tx}).read(login, now); err != nil {
		return err
	}
	if err := fn(e); err != nil {
		return err
	}
	if err := DeleteAccount(tx, login); err != nil {
		return err
	}
	for _, q := range e.Requests {
		if !q.IsPending() {
			continue
		}
		if err := tx.Set(pendingKey(q.Address, login), []byte{1}); err != nil {
			return err
		}
	}
	return recordTable.Put(tx, recordKey(login), e.accountRequests)
}

// drop deletes the request for an address, if there is one. It invalidates pointers into e.Requests.
func (e *editor) drop(a netip.Addr) {
	e.Requests = slices.DeleteFunc(e.Requests, func(q Request) bool { return q.Address == a })
}

// audit writes an audit record about one of the account's servers.
func (e *editor) audit(by, verb, server, note, reason string) error {
	details, _ := json.Marshal(struct { // strings are always encodable
		Note   string `json:"note,omitempty"`
		Server string `json:"server"`
	}{note, server})
	return directory.AuditRecord{By: by, Action: "relay server " + verb, Object: "account/" + string(e.account.Login), After: string(details), Reason: reason}.Apply(e.tx, e.now)
}

// DeleteAccount deletes an account's requests.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	rec, err := recordTable.GetOrZero(tx, recordKey(login))
	if err != nil {
		return err
	}
	for _, q := range rec.Requests {
		if err := tx.Delete(pendingKey(q.Address, login)); err != nil {
			return err
		}
	}
	return tx.Delete(recordKey(login))
}

// DeleteRequest deletes an account's request for an address that an operator has registered directly. It does
// nothing if there is none.
func DeleteRequest(tx kv.Tx, now mail.Time, login mail.Login, a netip.Addr) error {
	if q, err := (Reader{tx}).Request(login, a, now); q == nil || err != nil {
		return err
	}
	return update(tx, now, login, func(e *editor) error { e.drop(a); return nil })
}

// Reindex writes the markers of an account's pending requests, after its record has come from another cluster.
func Reindex(tx kv.Tx, now mail.Time, login mail.Login) error {
	return update(tx, now, login, func(*editor) error { return nil })
}
