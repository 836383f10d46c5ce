package main

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"net"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

// nameServer is a loopback DNS server for the sender domains of the test messages, so that no lookup waits for
// public DNS. Each domain has an SPF record that permits loopback, the benchmark's DKIM key, and a DMARC policy of
// reject.
type nameServer struct {
	conn       net.PacketConn
	dkimKey    *rsa.PrivateKey // signing key of all domains
	dkimRecord []string        // TXT record of dkimKey, in strings of at most 255 bytes

	lookupExtra func(dnsmessage.Question) dnsmessage.ResourceBody // additional records; may be nil
}

func newNameServer(lookupExtra func(dnsmessage.Question) dnsmessage.ResourceBody) (*nameServer, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		return nil, err
	}
	text := "v=DKIM1; k=rsa; p=" + base64.StdEncoding.EncodeToString(public)
	s := &nameServer{lookupExtra: lookupExtra, dkimKey: key, dkimRecord: []string{text[:255], text[255:]}}
	if s.conn, err = net.ListenPacket("udp", "127.0.0.1:0"); err != nil {
		return nil, err
	}
	s.conn.(*net.UDPConn).SetReadBuffer(4 << 20) // as on a high-volume name server
	go s.serve()
	return s, nil
}

func (s *nameServer) addr() string { return s.conn.LocalAddr().String() }
func (s *nameServer) close()       { s.conn.Close() }

func (s *nameServer) serve() {
	buf := make([]byte, 1500)
	for {
		n, from, err := s.conn.ReadFrom(buf)
		if err != nil {
			return
		}
		if answer := s.answer(buf[:n]); answer != nil {
			s.conn.WriteTo(answer, from)
		}
	}
}

// answer returns the response to a DNS query, or nil if the query is malformed.
func (s *nameServer) answer(query []byte) []byte {
	var p dnsmessage.Parser
	h, err := p.Start(query)
	if err != nil {
		return nil
	}
	q, err := p.Question()
	if err != nil {
		return nil
	}
	m := dnsmessage.Message{ID: h.ID, Response: true, Authoritative: true, RecursionAvailable: true, Questions: []dnsmessage.Question{q}}
	if text := s.txtRecords(strings.ToLower(q.Name.String())); q.Type == dnsmessage.TypeTXT && text != nil {
		m.Answers = []dnsmessage.Resource{{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 300}, Body: &dnsmessage.TXTResource{TXT: text}}}
	}
	if s.lookupExtra != nil {
		if body := s.lookupExtra(q); body != nil {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 300}, Body: body})
		}
	}
	out, err := m.Pack()
	if err != nil {
		return nil
	}
	return out
}

// txtRecords returns the strings of the TXT record of name, or nil if there is none.
func (s *nameServer) txtRecords(name string) []string {
	switch domain, inZone := strings.CutSuffix(name, ".example."); {
	case !inZone:
		return nil
	case strings.HasPrefix(domain, "bench._domainkey."):
		return s.dkimRecord
	case strings.HasPrefix(domain, "_dmarc.") && strings.Count(domain, ".") == 1:
		return []string{"v=DMARC1; p=reject"}
	case !strings.Contains(domain, "."):
		return []string{"v=spf1 ip4:127.0.0.0/8 -all"}
	}
	return nil
}
