package harness

import (
	"fmt"
	"net"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// Names is a name server. There is no other name in its world.
type Names struct {
	mu   sync.Mutex // guards rows
	rows map[string][]dns.RR
}

// Add adds a record; name and value are written as in a zone file, with a dot behind full names.
func (n *Names) Add(name, kind, value string) error {
	r, err := dns.NewRR(fmt.Sprintf("%s 300 IN %s %s", name, kind, value))
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.rows == nil {
		n.rows = map[string][]dns.RR{}
	}
	name = strings.ToLower(name)
	n.rows[name] = append(n.rows[name], r)
	return nil
}

// AddText adds a TXT record of any length.
func (n *Names) AddText(name, text string) error {
	var pieces []string // of at most 255 octets
	for ; len(text) > 255; text = text[255:] {
		pieces = append(pieces, text[:255])
	}
	return n.Add(name, "TXT", `"`+strings.Join(append(pieces, text), `" "`)+`"`)
}

// Has reports whether a name has a record of this kind.
func (n *Names) Has(name, kind string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.answer(strings.ToLower(name), dns.StringToType[kind])) > 0
}

// answer gives the records of a kind. The lock is held.
func (n *Names) answer(name string, kind uint16) (found []dns.RR) {
	for _, r := range n.rows[name] {
		if r.Header().Rrtype == kind {
			found = append(found, r)
		}
	}
	return found
}

// ServeDNS implements dns.Handler.
func (n *Names) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	m := new(dns.Msg).SetReply(q)
	m.RecursionAvailable = true
	name := strings.ToLower(q.Question[0].Name)
	n.mu.Lock()
	m.Answer = n.answer(name, q.Question[0].Qtype)
	if !n.exists(name) {
		m.Rcode = dns.RcodeNameError
	}
	n.mu.Unlock()
	w.WriteMsg(m)
}

// exists knows that a name with others below it is there, too (RFC 8020). The lock is held.
func (n *Names) exists(name string) bool {
	for have := range n.rows {
		if have == name || strings.HasSuffix(have, "."+name) {
			return true
		}
	}
	return false
}

// Serve answers on a socket until stop is called.
func (n *Names) Serve(c net.PacketConn) (stop func()) {
	s := &dns.Server{PacketConn: c, Handler: n}
	ended := make(chan struct{})
	go func() { s.ActivateAndServe(); close(ended) }()
	return func() { c.Close(); <-ended }
}
