package registration

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits on the text in a command.
const (
	maxTextBytes = 200 // a note or a reason
	maxCodeBytes = 64  // the limit of a local part (RFC 5321 section 4.5.3.1.1)
)

// Add is the command with which a customer adds a sending account or an IP address. Repeating it for a pending
// address replaces the code.
type Add struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Name       string     `cbor:"2,keyasint"` // see relay.Client.Server
	Note       string     `cbor:"3,keyasint,omitempty"`
	MaxServers int        `cbor:"4,keyasint"` // the account's limit
	By         string     `cbor:"5,keyasint"`

	Code     string `cbor:"6,keyasint,omitempty"` // the code of a request; empty if it needs an operator's approval
	Reserved bool   `cbor:"7,keyasint,omitempty"` // the address is one of the provider's own
}

// Apply registers the server or stores a request for it, and reports whether there is a new request. The caller
// sets the password of a sending account.
func (c Add) Apply(tx kv.Tx, now mail.Time) (requested bool, err error) {
	if c.Name, err = relay.ParseServerName(c.Name); err != nil {
		return false, mail.Fail(mail.Invalid, err.Error())
	}
	if len(c.Note) > maxTextBytes || len(c.Code) > maxCodeBytes {
		return false, mail.Failf(mail.Invalid, "the note or code is too long (limits %d and %d bytes)", maxTextBytes, maxCodeBytes)
	}
	a, _ := netip.ParseAddr(c.Name) // zero for a sending account
	err = update(tx, now, c.Login, func(e *editor) error {
		switch existing, err := (relay.Reader{R: tx}).Server(relay.Client{Login: c.Login, Server: c.Name}); {
		case err != nil:
			return err
		case existing != nil && a.IsValid():
			return nil
		case existing != nil:
			return mail.Failf(mail.Exists, "sending account %s already exists; choose another name, or generate a new password for it", existing.Client())
		}
		own, err := e.checkAddress(a, c.Reserved)
		if err != nil {
			return err
		}
		if err := e.checkUnrestricted(); err != nil {
			return err
		}
		if err := e.countChange(c.MaxServers); err != nil {
			return err
		}
		if own || !a.IsValid() {
			_, err := e.register(c.Name, c.Note, c.MaxServers, c.By)
			return err
		}
		requested = e.find(a) == nil
		return e.request(&c, a)
	})
	return requested, err
}

// request stores a request for an address, or renews the code of a pending one.
func (e *editor) request(c *Add, a netip.Addr) error {
	if err := e.checkCapacity(c.MaxServers); err != nil {
		return err
	}
	q := e.find(a)
	switch {
	case q == nil && e.count(true) >= MaxPending:
		return mail.Failf(mail.Limit, "account %s has reached the limit of %d pending requests; complete or withdraw one first", c.Login, MaxPending)
	case q == nil:
		e.Requests = append(e.Requests, Request{Address: a, Requested: e.now, By: c.By})
		q = e.find(a)
	case !q.IsPending():
		return refusedError(q)
	}
	if c.Note != "" {
		q.Note = c.Note
	}
	if c.Code != "" {
		q.Code, q.CodeExpires = c.Code, e.now.Add(CodeTTL)
	}
	return e.audit(c.By, "request", c.Name, q.Note, "")
}

// count returns the number of pending or of refused requests.
func (e *editor) count(pending bool) (n int) {
	for i := range e.Requests {
		if e.Requests[i].IsPending() == pending {
			n++
		}
	}
	return n
}

func refusedError(q *Request) error {
	return mail.Failf(mail.Conflict, "the request for %s was refused (%s); contact your provider, or use a sending account", q.Address, q.Reason)
}

func noRequestError(login mail.Login, a netip.Addr) error {
	return mail.Failf(mail.NotFound, "account %s has no pending request for %s; it may have been completed or withdrawn", login, a)
}

// countChange counts an addition or request against the daily limit.
func (e *editor) countChange(maxServers int) error {
	const day = 24 * time.Hour
	if e.Changes == 0 || e.now.Sub(e.CountedSince) >= day {
		e.CountedSince, e.Changes = e.now, 0
	}
	if limit := maxServers + extraDailyChanges; e.Changes >= limit {
		return mail.Failf(mail.Limit, "account %s has added or requested %d servers in a day; try again after %s", e.account.Login, e.Changes, relay.FormatTime(e.CountedSince.Add(day)))
	}
	e.Changes++
	return nil
}

// register lets a server relay, and deletes the request for it.
func (e *editor) register(name, note string, maxServers int, by string) (*relay.Server, error) {
	if err := e.checkCapacity(maxServers); err != nil {
		return nil, err
	}
	_, server, err := relay.PutServer{Login: e.account.Login, Name: name, Note: note, MaxServers: maxServers, By: by}.Apply(e.tx, e.now)
	if err != nil {
		return nil, err
	}
	e.drop(server.Address())
	return server, e.audit(by, "add", name, note, "")
}

// Verify is the command that completes a request whose address has sent the code.
type Verify struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Address    netip.Addr `cbor:"2,keyasint"` // of the SMTP client
	Code       string     `cbor:"3,keyasint"`
	MaxServers int        `cbor:"4,keyasint"`
}

// Apply registers the address. It repeats the checks of Add, because the state may have changed since the request.
func (c Verify) Apply(tx kv.Tx, now mail.Time) error {
	return update(tx, now, c.Login, func(e *editor) error {
		q := e.find(c.Address)
		if q == nil || !q.MatchesCode(c.Code, now) {
			return mail.Fail(mail.NotFound, "the code has expired or has been used")
		}
		if _, err := e.checkAddress(c.Address, false); err != nil {
			return err
		}
		if err := e.checkUnrestricted(); err != nil {
			return err
		}
		if err := e.audit(relay.Actor, "verify", c.Address.String(), "", ""); err != nil {
			return err
		}
		server, err := e.register(c.Address.String(), q.Note, c.MaxServers, q.By)
		if err != nil {
			return err
		}
		return relay.MarkByCode(tx, server)
	})
}

// Decide is the command with which an operator approves or refuses a request. A refused request can still be
// approved.
type Decide struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Address    netip.Addr `cbor:"2,keyasint"`
	Approve    bool       `cbor:"3,keyasint,omitempty"`
	Reason     string     `cbor:"4,keyasint,omitempty"` // shown to the customer; required for a refusal
	MaxServers int        `cbor:"5,keyasint"`
	By         string     `cbor:"6,keyasint"`
}

// Apply registers the address or records the refusal.
func (c Decide) Apply(tx kv.Tx, now mail.Time) error {
	if len(c.Reason) > maxTextBytes {
		return mail.Failf(mail.Invalid, "the reason is too long: %d bytes (limit %d)", len(c.Reason), maxTextBytes)
	}
	if !c.Approve && strings.TrimSpace(c.Reason) == "" {
		return mail.Fail(mail.Invalid, "a refusal needs a reason, which is shown to the customer")
	}
	return update(tx, now, c.Login, func(e *editor) error {
		q := e.find(c.Address)
		if q == nil || !q.IsPending() && !c.Approve {
			return noRequestError(c.Login, c.Address)
		}
		if !c.Approve {
			e.refuse(*q, c.Reason)
			return e.audit(c.By, "refuse", c.Address.String(), "", c.Reason)
		}
		if _, other, err := e.owners(c.Address); err != nil {
			return err
		} else if other != "" {
			return mail.Failf(mail.Exists, "address %s belongs to account %s, and cannot be shared; refuse the request", c.Address, other)
		}
		if err := e.audit(c.By, "approve", c.Address.String(), "", c.Reason); err != nil {
			return err
		}
		_, err := e.register(c.Address.String(), q.Note, c.MaxServers, c.By)
		return err
	})
}

// refuse marks a request as refused and cancels its code. The oldest refusal is dropped if there are too many.
func (e *editor) refuse(q Request, reason string) {
	e.drop(q.Address)
	if e.count(false) >= maxRefused {
		e.drop(e.Requests[slices.IndexFunc(e.Requests, func(o Request) bool { return !o.IsPending() })].Address)
	}
	q.Refused, q.Reason, q.Code, q.CodeExpires = e.now, reason, "", 0
	e.Requests = append(e.Requests, q)
}

// Withdraw is the command that deletes a pending request.
type Withdraw struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Address netip.Addr `cbor:"2,keyasint"`
	By      string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Withdraw) NoResult() {}

// Apply deletes the request. A refused one stays, or the customer could overrule the refusal with a new code.
func (c Withdraw) Apply(tx kv.Tx, now mail.Time) error {
	return update(tx, now, c.Login, func(e *editor) error {
		switch q := e.find(c.Address); {
		case q == nil:
			return noRequestError(c.Login, c.Address)
		case !q.IsPending():
			return refusedError(q)
		}
		e.drop(c.Address)
		return e.audit(c.By, "withdraw", c.Address.String(), "", "")
	})
}

// Remove is the command with which a customer removes one of their servers. The server's reputation is kept.
type Remove struct {
	Server relay.RemoveServer `cbor:"1,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Remove) NoResult() {}

// Check returns mail.Conflict if removing an address would lift a restriction. Otherwise the caller applies c.Server.
//
// An abuse case blocks an address for other accounts, and can be retested, only while the address is registered. An
// address in a relay network would go on relaying, possibly with another reputation.
func (c Remove) Check(r kv.Reader, now mail.Time) error {
	a, err := netip.ParseAddr(c.Server.Name)
	if err != nil {
		return nil // a sending account
	}
	a = a.Unmap()
	cases, err := port25.Reader{R: r}.Record(c.Server.Login)
	if err != nil {
		return err
	}
	if open := cases.BlockingCase(a); open != nil {
		return mail.Failf(mail.Conflict, "server %s cannot be removed while abuse case %d is open; resolve the case, or contact your provider", a, open.Number)
	}
	rep, err := relay.Reader{R: r}.Reputation(relay.Client{Login: c.Server.Login, Server: a.String()})
	if err != nil || rep == nil || rep.StatusAt(now) == relay.Safe {
		return err
	}
	network, _, err := directory.Reader{R: r}.RelayNetworkOf(a)
	if network != "" {
		return mail.Failf(mail.Conflict, "server %s cannot be removed while it is rated %s; contact your provider", a, rep.StatusAt(now))
	}
	return err
}
