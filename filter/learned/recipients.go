package learned

import (
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// How long what a customer's server said is believed.
const (
	KnownLife    = 30 * 24 * time.Hour
	UnknownLife  = 8 * time.Hour // then the address is looked at again
	TakesAllLife = 8 * time.Hour
	SilentLife   = 5 * time.Hour // longer than senders wait between two tries: one of them must find it known

	knownNews  = 7 * 24 * time.Hour // Heard.Last of a known address may be that old
	serverNews = 10 * time.Minute   // and Server.Last
	maxWords   = 300                // bytes of a server's own words
)

// Standing is what is known of an address at a customer's domain.
type Standing uint8

// What there is to know.
const (
	Unasked Standing = iota
	Known            // his server took mail for it, or it stands in his list
	Unknown          // his server says "no such user"
)

var standings = [...]string{"unasked", "known", "unknown"}

func (s Standing) String() string { return standings[min(int(s), len(standings)-1)] }

// Heard is what a customer's server said of an address.
type Heard struct {
	Standing Standing  `cbor:"1,keyasint"`
	Since    mail.Time `cbor:"2,keyasint"` // it says so
	Last     mail.Time `cbor:"3,keyasint"` // that it said so; of Known exact to a week
	Words    string    `cbor:"4,keyasint,omitempty"`
}

// Until is when it is asked again.
func (h Heard) Until() mail.Time {
	switch h.Standing {
	case Known:
		return h.Last.Add(KnownLife)
	case Unknown:
		return h.Last.Add(UnknownLife)
	}
	return 0
}

// With is what is known after the server was heard once more, and whether that is worth
// remembering.
func (h Heard) With(o Heard) (Heard, bool) {
	if o.Last < h.Last {
		return h, false
	}
	if h.Standing != o.Standing || o.Last >= h.Until() {
		return o, true
	}
	news := o.Last.Sub(h.Last) >= knownNews || h.Standing == Unknown && o.Last.Sub(h.Last) >= serverNews
	o.Since = min(h.Since, o.Since)
	return o, news
}

// Cut shortens a server's own words to what is remembered of them.
func Cut(words string) string {
	if len(words) > maxWords {
		words = words[:maxWords]
	}
	return strings.ToValidUTF8(words, "")
}

// Habit is how a customer's server answers to questions about its recipients.
type Habit uint8

// The habits.
const (
	Answers  Habit = iota // or nobody knows better
	TakesAll              // made-up names, too: its yes says nothing
	Silent                // it refuses us, or everybody, or does not answer: its no says nothing
)

var habits = [...]string{"answers", "takes-all", "silent"}

func (h Habit) String() string { return habits[min(int(h), len(habits)-1)] }

// Server is what is known of a domain's server.
type Server struct {
	Habit Habit     `cbor:"1,keyasint,omitempty"`
	Since mail.Time `cbor:"2,keyasint,omitempty"`
	Last  mail.Time `cbor:"3,keyasint,omitempty"` // exact to ten minutes
	Words string    `cbor:"4,keyasint,omitempty"`
}

// Until is when it is asked again.
func (s Server) Until() mail.Time {
	switch s.Habit {
	case TakesAll:
		return s.Last.Add(TakesAllLife)
	case Silent:
		return s.Last.Add(SilentLife)
	}
	return 0
}

// With is what is known after the server has shown a habit, and whether that is worth
// remembering.
func (s Server) With(o Server) (Server, bool) {
	if o.Last < s.Last {
		return s, false
	}
	if s.Habit != o.Habit || o.Habit != Answers && o.Last >= s.Until() {
		return o, true
	}
	o.Since = min(s.Since, o.Since)
	return o, o.Habit != Answers && o.Last.Sub(s.Last) >= serverNews
}

// Domain is what is remembered of a customer's domain.
type Domain struct {
	Server Server    `cbor:"1,keyasint"`
	List   List      `cbor:"2,keyasint"`
	Reset  mail.Time `cbor:"3,keyasint,omitempty"` // what was heard of an address until then does not count
}

// List is the customer's own list of the recipients that he has.
type List struct {
	Addresses int       `cbor:"1,keyasint,omitempty"` // 0: he keeps none
	Changed   mail.Time `cbor:"2,keyasint,omitempty"`
	By        string    `cbor:"3,keyasint,omitempty"`
}

func (d Domain) sound() bool { return within(int64(d.List.Addresses), MaxList) }

// at is d without what is past its life.
func (d Domain) at(now mail.Time) Domain {
	if d.Server.Habit != Answers && now >= d.Server.Until() {
		d.Server = Server{}
	}
	if d.Reset != 0 && now >= d.Reset.Add(KnownLife) {
		d.Reset = 0
	}
	return d
}

// Counts is what is left of a hint.
func (d Domain) Counts(now mail.Time, h Heard) Heard {
	if h.Last <= d.Reset || now >= h.Until() {
		return Heard{}
	}
	return h
}

// Local is an address's local part as it is compared here: without case and quotes. What
// stands behind a plus sign is the customer's server's business.
func Local(a mail.Address) string { return strings.ToLower(mail.UnquoteLocal(a.Local())) }

// AddressOf is the address of a local part in the form of Local.
func AddressOf(local string, domain mail.Domain) mail.Address {
	return mail.Address(mail.QuoteLocal(local) + "@" + string(domain))
}

// Recipient is all that is known of an address.
type Recipient struct {
	Listed bool   // it stands in the customer's list
	Tagged bool   // not it, but info of info+shop: whether his server delivers that, it says itself
	Heard  Heard  // what his server said; Unasked: nothing, or too long ago
	Domain Domain // and of its domain
}

// Standing is what to go by: the customer's list is right, whatever his server said.
func (r Recipient) Standing() Standing {
	if r.Listed {
		return Known
	}
	return r.Heard.Standing
}

// Since leaves out what a server said of whom it does not know before its customer's account or domain was last
// changed: he may have another one now. A name that is known has proved itself, and stays so.
func (r Recipient) Since(changed mail.Time) Recipient {
	if r.Heard.Standing == Unknown && r.Heard.Last < changed {
		r.Heard = Heard{}
	}
	r.Domain = r.Domain.Since(changed)
	return r
}

// Since does so for the habits of a server.
func (d Domain) Since(changed mail.Time) Domain {
	if d.Server.Last < changed {
		d.Server = Server{}
	}
	return d
}

// Domain is what is known of an account's domain.
func (r Reader) Domain(login mail.Login, domain mail.Domain, now mail.Time) (Domain, error) {
	d, _, err := hint[Domain](r.R, keyOf(login, domainRow, string(domain)))
	return d.at(now), err
}

func heardKey(login mail.Login, domain mail.Domain, local string) []byte {
	return keyOf(login, heardRow, string(domain)+"\x00"+local)
}

// maxTags bounds the look-ups that one address with many plus signs can cost.
const maxTags = 4

// Recipient is what is known of an address at an account's domain.
func (r Reader) Recipient(login mail.Login, to mail.Address, now mail.Time) (out Recipient, err error) {
	domain, local := to.Domain(), Local(to)
	if out.Domain, err = r.Domain(login, domain, now); err != nil {
		return out, err
	}
	if out.Domain.List.Addresses > 0 {
		if out.Listed, err = r.listed(login, domain, local); err != nil {
			return out, err
		}
		for stem, n := local, maxTags; n > 0 && !out.Listed && !out.Tagged; n-- {
			if stem = stem[:max(0, strings.LastIndexByte(stem, '+'))]; stem == "" {
				break
			}
			if out.Tagged, err = r.listed(login, domain, stem); err != nil {
				return out, err
			}
		}
	}
	h, _, err := hint[Heard](r.R, heardKey(login, domain, local))
	out.Heard = out.Domain.Counts(now, h)
	return out, err
}

// Address is what a customer's server said of one address.
type Address struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
	Local  string      `cbor:"3,keyasint"` // in the form of Local
	Heard  Heard       `cbor:"4,keyasint"`
}

func (b *book) heard(a Address) error {
	key := heardKey(a.Login, a.Domain, a.Local)
	was, there, err := hint[Heard](b.tx, key)
	if err != nil {
		return err
	}
	h, _ := was.With(a.Heard)
	return b.put(key, heardRow, there, kv.Encode(h))
}

// Shown is a habit that a domain's server has shown.
type Shown struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
	Server Server      `cbor:"3,keyasint"`
}

func (b *book) shown(s Shown) error {
	return b.changeDomain(s.Login, s.Domain, func(d *Domain) {
		if d.Server, _ = d.Server.With(s.Server); d.Server.Habit == Answers {
			d.Server = Server{}
		}
	})
}

// changeDomain changes the row of a domain, which is there while it says anything.
func (b *book) changeDomain(login mail.Login, domain mail.Domain, change func(*Domain)) error {
	key := keyOf(login, domainRow, string(domain))
	d, _, err := hint[Domain](b.tx, key)
	if err != nil {
		return err
	}
	if change(&d); d == (Domain{}) {
		return b.tx.Delete(key)
	}
	return b.tx.Set(key, kv.Encode(d))
}
