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
	Run(t, func(w *World) {
		w.AddAccount("jansen").SetBehavior(Behavior{PIX: true, SevenBit: true})
		w.AddRemoteMX(senderDomain)
		msg := w.NewMessage(smallMessageSize, "jansen")
		const format = "From: <%s>\r\nX-Letter: %d\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: %s\r\n\r\n%s\r\n"
		msg.Params = " BODY=8BITMIME"
		msg.Data = fmt.Appendf(nil, format, msg.From, msg.Number, "8bit", "café")
		msg.Converted = fmt.Appendf(nil, format, msg.From, msg.Number, "quoted-printable", "caf=C3=A9")
		w.must("post", w.Send(msg))
		w.Sleep(10 * time.Second)
		w.WantDelivered("jansen")
		w.Restart()
		w.WaitDrained(time.Hour)
		w.WantDelivered("jansen", msg)
	})
}

// Both MX hosts pass DANE, but only the second offers REQUIRETLS. Other mail still goes to the first.
func TestRequireTLSMailGoesToTheMXThatOffersIt(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccount("jansen")
		w.AllowRelay("jansen")
		w.AddRemoteMX(senderDomain)
		first, second := w.AddRemoteMX("elsewhere.example"), w.AddRemoteMX("backup.example")
		w.DNS.SetMX("elsewhere.example", "mx.elsewhere.example.", "mx.backup.example.")
		for _, s := range []*Server{first, second} {
			cert := selfSigned("mx." + s.domain)
			w.DNS.SetTLSA("mx."+s.domain, host.TLSA{Usage: 3, Data: cert.Certificate[0]}) // DANE-EE, whole certificate
			s.SetBehavior(Behavior{TLS: &tls.Config{Certificates: []tls.Certificate{cert}}, RequireTLS: s == second})
		}
		required, ordinary := w.NewMessage(smallMessageSize, "who@elsewhere.example"), w.NewMessage(smallMessageSize, "who@elsewhere.example")
		required.Params = " REQUIRETLS"
		w.submitOverTLS("jansen", required, ordinary)
		w.WaitDrained(time.Hour)
		for s, want := range map[*Server]*Message{first: ordinary, second: required} {
			var offered []int
			for _, conn := range s.Connections() {
				offered = append(offered, conn.messages...)
			}
			if got := s.MessageNumbers(); len(offered) != 1 || len(got) != 1 || got[0] != want.Number {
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

// submitOverTLS restarts the first node with a certificate on port 465, and submits messages there
// from an account's server. All must be accepted.
func (w *World) submitOverTLS(account string, messages ...*Message) {
	w.t.Helper()
	n, cert, relay := w.cluster.nodes[0], selfSigned(hostname(1)), &w.Config.Relay
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	w.must("encode the key", err)
	relay.ListenTLS, relay.TLSCert, relay.TLSKey = []string{n.addr.String() + ":465"}, "/cert.pem", "/key.pem"
	n.Stop()
	w.must("write the certificate", host.WriteFile(n.disk, relay.TLSCert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
	w.must("write the key", host.WriteFile(n.disk, relay.TLSKey, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	n.Start()

	plain, err := w.Server(account).machine.Dial(w.t.Context(), "tcp", netip.Addr{}, relay.ListenTLS[0])
	w.must("dial", err)
	c := tls.Client(plain, &tls.Config{InsecureSkipVerify: true})
	defer c.Close()
	submitter := &smtpClient{w, c, bufio.NewReader(c)}
	w.must("read the greeting", submitter.expectOK(submitter.readReply(replyTimeout)))
	w.must("EHLO", submitter.expectOK(submitter.command("EHLO "+account+".example")))
	for _, msg := range messages {
		msg.submitter = account
		if err := submitter.send(msg); err != nil || !msg.IsAccepted() {
			w.Fatalf("message %d was not accepted: %s (error: %v)", msg.Number, msg.LastReply(), err)
		}
	}
}
