package learned

import (
	"net/netip"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The greylist delays the first mail of a server that nobody here knows: most programs that
// send unwanted mail do not try again.
const (
	GreylistDelay = 5 * time.Minute

	// GreylistRetry is how long somebody may take to try again; a later attempt is a first one.
	// A report that is sent once a day, and not again, passes on the second day.
	GreylistRetry = 25 * time.Hour

	GreylistLife = 60 * 24 * time.Hour // without mail, for who has passed

	greylistNews = 24 * time.Hour // Met.Last may be that old: each mail would be a row otherwise
)

// Who sends: the domain that SPF authorises, for large senders try again from another address
// or else the client's network, as 192.0.2.0/24.
type Who string

// WhoSends names a client. authorised is the sender's domain where SPF passes, and else empty.
func WhoSends(authorised mail.Domain, client netip.Addr) Who {
	if authorised != "" {
		return Who(authorised)
	}
	return Who(Network(client).String())
}

func (w Who) isDomain() bool { return !strings.Contains(string(w), "/") }

// Network is the /24 or /64 that a client belongs to.
func Network(client netip.Addr) netip.Prefix {
	client = client.Unmap().WithZone("")
	bits := 64
	if client.Is4() {
		bits = 24
	}
	p, _ := client.Prefix(bits) // of no address: none
	return p
}

// Met is what is remembered of a sender.
type Met struct {
	First  mail.Time `cbor:"1,keyasint,omitempty"` // his first attempt; 0: nobody has met him
	Last   mail.Time `cbor:"2,keyasint,omitempty"` // exact to a day
	Passed mail.Time `cbor:"3,keyasint,omitempty"` // 0: not yet
}

// Until is when he is forgotten.
func (m Met) Until() mail.Time {
	if m.Passed != 0 {
		return max(m.Last, m.Passed).Add(GreylistLife)
	}
	return m.First.Add(GreylistRetry)
}

// With joins what two nodes know of one sender, in whichever order.
func (m Met) With(o Met) Met {
	switch {
	case m.First == 0 || o.First >= m.Until():
		return o
	case o.First == 0 || m.First >= o.Until():
		return m
	}
	return Met{First: min(m.First, o.First), Last: max(m.Last, o.Last), Passed: max(m.Passed, o.Passed)}
}

// Greeting is what a sender is told.
type Greeting struct {
	Pass  bool
	Again mail.Time // if not: from when on he passes
	Met   Met       // since this attempt
	News  bool      // Met is worth remembering
}

// Greylist decides about an attempt of a sender.
func Greylist(now mail.Time, m Met) Greeting {
	if m.First == 0 || now >= m.Until() {
		return Greeting{Again: now.Add(GreylistDelay), Met: Met{First: now, Last: now}, News: true}
	}
	m.First = min(m.First, now) // by a clock that was ahead
	g := Greeting{Again: m.First.Add(GreylistDelay)}
	g.News = now.Sub(m.Last) >= greylistNews
	m.Last = max(m.Last, now)
	if m.Passed == 0 && now >= g.Again {
		m.Passed, g.News = now, true
	}
	if g.Met = m; m.Passed != 0 {
		g.Pass, g.Again = true, 0
	}
	return g
}

// Met is what is known of a sender of mail for an account. A domain that has passed on any of
// our domains is known to all: the first mail of the day may bring a code that soon expires.
func (r Reader) Met(login mail.Login, who Who, now mail.Time) (Met, error) {
	if who.isDomain() {
		m, _, err := hint[Met](r.R, keyOf(shared, metRow, string(who)))
		if err != nil || m.First != 0 && now < m.Until() {
			return m, err
		}
	}
	m, _, err := hint[Met](r.R, keyOf(login, metRow, string(who)))
	return m, err
}

// Attempt is a sender's, and what is known of him since.
type Attempt struct {
	Login mail.Login `cbor:"1,keyasint"` // whose mail it is
	Who   Who        `cbor:"2,keyasint"`
	Met   Met        `cbor:"3,keyasint"`
}

// For is whose knowledge it is: everybody's, which is the empty login, of a domain that has passed.
func (a Attempt) For() mail.Login {
	if a.Met.Passed != 0 && a.Who.isDomain() {
		return shared
	}
	return a.Login
}

func (b *book) attempt(a Attempt) error {
	key := keyOf(a.For(), metRow, string(a.Who))
	was, there, err := hint[Met](b.tx, key)
	if err != nil {
		return err
	}
	return b.put(key, metRow, there, kv.Encode(was.With(a.Met)))
}
