package smtpd

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"math/big"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
)

// putCert writes a self-signed certificate and its key to cert.pem and key.pem.
func putCert(t *testing.T, disk vfs.FS, name string) { putCertFor(t, disk, name, time.Hour) }

func putCertFor(t *testing.T, disk vfs.FS, name string, life time.Duration) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	c := x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(life)}
	der, err := x509.CreateCertificate(rand.Reader, &c, &c, &key.PublicKey, key)
	check(t, err)
	k, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	check(t, host.WriteFile(disk, "key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: k})))
	check(t, host.WriteFile(disk, "cert.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
}

func withTLS(t *testing.T) *fixture {
	f := newFixture(t)
	putCert(t, f.disk, "mx.example")
	f.cfg.TLSCert, f.cfg.TLSKey = "cert.pem", "key.pem"
	return f.serve()
}

// startTLS sends STARTTLS and returns a client for the encrypted connection.
func (c *client) startTLS() *client {
	c.t.Helper()
	c.cmd("STARTTLS", "220")
	s := tls.Client(c.Conn, &tls.Config{InsecureSkipVerify: true})
	check(c.t, s.Handshake())
	return &client{t: c.t, Conn: s}
}

func TestStartTLS(t *testing.T) {
	f := withTLS(t)
	c := f.dial()
	defer c.Close()
	c.want("220")
	if r := c.cmd("EHLO client.example", "250"); !strings.Contains(r, "250-STARTTLS\r\n") {
		t.Errorf("not offered: %q", r)
	}
	c.cmd("MAIL FROM:<>", "250")
	s := c.startTLS()
	s.cmd("RCPT TO:<a@customer.example>", "503 5.5.1") // STARTTLS discards the earlier state
	if r := s.cmd("EHLO client.example", "250"); strings.Contains(r, "STARTTLS") {
		t.Errorf("offered again: %q", r)
	}
	s.cmd("STARTTLS", "503")
	s.envelope(customerRcpt)
	s.cmd("DATA", "354")
	s.send("x: y\r\n")
	s.cmd(".", "250 2.0.0 queued")
	s.cmd("QUIT", "221")
	if b := f.stored()[0].Body; !strings.Contains(b, "with ESMTPS (version=TLS1.3 cipher=TLS_") || !strings.HasSuffix(b, "x: y\r\n") {
		t.Error(b)
	}
	f.wantClean()
}

// Exchange Online drops a connection on receiving a session ticket, so none is issued in TLS 1.2 or 1.3.
func TestNoTicketIsGivenOut(t *testing.T) {
	f := withTLS(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		cache := &ticketCounter{}
		for range 2 {
			c := f.hello()
			c.cmd("STARTTLS", "220")
			s := tls.Client(c.Conn, &tls.Config{InsecureSkipVerify: true, ServerName: "mx.example", MaxVersion: version, ClientSessionCache: cache})
			check(t, s.Handshake())
			sc := &client{t: t, Conn: s}
			sc.cmd("EHLO client.example", "250") // a TLS 1.3 ticket would arrive with the first data
			sc.cmd("QUIT", "221")
			if s.ConnectionState().DidResume {
				t.Errorf("%s: a session went on", tls.VersionName(version))
			}
			c.Close()
		}
		if cache.n > 0 {
			t.Errorf("%s: %d tickets", tls.VersionName(version), cache.n)
		}
	}
}

// ticketCounter is a tls.ClientSessionCache that counts session tickets.
type ticketCounter struct{ n int }

func (*ticketCounter) Get(string) (*tls.ClientSessionState, bool) { return nil, false }

func (k *ticketCounter) Put(_ string, s *tls.ClientSessionState) {
	if s != nil {
		k.n++
	}
}

// RFC 3207 only recommends a second EHLO, and several mail libraries omit it.
func TestNoSecondEHLOIsNeeded(t *testing.T) {
	f := withTLS(t)
	plain := f.hello("plain@customer.example")
	defer plain.Close()
	c := plain.startTLS()
	c.cmd("DATA", "503 5.5.1 need MAIL command")
	c.envelope(customerRcpt)
	c.cmd("DATA", "354")
	c.cmd("x: y\r\n.", "250 2.0.0 queued")
	if b := f.stored()[0].Body; !strings.Contains(b, "with ESMTPS (") || !strings.Contains(b, "for <"+customerRcpt+">") {
		t.Errorf("the message has state from before STARTTLS:\n%s", b)
	}

	ungreeted := f.dial()
	defer ungreeted.Close()
	ungreeted.want("220")
	ungreeted.startTLS().cmd("MAIL FROM:<>", "503 5.5.1 send EHLO first")
}

// heloRecorder is a filter that sends the HELO name of each transaction to a channel.
type heloRecorder struct {
	noopFilter
	names chan string
}

func (r heloRecorder) Begin(c policy.Client) FilterTransaction {
	r.names <- c.Helo
	return r.noopFilter.Begin(c)
}

// SPF checks the HELO name of a bounce, and scanners penalize a client without one.
func TestFilterGetsTheLatestEHLONameAfterSTARTTLS(t *testing.T) {
	f, filter := newFixture(t), heloRecorder{names: make(chan string, 1)}
	putCert(t, f.disk, "mx.example")
	f.cfg.TLSCert, f.cfg.TLSKey, f.filter = "cert.pem", "key.pem", filter
	plain := f.serve().hello()
	defer plain.Close()
	c := plain.startTLS()
	for _, want := range []string{"client.example", "second.example"} {
		c.cmd("MAIL FROM:<>", "250")
		if got := <-filter.names; got != want {
			t.Errorf("got the HELO name %q, want %q", got, want)
		}
		c.cmd("EHLO second.example", "250")
	}
}

// Plaintext commands pipelined after STARTTLS must not be executed after the handshake.
func TestNothingMayFollowSTARTTLS(t *testing.T) {
	f := withTLS(t)
	c := f.hello()
	defer c.Close()
	c.send("STARTTLS\r\nMAIL FROM:<evil@world.example>\r\n")
	c.want("554 5.5.1 improper command pipelining after STARTTLS")
	c.want("")
}

func TestBadHandshakeEndsTheSession(t *testing.T) {
	f := withTLS(t)
	c := f.hello()
	defer c.Close()
	c.cmd("STARTTLS", "220")
	c.send("this is no handshake\r\n")
	c.reply() // an alert, or nothing
	f.wantClean()
	if f.counter("tls_handshakes_total", "failed") != 1 {
		t.Error("not counted")
	}
}

// Clients that verify certificates then send no mail, and only the log shows why.
func TestUntrustedCertificateIsLogged(t *testing.T) {
	f := withTLS(t)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		c := f.hello()
		c.cmd("STARTTLS", "220")
		if tls.Client(c.Conn, &tls.Config{ServerName: "mx.example", RootCAs: x509.NewCertPool(), MaxVersion: version}).Handshake() == nil {
			t.Fatal("it was trusted")
		}
		c.Close()
	}
	f.wantClean()
	f.mu.Lock()
	defer f.mu.Unlock()
	if log := f.log.String(); strings.Count(log, "does not trust this server's certificate") != 2 {
		t.Error(log)
	}
	if !isCertRejected(errors.New("local error: tls: bad record MAC")) || isCertRejected(io.EOF) {
		t.Error("OpenSSL's way of saying so is not known")
	}
}

func TestCertificateIsReadAgainWhenItChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		putCert(t, disk, "old.example")
		c, err := host.LoadCerts(host.MemFS(disk), slog.New(slog.DiscardHandler), "cert.pem", "key.pem", host.ECDSAFiles{})
		check(t, err)
		name := func() string {
			got, err := c.Config().GetCertificate(nil)
			check(t, err)
			leaf, err := x509.ParseCertificate(got.Certificate[0])
			check(t, err)
			return leaf.Subject.CommonName
		}
		time.Sleep(time.Second)
		putCert(t, disk, "new.example")
		if got := name(); got != "old.example" {
			t.Errorf("the certificate was reloaded too early: got %s", got)
		}
		time.Sleep(host.CertPollInterval)
		if got := name(); got != "new.example" {
			t.Errorf("got %s", got)
		}
		check(t, host.WriteFile(disk, "cert.pem", []byte("nonsense")))
		time.Sleep(host.CertPollInterval)
		if got := name(); got != "new.example" {
			t.Errorf("after a bad file: %s", got)
		}
		putCert(t, disk, "newest.example")
		time.Sleep(host.CertPollInterval)
		if got := name(); got != "newest.example" {
			t.Errorf("got %s", got)
		}
	})
}

func TestMissingCertificateIsSaidClearly(t *testing.T) {
	_, err := host.LoadCerts(host.MemFS(vfs.NewMem()), nil, "cert.pem", "key.pem", host.ECDSAFiles{})
	if err == nil || !strings.Contains(err.Error(), "tls_cert") || !strings.Contains(err.Error(), "cert.pem") {
		t.Errorf("got %v", err)
	}
}

// Without a warning, a failed renewal goes unnoticed until the certificate expires.
func TestExpiringCertificateWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, log := vfs.NewMem(), &bytes.Buffer{}
		const day = 24 * time.Hour
		putCertFor(t, disk, "mx.example", 90*day)
		c, err := host.LoadCerts(host.MemFS(disk), slog.New(slog.NewTextHandler(log, nil)), "cert.pem", "key.pem", host.ECDSAFiles{})
		check(t, err)
		want := func(text string) {
			t.Helper()
			got := c.Warning().Text
			isUnexpected := text == "" && got != ""
			if isUnexpected || !strings.Contains(got, text) {
				t.Errorf("%s: %q; want %q", time.Now(), got, text)
			}
		}
		time.Sleep(75 * day) // normally renewed after 60 days
		want("")
		time.Sleep(2 * day)
		want("expires on 2000-03-31")
		time.Sleep(14 * day)
		want("expired on 2000-03-31")

		putCertFor(t, disk, "mx.example", 6*day) // a short-lived certificate causes no warning on its first day
		time.Sleep(host.CertPollInterval)
		want("")

		// The renewal tool writes an unreadable key, or only one of the two files.
		check(t, host.WriteFile(disk, "key.pem", []byte("of another")))
		log.Reset()
		for range 30 * 6 {
			time.Sleep(host.CertPollInterval)
			c.Config().GetCertificate(nil)
		}
		want("still using the previous one, which expires on 2000-04-0")
		if n := strings.Count(log.String(), "level=ERROR"); n != 1 {
			t.Errorf("the log has it %d times in half an hour", n)
		}
		putCertFor(t, disk, "mx.example", 90*day)
		time.Sleep(host.CertPollInterval)
		want("")
	})
}

func TestECDSAFilesAreUsedOnlyWhileValidForAllNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		second := host.ECDSAFiles{ECDSACert: "ecdsa.pem", ECDSAKey: "ecdsa.key"}
		renew := func(name string) {
			putCert(t, disk, name)
			check(t, errors.Join(disk.Rename("cert.pem", second.ECDSACert), disk.Rename("key.pem", second.ECDSAKey)))
			putCertFor(t, disk, "mx.example", 24*time.Hour)
		}
		renew("other.example")
		certs, err := host.LoadCerts(host.MemFS(disk), slog.New(slog.DiscardHandler), "cert.pem", "key.pem", second)
		check(t, err)
		want := func(wantSecond bool, warning string) {
			t.Helper()
			time.Sleep(host.CertPollInterval)
			got, err := certs.Config().GetCertificate(&tls.ClientHelloInfo{SupportedVersions: []uint16{tls.VersionTLS13}})
			check(t, err)
			if _, cert := certs.Certificates(); (got == cert) != wantSecond {
				t.Errorf("the second certificate is used: %t, want %t", got == cert, wantSecond)
			}
			var all string
			for _, w := range certs.Warnings("") {
				all += w.Text
				if w.Problem != host.CertECDSA {
					t.Errorf("the warning is %+v", w)
				}
			}
			if !strings.Contains(all, warning) || (all == "") != (warning == "") {
				t.Errorf("warnings %q, want %q", all, warning)
			}
		}
		want(false, "does not cover mx.example")
		renew("*.example")
		want(true, "")
		check(t, disk.Remove(second.ECDSACert))
		want(true, "tls_ecdsa_cert: cannot load")
		time.Sleep(time.Hour)
		want(false, "expired on")
	})
}
