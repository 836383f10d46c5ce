package learned

import (
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Cache lifetimes and limits for recipient verification.
const (
	KnownTTL       = 30 * 24 * time.Hour
	UnknownTTL     = 8 * time.Hour // then the address is verified again
	CatchAllTTL    = 8 * time.Hour
	UnavailableTTL = 5 * time.Hour // longer than senders' retry intervals, so that a retry finds it cached

	knownRefreshInterval  = 7 * 24 * time.Hour // resolution of Verification.Last for a known address
	serverRefreshInterval = 10 * time.Minute   // resolution of Server.Last
	maxReplyLen           = 300                // bytes of stored reply text
)

// Status is the verification status of an address in a customer's domain.
type Status uint8

// The verification statuses.
const (
	Unverified Status = iota
	Known             // the customer's server accepted it, or it is on the recipient list
	Unknown           // the customer's server replied "no such user"
)

var statusNames = [...]string{"unasked", "known", "unknown"}

// String returns the external name of the status.
func (s Status) String() string { return statusNames[min(int(s), len(statusNames)-1)] }

// Verification is the cached reply of a customer's server for an address.
type Verification struct {
	Status    Status    `cbor:"1,keyasint"`
	Since     mail.Time `cbor:"2,keyasint"` // when this status was first seen
	Last      mail.Time `cbor:"3,keyasint"` // when it was last confirmed; accurate to a week for Known
	ReplyText string    `cbor:"4,keyasint,omitempty"`
}

// Expiry returns the time after which the address must be verified again.
func (v Verification) Expiry() mail.Time {
	switch v.Status {
	case Known:
		return v.Last.Add(KnownTTL)
	case Unknown:
		return v.Last.Add(UnknownTTL)
	}
	return 0
}

// Merge combines v with a new result o, and reports whether the change is significant enough to store.
func (v Verification) Merge(o Verification) (Verification, bool) {
	if o.Last < v.Last {
		return v, false
	}
	if v.Status != o.Status || o.Last >= v.Expiry() {
		return o, true
	}
	changed := o.Last.Sub(v.Last) >= knownRefreshInterval || v.Status == Unknown && o.Last.Sub(v.Last) >= serverRefreshInterval
	o.Since = min(v.Since, o.Since)
	return o, changed
}

// TruncateReply shortens a reply text to the length that is stored.
func TruncateReply(text string) string { return mail.Truncate(text, maxReplyLen) }

// Behavior is how a customer's server responds to recipient verification.
type Behavior uint8

// The server behaviors.
const (
	Verifies    Behavior = iota // rejects unknown users; also the default
	CatchAll                    // accepts even invented addresses, so acceptance proves nothing
	Unavailable                 // rejects this server or all mail, or does not answer, so rejection proves nothing
)

var behaviorNames = [...]string{"answers", "takes-all", "silent"}

// String returns the external name of the behavior.
func (b Behavior) String() string { return behaviorNames[min(int(b), len(behaviorNames)-1)] }

// ServerBehavior is the cached verification behavior of a domain's server.
type ServerBehavior struct {
	Behavior  Behavior  `cbor:"1,keyasint,omitempty"`
	Since     mail.Time `cbor:"2,keyasint,omitempty"`
	Last      mail.Time `cbor:"3,keyasint,omitempty"` // accurate to ten minutes
	ReplyText string    `cbor:"4,keyasint,omitempty"`
}

// Expiry returns the time after which the server's behavior must be tested again.
func (s ServerBehavior) Expiry() mail.Time {
	switch s.Behavior {
	case CatchAll:
		return s.Last.Add(CatchAllTTL)
	case Unavailable:
		return s.Last.Add(UnavailableTTL)
	}
	return 0
}

// Refusal returns ReplyText if it is a 4xx or 5xx reply, and "" if it describes a failed connection.
func (s ServerBehavior) Refusal() string {
	if t := s.ReplyText; len(t) > 3 && (t[0] == '4' || t[0] == '5') && t[3] == ' ' {
		return t
	}
	return ""
}

// Merge combines s with a new observation o, and reports whether the change is significant enough to store.
func (s ServerBehavior) Merge(o ServerBehavior) (ServerBehavior, bool) {
	if o.Last < s.Last {
		return s, false
	}
	if s.Behavior != o.Behavior || o.Behavior != Verifies && o.Last >= s.Expiry() {
		return o, true
	}
	o.Since = min(s.Since, o.Since)
	return o, o.Behavior != Verifies && o.Last.Sub(s.Last) >= serverRefreshInterval
}

// Domain is the recipient verification state of a customer's domain.
type Domain struct {
	Server  ServerBehavior `cbor:"1,keyasint"`
	List    ListInfo       `cbor:"2,keyasint"`
	ResetAt mail.Time      `cbor:"3,keyasint,omitempty"` // verification results up to this time are ignored

	// StoppedAt is when the account's queue was last held or suspended, and IsStopped whether it still is. The server
	// may be rebuilt during that time, so its end acts like a reset. Both fields are set by Reader.Domain.
	StoppedAt mail.Time `cbor:"-"`
	IsStopped bool      `cbor:"-"`
}

// ListInfo summarizes the recipient list that a customer maintains for a domain.
type ListInfo struct {
	Addresses int       `cbor:"1,keyasint,omitempty"` // 0 if there is no list
	Changed   mail.Time `cbor:"2,keyasint,omitempty"`
	By        string    `cbor:"3,keyasint,omitempty"`
}

func (d Domain) isValid() bool { return inRange(int64(d.List.Addresses), MaxListSize) }

// withoutExpired returns d with its expired fields cleared.
func (d Domain) withoutExpired(now mail.Time) Domain {
	if d.Server.Behavior != Verifies && now >= d.Server.Expiry() {
		d.Server = ServerBehavior{}
	}
	if d.ResetAt != 0 && now >= d.ResetAt.Add(KnownTTL) {
		d.ResetAt = 0
	}
	return d
}

// Effective returns v, or the zero Verification if v has expired or predates d.ResetAt or d.StoppedAt.
func (d Domain) Effective(now mail.Time, v Verification) Verification {
	if d.IsStopped && v.Status == Known { // it cannot be verified again yet, and exempts its mail from harvest protection
		d.StoppedAt = 0
	}
	if v.Last <= max(d.ResetAt, d.StoppedAt) || now >= v.Expiry() {
		return Verification{}
	}
	return v
}

// LocalPart returns the normalized local part of a: unquoted and in lower case. A "+tag" suffix is kept, because
// only the customer's server can interpret it.
func LocalPart(a mail.Address) string { return strings.ToLower(mail.UnquoteLocal(a.Local())) }

// AddressOf builds an address from a local part as returned by LocalPart.
func AddressOf(local string, domain mail.Domain) mail.Address {
	return mail.Address(mail.QuoteLocal(local) + "@" + string(domain))
}

// Recipient holds the list and verification state of an address.
type Recipient struct {
	Listed       bool         // on the customer's recipient list
	BaseListed   bool         // only its base is listed, such as info for info+shop; the customer's server decides
	Verification Verification // Unverified if there is no current result
	Domain       Domain       // state of the address's domain
}

// Status returns the effective status. The recipient list overrides the verification result.
func (r Recipient) Status() Status {
	if r.Listed {
		return Known
	}
	return r.Verification.Status
}

// DiscardBefore drops an Unknown result and the server behavior if they predate changed, the last change of the
// account or domain. The route may point to another server since then. A Known result is kept.
func (r Recipient) DiscardBefore(changed mail.Time) Recipient {
	if r.Verification.Status == Unknown && r.Verification.Last < changed {
		r.Verification = Verification{}
	}
	r.Domain = r.Domain.DiscardBefore(changed)
	return r
}

// DiscardBefore drops the server behavior if it predates changed.
func (d Domain) DiscardBefore(changed mail.Time) Domain {
	if d.Server.Last < changed {
		d.Server = ServerBehavior{}
	}
	return d
}

// Domain returns the verification state of an account's domain.
func (r Reader) Domain(login mail.Login, domain mail.Domain, now mail.Time) (Domain, error) {
	d, _, err := getLenient[Domain](r.R, recordKey(login, kindDomain, string(domain)))
	if err == nil && r.LastStopped != nil {
		d.StoppedAt, err = r.LastStopped(login, now)
		d.IsStopped = d.StoppedAt >= now
	}
	return d.withoutExpired(now).DiscardBefore(d.StoppedAt), err
}

func verificationKey(login mail.Login, domain mail.Domain, local string) []byte {
	return recordKey(login, kindVerification, string(domain)+"\x00"+local)
}

// Recipient returns the state of an address in an account's domain.
func (r Reader) Recipient(login mail.Login, to mail.Address, now mail.Time) (out Recipient, err error) {
	domain, local := to.Domain(), LocalPart(to)
	if out.Domain, err = r.Domain(login, domain, now); err != nil {
		return out, err
	}
	if out.Domain.List.Addresses > 0 {
		for candidate := range r.Delimiters.Candidates(to) {
			listed, err := r.isListed(login, domain, candidate)
			if err != nil {
				return out, err
			}
			if listed {
				out.Listed, out.BaseListed = candidate == local, candidate != local
				break
			}
		}
	}
	v, _, err := getLenient[Verification](r.R, verificationKey(login, domain, local))
	out.Verification = out.Domain.Effective(now, v)
	return out, err
}

// RecipientUpdate carries the verification result for one address.
type RecipientUpdate struct {
	Login        mail.Login   `cbor:"1,keyasint"`
	Domain       mail.Domain  `cbor:"2,keyasint"`
	Local        string       `cbor:"3,keyasint"` // normalized with LocalPart
	Verification Verification `cbor:"4,keyasint"`
}

func (w *writer) updateRecipient(u RecipientUpdate) error {
	key := verificationKey(u.Login, u.Domain, u.Local)
	old, exists, err := getLenient[Verification](w.tx, key)
	if err != nil {
		return err
	}
	v, _ := old.Merge(u.Verification)
	return w.put(key, kindVerification, exists, kv.Encode(v))
}

// ServerUpdate carries the observed behavior of a domain's server.
type ServerUpdate struct {
	Login  mail.Login     `cbor:"1,keyasint"`
	Domain mail.Domain    `cbor:"2,keyasint"`
	Server ServerBehavior `cbor:"3,keyasint"`
}

func (w *writer) updateServer(u ServerUpdate) error {
	return w.updateDomain(u.Login, u.Domain, func(d *Domain) {
		if d.Server, _ = d.Server.Merge(u.Server); d.Server.Behavior == Verifies {
			d.Server = ServerBehavior{}
		}
	})
}

// updateDomain applies change to a domain's record, and deletes the record if it becomes empty.
func (w *writer) updateDomain(login mail.Login, domain mail.Domain, change func(*Domain)) error {
	key := recordKey(login, kindDomain, string(domain))
	d, _, err := getLenient[Domain](w.tx, key)
	if err != nil {
		return err
	}
	if change(&d); d == (Domain{}) {
		return w.tx.Delete(key)
	}
	return w.tx.Set(key, kv.Encode(d))
}
