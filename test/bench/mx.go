package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
)

func mxDual(ctx context.Context, b *bench) error {
	return b.measureMX(ctx, target{FractionOfBestPeer: 1. / 3}, keyECDSA, keyRSA)
}

func mxRSA(ctx context.Context, b *bench) error { return b.measureMX(ctx, target{}, keyRSA) }

// measureMX measures the acceptance of mxTraffic by servers that have a certificate of each key type. Every handshake
// must use the first.
func (b *bench) measureMX(ctx context.Context, cpuTarget target, keyTypes ...keyType) error {
	setup := serverConfig{accounts: fullOrQuick(b, b.customers/10, 100)}
	for _, t := range keyTypes {
		c, err := b.newCertificate(t)
		if err != nil {
			return err
		}
		setup.certificates = append(setup.certificates, c)
	}
	traffic := &mxTraffic{mix: newMailMix(), accounts: setup.accounts, key: setup.certificates[0].key}
	// A few large messages hold much of the data, so all servers must get exactly the same ones.
	count := fullOrQuick(b, 2000, 128)
	a := acceptScenario{bench: b, sessions: 64, mx: traffic, minMessages: count, maxMessages: count, setup: setup}
	if err := b.measureAccept(ctx, a, "accept mixed sizes, a connection for each, STARTTLS with "+string(keyTypes[0]), cpuTarget); err != nil {
		return err
	}
	b.logf("    every handshake: TLS 1.3, X25519, %s, %s", keyTypes[0], tls.CipherSuiteName(uint16(traffic.cipherSuite.Load())))
	return nil
}

// mxTraffic imitates mail from the Internet. Each message has its own connection, client address, full TLS handshake
// and account.
type mxTraffic struct {
	mix      mailMix
	accounts int
	key      publicKey // of the certificate that the servers must choose

	messages    atomic.Int64
	connections atomic.Uint32
	cipherSuite atomic.Uint32 // that of the first handshake
}

// accountStride is a prime that scatters consecutive messages over the accounts.
const accountStride = 7919

// compose returns message i and its recipient. The sequence of accounts continues across loads, so that a warm-up
// does not bring the measured accounts into a cache.
func (t *mxTraffic) compose(i int) (testMessage, string) {
	return t.mix.message(i), accountAddress(int(t.messages.Add(1) * accountStride % int64(t.accounts)))
}

// dial connects from the next address in 127.2.0.0/16, and returns an encrypted session that is ready for MAIL.
func (t *mxTraffic) dial(ctx context.Context, addr string) (*smtpConn, error) {
	n := t.connections.Add(1)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 2, byte(n), byte(n>>8))}, KeepAlive: -1}
	raw, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	const hello = "EHLO mail.src.example\r\n"
	r := bufio.NewReader(raw)
	for _, step := range [][2]string{{"", "220"}, {hello, "250"}, {"STARTTLS\r\n", "220"}} {
		if err := exchange(raw, r, step[0], step[1]); err != nil {
			raw.Close()
			return nil, err
		}
	}
	// By default, only bsmtpd would negotiate a post-quantum key exchange.
	c := tls.Client(raw, &tls.Config{ServerName: serverHostname, CurvePreferences: []tls.CurveID{tls.X25519},
		InsecureSkipVerify: true, VerifyConnection: t.checkHandshake})
	r.Reset(c)
	if err := exchange(c, r, hello, "250"); err != nil {
		raw.Close()
		return nil, err
	}
	return &smtpConn{c, r}, nil
}

// checkHandshake returns an error unless a handshake demands the same work from its server as all others.
func (t *mxTraffic) checkHandshake(s tls.ConnectionState) error {
	t.cipherSuite.CompareAndSwap(0, uint32(s.CipherSuite))
	switch suite := uint16(t.cipherSuite.Load()); {
	case s.DidResume || s.HelloRetryRequest:
		return errors.New("the TLS handshake was resumed or repeated")
	case s.Version != tls.VersionTLS13 || s.CurveID != tls.X25519 || s.CipherSuite != suite:
		return fmt.Errorf("negotiated %s, %s, %s; want TLS 1.3, X25519, %s", tls.VersionName(s.Version), s.CurveID,
			tls.CipherSuiteName(s.CipherSuite), tls.CipherSuiteName(suite))
	case !t.key.Equal(s.PeerCertificates[0].PublicKey):
		return errors.New("the server does not use the scenario's preferred certificate")
	}
	return nil
}
