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

// remoteDomain is an external domain that exchanges mail with the customers.
type remoteDomain struct {
	domain   string
	addr     netip.Addr
	behavior string // how it handles incoming mail; see newServer and hasServer
}

// remoteUsers lists the users that exist in every remote domain.
var remoteUsers = []string{"anna", "bert", "carla"}

// newRemoteDomains returns the remote domains. The last three accept no mail: one is unreachable, one has a null MX
// and one is not in DNS.
func newRemoteDomains() (all []*remoteDomain) {
	for i, row := range [][2]string{
		{"winkel", ""}, {"museum", "greylists"}, {"fabriek", "slow"}, {"school", ""}, {"krant", "busy"}, {"notaris", ""},
		{"garage", "greylists"}, {"bloemist", ""}, {"verhuurder", "dead"}, {"folder", "null"}, {"tikfout", "nowhere"},
	} {
		all = append(all, &remoteDomain{domain: row[0] + ".example", behavior: row[1], addr: netip.AddrFrom4([4]byte{10, 77, 1, byte(100 + i)})})
	}
	return all
}

// hasServer reports whether the domain has a working mail server.
func (d *remoteDomain) hasServer() bool {
	return d.behavior != "dead" && d.behavior != "null" && d.behavior != "nowhere"
}

func (d *remoteDomain) host() string { return "mail." + d.domain }

// publish adds the domain's records to the DNS server.
func (d *remoteDomain) publish(dns *harness.DNSServer) error {
	if d.behavior == "nowhere" {
		return nil
	}
	mx := "10 " + d.host() + "."
	if d.behavior == "null" {
		mx = "0 ." // RFC 7505
	}
	return addRecords(dns, [][3]string{
		{d.domain, "MX", mx}, {d.host(), "A", d.addr.String()}, {d.domain, "TXT", `"v=spf1 ip4:` + d.addr.String() + ` -all"`},
		{"_dmarc." + d.domain, "TXT", `"v=DMARC1; p=quarantine"`}, {reverseName(d.addr), "PTR", d.host() + "."},
	})
}

// reverseName returns the DNS name of an IPv4 address's PTR record.
func reverseName(a netip.Addr) string {
	b := a.As4()
	return fmt.Sprintf("%d.%d.%d.%d.in-addr.arpa", b[3], b[2], b[1], b[0])
}

func addRecords(dns *harness.DNSServer, records [][3]string) error {
	for _, r := range records {
		if err := dns.Add(r[0]+".", r[1], r[2]); err != nil {
			return fmt.Errorf("%v: %w", r, err)
		}
	}
	return nil
}

// newServer returns the domain's mail server, which records accepted messages in l.
func (d *remoteDomain) newServer(l *ledger) *fakeServer {
	s := &fakeServer{}
	s.Extensions = []string{"PIPELINING", "8BITMIME", "CHUNKING"}
	s.OnMessage = func(m harness.ReceivedMessage) { recordMessage(l, m) }
	s.RejectRcpt = func(to string) string {
		for _, name := range remoteUsers {
			if strings.HasPrefix(strings.ToLower(to), "to:<"+name+"@") {
				return ""
			}
		}
		return "550 5.1.1 there is nobody of this name"
	}
	switch d.behavior {
	case "slow":
		s.wrap = func(c net.Conn) net.Conn { return slowConn{c} }
	case "greylists":
		checkGreylist, checkUser := greylist(), s.RejectRcpt
		s.RejectRcpt = func(to string) string {
			if rejection := checkUser(to); rejection != "" {
				return rejection
			}
			return checkGreylist(to)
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

// recordMessage records a delivery in the ledger for each recipient of m.
func recordMessage(l *ledger, m harness.ReceivedMessage) {
	for _, arg := range m.To {
		_, to, _ := strings.Cut(arg, "<")
		to, _, _ = strings.Cut(to, ">")
		l.recordDelivery(to, m.Body)
	}
}

// spamBot returns a random external client for unwanted mail with forged senders. It has no reverse DNS.
func spamBot(r *rand.Rand) mailer {
	addr := netip.AddrFrom4([4]byte{10, 77, 1, byte(200 + r.IntN(40))})
	return mailer{addr: addr, helo: []string{"localhost", "user-pc", "[192.168.1.5]"}[r.IntN(3)]}
}
