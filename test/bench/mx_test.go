package main

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"testing"
)

func TestUnequalHandshakesFailTheScenario(t *testing.T) {
	traffic := &mxTraffic{key: ed25519.PublicKey("ours")}
	for name, change := range map[string]func(*tls.ConnectionState){
		"resumption":   func(s *tls.ConnectionState) { s.DidResume = true },
		"version":      func(s *tls.ConnectionState) { s.Version = tls.VersionTLS12 },
		"key exchange": func(s *tls.ConnectionState) { s.CurveID = tls.X25519MLKEM768 },
		"cipher suite": func(s *tls.ConnectionState) { s.CipherSuite = tls.TLS_AES_256_GCM_SHA384 },
		"certificate":  func(s *tls.ConnectionState) { s.PeerCertificates[0].PublicKey = ed25519.PublicKey("other") },
	} {
		state := tls.ConnectionState{Version: tls.VersionTLS13, CurveID: tls.X25519, CipherSuite: tls.TLS_AES_128_GCM_SHA256,
			PeerCertificates: []*x509.Certificate{{PublicKey: traffic.key}}}
		if err := traffic.checkHandshake(state); err != nil {
			t.Fatal(err)
		}
		if change(&state); traffic.checkHandshake(state) == nil {
			t.Errorf("a difference in %s was accepted", name)
		}
	}
}

func TestQueueMustGrowByTheAcceptedMessages(t *testing.T) {
	srv := &floor{}
	for queued := range int64(4) {
		check, err := expectQueued(t.Context(), srv, 2)
		if err != nil {
			t.Fatal(err)
		}
		srv.received.Add(queued)
		if err := check(); (err == nil) != (queued == 2) {
			t.Errorf("%d of 2 messages queued: %v", queued, err)
		}
	}
}
