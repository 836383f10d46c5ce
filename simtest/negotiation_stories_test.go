package simtest

import (
	"bufio"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/netip"
	"testing"
	"time"

	"bsmtpd/host"
)

// A PIX hides that the server behind it rejects 8-bit data. The node crashes between the rejection
// and the next attempt, and still converts the message.
func TestEightBitMailIsConvertedForAServerBehindAPIX(t *testing.T) {
	t.Parallel()
	Story(t, func(w *World) {
		w.Account("jansen").Behave(Manner{PIX: true, SevenBit: true})
		w.Elsewhere(worldDomain)
		l := w.Write(smallLetter, "jansen")
		const format = "From: <%s>\r\nX-Letter: %d\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: %s\r\n\r\n%s\r\n"
		l.Params = " BODY=8BITMIME"
		l.Text = fmt.Appendf(nil, format, l.From, l.Number, "8bit", "café")
		l.Converted = fmt.Appendf(nil, format, l.From, l.Number, "quoted-printable", "caf=C3=A9")
		w.ok("post", w.Post(l))
		w.Sleep(10 * time.Second)
		w.Delivered("jansen")
		w.Restart()
		w.Drains(time.Hour)
		w.Delivered("jansen", l)
	})
}

// Both MX hosts pass DANE, but only the second offers REQUIRETLS. Other mail still goes to the first.
func TestRequireTLSMailGoesToTheMXThatOffersIt(t *testing.T) {
	t.Parallel()
	Story(t, func(w *World) {
		w.Account("jansen")
		w.MaySend("jansen")
		w.Elsewhere(worldDomain)
		first, second := w.Elsewhere("elsewhere.example"), w.Elsewhere("backup.example")
		w.DNS.SetMX("elsewhere.example", "mx.elsewhere.example.", "mx.backup.example.")
		for _, s := range []*Server{first, second} {
			cert := selfSigned("mx." + s.domain)
			w.DNS.SetTLSA("mx."+s.domain, host.TLSA{Usage: 3, Data: cert.Certificate[0]}) // DANE-EE, whole certificate
			s.Behave(Manner{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}, RequireTLS: s == second})
		}
		required, ordinary := w.Write(smallLetter, "who@elsewhere.example"), w.Write(smallLetter, "who@elsewhere.example")
		required.Params = " REQUIRETLS"
		w.submitOverTLS("jansen", required, ordinary)
		w.Drains(time.Hour)
		for s, want := range map[*Server]*Letter{first: ordinary, second: required} {
			var offered []int
			for _, v := range s.Visits() {
				offered = append(offered, v.letters...)
			}
			if got := s.Letters(); len(offered) != 1 || len(got) != 1 || got[0] != want.Number {
				w.Errorf("%s was offered messages %v and received %v, want only %d", s.name, offered, got, want.Number)
			}
		}
	})
}

// selfSigned returns a new self-signed certificate for a host name.
func selfSigned(name string) tls.Certificate {
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	c := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{name}, NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true}
	der, _ := x509.CreateCertificate(rand.Reader, c, c, public, key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// submitOverTLS restarts a single node with a certificate on port 465, and submits messages there
// from an account's server. All must be accepted.
func (w *World) submitOverTLS(account string, messages ...*Letter) {
	w.t.Helper()
	n, cert, relay := w.cluster.nodes[0], selfSigned(hostname(1)), &w.Config.Relay
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	w.ok("encode the key", err)
	relay.ListenTLS, relay.TLSCert, relay.TLSKey = []string{n.addr.String() + ":465"}, "/cert.pem", "/key.pem"
	w.Stop()
	w.ok("write the certificate", host.WriteFile(n.disk, relay.TLSCert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
	w.ok("write the key", host.WriteFile(n.disk, relay.TLSKey, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	w.Start()

	plain, err := w.Server(account).machine.Dial(w.t.Context(), "tcp", netip.Addr{}, relay.ListenTLS[0])
	w.ok("dial", err)
	c := tls.Client(plain, &tls.Config{InsecureSkipVerify: true})
	defer c.Close()
	p := &postman{w, c, bufio.NewReader(c)}
	w.ok("read the greeting", p.want(p.read(replyPatience)))
	w.ok("EHLO", p.want(p.ask("EHLO "+account+".example")))
	for _, l := range messages {
		l.by = account
		if err := p.send(l); err != nil || !l.Taken() {
			w.Fatalf("message %d was not accepted: %s (error: %v)", l.Number, l.Said(), err)
		}
	}
}
