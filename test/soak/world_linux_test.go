package soak

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"

	"bsmtpd/test/harness"
)

// place is a domain in the world, with a server that sends and takes mail.
type place struct {
	domain string
	addr   netip.Addr
	mood   string // how it takes mail; see receiver
}

// people have mailboxes at each place.
var people = []string{"anna", "bert", "carla"}

// places are the domains that write to customers and that customers write to. The last ones take no
// mail at all, each in its way.
func places() (all []*place) {
	for i, row := range [][2]string{
		{"winkel", ""}, {"museum", "greylists"}, {"fabriek", "slow"}, {"school", ""}, {"krant", "busy"}, {"notaris", ""},
		{"garage", "greylists"}, {"bloemist", ""}, {"verhuurder", "dead"}, {"folder", "null"}, {"tikfout", "nowhere"},
	} {
		all = append(all, &place{domain: row[0] + ".example", mood: row[1], addr: netip.AddrFrom4([4]byte{10, 77, 1, byte(100 + i)})})
	}
	return all
}

// writes reports whether the place has a server of its own.
func (p *place) writes() bool { return p.mood != "dead" && p.mood != "null" && p.mood != "nowhere" }

func (p *place) host() string { return "mail." + p.domain }

// publish tells the name server about the place.
func (p *place) publish(names *harness.DNSServer) error {
	if p.mood == "nowhere" {
		return nil
	}
	mx := "10 " + p.host() + "."
	if p.mood == "null" {
		mx = "0 ." // RFC 7505
	}
	return add(names, [][3]string{
		{p.domain, "MX", mx}, {p.host(), "A", p.addr.String()}, {p.domain, "TXT", `"v=spf1 ip4:` + p.addr.String() + ` -all"`},
		{"_dmarc." + p.domain, "TXT", `"v=DMARC1; p=quarantine"`}, {reverse(p.addr), "PTR", p.host() + "."},
	})
}

// reverse is the name under which an address has its PTR record.
func reverse(a netip.Addr) string {
	b := a.As4()
	return fmt.Sprintf("%d.%d.%d.%d.in-addr.arpa", b[3], b[2], b[1], b[0])
}

func add(names *harness.DNSServer, rows [][3]string) error {
	for _, r := range rows {
		if err := names.Add(r[0]+".", r[1], r[2]); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
	}
	return nil
}

// receiver is the place's server: it enters what it takes in the book.
func (p *place) receiver(b *book) *played {
	s := &played{}
	s.Extensions = []string{"PIPELINING", "8BITMIME", "CHUNKING"}
	s.OnMessage = func(m harness.ReceivedMessage) { enter(b, m) }
	s.RejectRcpt = func(to string) string {
		for _, name := range people {
			if strings.HasPrefix(strings.ToLower(to), "to:<"+name+"@") {
				return ""
			}
		}
		return "550 5.1.1 there is nobody of this name"
	}
	switch p.mood {
	case "slow":
		s.wrap = func(c net.Conn) net.Conn { return slowly{c} }
	case "greylists":
		wait, known := greylist(), s.RejectRcpt
		s.RejectRcpt = func(to string) string {
			if no := known(to); no != "" {
				return no
			}
			return wait(to)
		}
	case "busy":
		var mu sync.Mutex
		n := 0
		s.RejectMessage = func(harness.ReceivedMessage) string {
			mu.Lock()
			defer mu.Unlock()
			if n++; n%3 == 0 {
				return "452 4.2.2 come again later"
			}
			return ""
		}
	}
	return s
}

// enter tells the book what a server has taken.
func enter(b *book, m harness.ReceivedMessage) {
	for _, arg := range m.To {
		_, to, _ := strings.Cut(arg, "<")
		to, _, _ = strings.Cut(to, ">")
		b.arrive(to, m.Body)
	}
}

// robot is a computer somewhere in the world that sends what nobody wants: without a name in DNS, and in
// the names of others.
func robot(r *rand.Rand) mailer {
	addr := netip.AddrFrom4([4]byte{10, 77, 1, byte(200 + r.IntN(40))})
	return mailer{addr: addr, helo: []string{"localhost", "user-pc", "[192.168.1.5]"}[r.IntN(3)]}
}
