package harness

import (
	"fmt"
	"net"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// DNSServer is a DNS server for tests. It serves only the records added to it, and returns NXDOMAIN for unknown
// names.
type DNSServer struct {
	mu      sync.Mutex // guards records
	records map[string][]dns.RR
}

// Add adds a record. name and value use zone file syntax, with a trailing dot on fully qualified names.
func (s *DNSServer) Add(name, rrType, value string) error {
	r, err := dns.NewRR(fmt.Sprintf("%s 300 IN %s %s", name, rrType, value))
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.records == nil {
		s.records = map[string][]dns.RR{}
	}
	name = strings.ToLower(name)
	s.records[name] = append(s.records[name], r)
	return nil
}

// AddTXT adds a TXT record with exactly the bytes of text, which may have any length.
func (s *DNSServer) AddTXT(name, text string) error {
	var data []byte
	for ; len(text) > 255; text = text[255:] {
		data = append(append(data, 255), text[:255]...)
	}
	data = append(append(data, byte(len(text))), text...)
	return s.Add(name, "TXT", fmt.Sprintf(`\# %d %x`, len(data), data)) // RFC 3597 section 5
}

// Has reports whether name has a record of the given type.
func (s *DNSServer) Has(name, rrType string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.lookup(strings.ToLower(name), dns.StringToType[rrType])) > 0
}

// lookup returns the records with the given name and type. The caller must hold s.mu.
func (s *DNSServer) lookup(name string, rrType uint16) (found []dns.RR) {
	for _, r := range s.records[name] {
		if r.Header().Rrtype == rrType {
			found = append(found, r)
		}
	}
	return found
}

// ServeDNS implements dns.Handler.
func (s *DNSServer) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	m := new(dns.Msg).SetReply(q)
	m.RecursionAvailable = true
	name := strings.ToLower(q.Question[0].Name)
	s.mu.Lock()
	m.Answer = s.lookup(name, q.Question[0].Qtype)
	if !s.exists(name) {
		m.Rcode = dns.RcodeNameError
	}
	s.mu.Unlock()
	w.WriteMsg(m)
}

// exists reports whether name or any name below it has records; an empty non-terminal exists too (RFC 8020). The
// caller must hold s.mu.
func (s *DNSServer) exists(name string) bool {
	for owner := range s.records {
		if owner == name || strings.HasSuffix(owner, "."+name) {
			return true
		}
	}
	return false
}

// Serve answers queries on c in the background until stop is called.
func (s *DNSServer) Serve(c net.PacketConn) (stop func()) {
	srv := &dns.Server{PacketConn: c, Handler: s}
	done := make(chan struct{})
	go func() { srv.ActivateAndServe(); close(done) }()
	return func() { c.Close(); <-done }
}
