package learned

import (
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// How long what a customer's server said is believed.
const (
	KnownTTL       = 30 * 24 * time.Hour
	UnknownTTL     = 8 * time.Hour // then the address is looked at again
	CatchAllTTL    = 8 * time.Hour
	UnavailableTTL = 5 * time.Hour // longer than senders wait between two tries: one of them must find it known

	knownRefreshInterval  = 7 * 24 * time.Hour // Heard.Last of a known address may be that old
	serverRefreshInterval = 10 * time.Minute   // and Server.Last
	maxReplyLen           = 300                // bytes of a server's own words
)

// Status is what is known of an address at a customer's domain.
type Status uint8

// What there is to know.
const (
	Unverified Status = iota
	Known             // his server took mail for it, or it stands in his list
	Unknown           // his server says "no such user"
)

var statusNames = [...]string{"unasked", "known", "unknown"}

func (s Status) String() string { return statusNames[min(int(s), len(statusNames)-1)] }

// Verification is what a customer's server said of an address.
type Verification struct {
	Status    Status    `cbor:"1,keyasint"`
	Since     mail.Time `cbor:"2,keyasint"` // it says so
	Last      mail.Time `cbor:"3,keyasint"` // that it said so; of Known exact to a week
	ReplyText string    `cbor:"4,keyasint,omitempty"`
}

// Expiry is when it is asked again.
func (v Verification) Expiry() mail.Time {
	switch v.Status {
	case Known:
		return v.Last.Add(KnownTTL)
	case Unknown:
		return v.Last.Add(UnknownTTL)
	}
	return 0
}

// Merge is what is known after the server was heard once more, and whether that is worth
// remembering.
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

// TruncateReply shortens a server's own words to what is remembered of them.
func TruncateReply(text string) string {
	if len(text) > maxReplyLen {
		text = text[:maxReplyLen]
	}
	return strings.ToValidUTF8(text, "")
}

// Behavior is how a customer's server answers to questions about its recipients.
type Behavior uint8

// The habits.
const (
	Verifies    Behavior = iota // or nobody knows better
	CatchAll                    // made-up names, too: its yes says nothing
	Unavailable                 // it refuses us, or everybody, or does not answer: its no says nothing
)

var behaviorNames = [...]string{"answers", "takes-all", "silent"}

func (b Behavior) String() string { return behaviorNames[min(int(b), len(behaviorNames)-1)] }

// Server is what is known of a domain's server.
type Server struct {
	Behavior  Behavior  `cbor:"1,keyasint,omitempty"`
	Since     mail.Time `cbor:"2,keyasint,omitempty"`
	Last      mail.Time `cbor:"3,keyasint,omitempty"` // exact to ten minutes
	ReplyText string    `cbor:"4,keyasint,omitempty"`
}

// Expiry is when it is asked again.
func (s Server) Expiry() mail.Time {
	switch s.Behavior {
	case CatchAll:
		return s.Last.Add(CatchAllTTL)
	case Unavailable:
		return s.Last.Add(UnavailableTTL)
	}
	return 0
}

// Merge is what is known after the server has shown a habit, and whether that is worth
// remembering.
func (s Server) Merge(o Server) (Server, bool) {
	if o.Last < s.Last {
		return s, false
	}
	if s.Behavior != o.Behavior || o.Behavior != Verifies && o.Last >= s.Expiry() {
		return o, true
	}
	o.Since = min(s.Since, o.Since)
	return o, o.Behavior != Verifies && o.Last.Sub(s.Last) >= serverRefreshInterval
}

// Domain is what is remembered of a customer's domain.
type Domain struct {
	Server  Server    `cbor:"1,keyasint"`
	List    ListInfo  `cbor:"2,keyasint"`
	ResetAt mail.Time `cbor:"3,keyasint,omitempty"` // what was heard of an address until then does not count
}

// ListInfo is the customer's own list of the recipients that he has.
type ListInfo struct {
	Addresses int       `cbor:"1,keyasint,omitempty"` // 0: he keeps none
	Changed   mail.Time `cbor:"2,keyasint,omitempty"`
	By        string    `cbor:"3,keyasint,omitempty"`
}

func (d Domain) isValid() bool { return inRange(int64(d.List.Addresses), MaxListSize) }

// withoutExpired is d without what is past its life.
func (d Domain) withoutExpired(now mail.Time) Domain {
	if d.Server.Behavior != Verifies && now >= d.Server.Expiry() {
		d.Server = Server{}
	}
	if d.ResetAt != 0 && now >= d.ResetAt.Add(KnownTTL) {
		d.ResetAt = 0
	}
	return d
}

// Effective is what is left of a hint.
func (d Domain) Effective(now mail.Time, v Verification) Verification {
	if v.Last <= d.ResetAt || now >= v.Expiry() {
		return Verification{}
	}
	return v
}

// LocalPart is an address's local part as it is compared here: without case and quotes. What
// stands behind a plus sign is the customer's server's business.
func LocalPart(a mail.Address) string { return strings.ToLower(mail.UnquoteLocal(a.Local())) }

// AddressOf is the address of a local part in the form of Local.
func AddressOf(local string, domain mail.Domain) mail.Address {
	return mail.Address(mail.QuoteLocal(local) + "@" + string(domain))
}

// Recipient is all that is known of an address.
type Recipient struct {
	Listed       bool         // it stands in the customer's list
	BaseListed   bool         // not it, but info of info+shop: whether his server delivers that, it says itself
	Verification Verification // what his server said; Unasked: nothing, or too long ago
	Domain       Domain       // and of its domain
}

// Status is what to go by: the customer's list is right, whatever his server said.
func (r Recipient) Status() Status {
	if r.Listed {
		return Known
	}
	return r.Verification.Status
}

// DiscardBefore leaves out what a server said of whom it does not know before its customer's account or domain was last
// changed: he may have another one now. A name that is known has proved itself, and stays so.
func (r Recipient) DiscardBefore(changed mail.Time) Recipient {
	if r.Verification.Status == Unknown && r.Verification.Last < changed {
		r.Verification = Verification{}
	}
	r.Domain = r.Domain.DiscardBefore(changed)
	return r
}

// DiscardBefore does so for the habits of a server.
func (d Domain) DiscardBefore(changed mail.Time) Domain {
	if d.Server.Last < changed {
		d.Server = Server{}
	}
	return d
}

// Domain is what is known of an account's domain.
func (r Reader) Domain(login mail.Login, domain mail.Domain, now mail.Time) (Domain, error) {
	d, _, err := getLenient[Domain](r.R, recordKey(login, kindDomain, string(domain)))
	return d.withoutExpired(now), err
}

func verificationKey(login mail.Login, domain mail.Domain, local string) []byte {
	return recordKey(login, kindVerification, string(domain)+"\x00"+local)
}

// maxTags bounds the look-ups that one address with many plus signs can cost.
const maxTags = 4

// Recipient is what is known of an address at an account's domain.
func (r Reader) Recipient(login mail.Login, to mail.Address, now mail.Time) (out Recipient, err error) {
	domain, local := to.Domain(), LocalPart(to)
	if out.Domain, err = r.Domain(login, domain, now); err != nil {
		return out, err
	}
	if out.Domain.List.Addresses > 0 {
		if out.Listed, err = r.isListed(login, domain, local); err != nil {
			return out, err
		}
		for stem, n := local, maxTags; n > 0 && !out.Listed && !out.BaseListed; n-- {
			if stem = stem[:max(0, strings.LastIndexByte(stem, '+'))]; stem == "" {
				break
			}
			if out.BaseListed, err = r.isListed(login, domain, stem); err != nil {
				return out, err
			}
		}
	}
	v, _, err := getLenient[Verification](r.R, verificationKey(login, domain, local))
	out.Verification = out.Domain.Effective(now, v)
	return out, err
}

// RecipientUpdate is what a customer's server said of one address.
type RecipientUpdate struct {
	Login        mail.Login   `cbor:"1,keyasint"`
	Domain       mail.Domain  `cbor:"2,keyasint"`
	Local        string       `cbor:"3,keyasint"` // in the form of Local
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

// ServerUpdate is a habit that a domain's server has shown.
type ServerUpdate struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
	Server Server      `cbor:"3,keyasint"`
}

func (w *writer) updateServer(u ServerUpdate) error {
	return w.updateDomain(u.Login, u.Domain, func(d *Domain) {
		if d.Server, _ = d.Server.Merge(u.Server); d.Server.Behavior == Verifies {
			d.Server = Server{}
		}
	})
}

// updateDomain changes the row of a domain, which is there while it says anything.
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
