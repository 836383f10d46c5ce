package resolver

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	mrand "math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// town is a world with name servers, mail servers and web servers, and a Book that asks them.
type town struct {
	t     *testing.T
	roots *x509.CertPool
	ca    *x509.Certificate
	key   *ecdsa.PrivateKey
	fs    host.FS
	book  *Book
	stop  func()

	mu      sync.Mutex // guards what follows
	mx      map[string][]string
	addrs   map[string]netip.Addr
	alias   map[string]string
	txt     map[string][]string
	keys    map[string][]host.TLSA
	signed  map[string]bool  // names whose answers DNSSEC vouches for
	broken  map[string]error // what a question for a name brings instead
	servers map[string]func(net.Conn)
	dialled []string
	asked   []string // TLSA records and policies
	letters []string // reports that have left as mail
	posted  []byte   // the last one that a web server has got
}

// story tells one with faked time.
func story(t *testing.T, tell func(t *testing.T, w *town)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &town{t: t, roots: x509.NewCertPool(), mx: map[string][]string{}, addrs: map[string]netip.Addr{}, alias: map[string]string{}, txt: map[string][]string{},
			keys: map[string][]host.TLSA{}, signed: map[string]bool{}, broken: map[string]error{}, servers: map[string]func(net.Conn){}, fs: memFS{vfs.NewMem()}}
		ca := w.certificate(&x509.Certificate{Subject: pkix.Name{CommonName: "an authority"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, 365*24*time.Hour)
		w.ca, w.key = ca.Leaf, ca.PrivateKey.(*ecdsa.PrivateKey)
		w.roots.AddCert(w.ca)
		w.start()
		defer func() { w.stop(); time.Sleep(time.Minute) }() // connections end in their time
		tell(t, w)
	})
}

// start opens the Book, as the start of the program does.
func (w *town) start() {
	w.book = New(Config{Always: []string{"google.com"}, Contact: "tls@provider.example"}, Deps{Host: w.host(), Dir: "/tls", Send: w.takes, Roots: w.roots, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { w.book.Run(ctx); close(ended) }()
	w.stop = func() { cancel(); <-ended }
}

func (w *town) restart() { w.stop(); w.start() }

func (w *town) certificate(c *x509.Certificate, life time.Duration) tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		w.t.Fatal(err)
	}
	c.SerialNumber, c.NotBefore, c.NotAfter = big.NewInt(1), time.Now().Add(-time.Hour), time.Now().Add(life)
	parent, by := w.ca, w.key
	if parent == nil {
		parent, by = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, by)
	if err != nil {
		w.t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		w.t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

func (w *town) certFor(name string) tls.Certificate {
	return w.certificate(&x509.Certificate{DNSNames: []string{name}}, 300*24*time.Hour)
}

// tlsa is a DANE-EE record for a certificate.
func tlsa(c tls.Certificate) []host.TLSA {
	sum := sha256.Sum256(c.Leaf.RawSubjectPublicKeyInfo)
	return []host.TLSA{{Usage: 3, Selector: 1, Matching: 1, Data: sum[:]}}
}

// server gives a domain a mail server; conf nil: it knows no TLS.
func (w *town) server(domain, name string, conf *tls.Config) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mx[domain] = append(w.mx[domain], name)
	w.addrs[name] = netip.AddrFrom4([4]byte{198, 51, 100, byte(len(w.addrs) + 1)})
	w.servers[w.addrs[name].String()+":25"] = func(c net.Conn) { serveMail(c, name, conf) }
}

func with(c tls.Certificate) *tls.Config { return &tls.Config{Certificates: []tls.Certificate{c}} }

// noTLS offers it, and cannot.
func noTLS() *tls.Config {
	return &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, errors.New("no") }}
}

func serveMail(c net.Conn, name string, conf *tls.Config) {
	defer c.Close()
	r, secure := bufio.NewReader(c), false
	fmt.Fprintf(c, "220 %s\r\n", name)
	for {
		line, err := r.ReadString('\n')
		switch word, _, _ := strings.Cut(strings.TrimSpace(line), " "); {
		case err != nil:
			return
		case word == "EHLO" && conf != nil && !secure:
			fmt.Fprintf(c, "250-%s\r\n250 STARTTLS\r\n", name)
		case word == "STARTTLS":
			fmt.Fprint(c, "220 go\r\n")
			tc := tls.Server(c, conf)
			if tc.Handshake() != nil {
				return
			}
			c, r, secure = tc, bufio.NewReader(tc), true
		default:
			fmt.Fprintf(c, "250 %s\r\n", name)
		}
	}
}

// policy gives a domain an MTA-STS policy, with a record.
func (w *town) policy(domain, id, text string) {
	w.web(domain, id, "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"+text)
}

// web lets its web server answer something else. "": nothing at all.
func (w *town) web(domain, id, answer string) {
	cert := w.certFor("mta-sts." + domain)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.txt["_mta-sts."+domain] = []string{"v=STSv1; id=" + id + ";"}
	name := "mta-sts." + domain
	if _, ok := w.addrs[name]; !ok {
		w.addrs[name] = netip.AddrFrom4([4]byte{198, 51, 100, byte(len(w.addrs) + 1)})
	}
	w.servers[w.addrs[name].String()+":443"] = func(c net.Conn) {
		defer c.Close()
		tc := tls.Server(c, with(cert))
		r := bufio.NewReader(tc)
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		w.mu.Lock()
		w.asked = append(w.asked, domain+strings.Fields(line)[1])
		w.mu.Unlock()
		size := 0
		for line != "\r\n" && err == nil {
			line, err = r.ReadString('\n')
			fmt.Sscanf(line, "Content-Length: %d", &size)
		}
		if size > 0 {
			body := make([]byte, size)
			io.ReadFull(r, body)
			w.mu.Lock()
			w.posted = body
			w.mu.Unlock()
		}
		if answer == "" {
			r.ReadByte() // until the other side gives up
			return
		}
		fmt.Fprint(tc, answer)
		tc.Close()
	}
}

// takes is the queue of reports.
func (w *town) takes(_ context.Context, _, _ mail.Address, text []byte) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.letters = append(w.letters, string(text))
	return nil
}

// fetched counts how often policies were asked for.
func (w *town) fetched() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := 0
	for _, a := range w.asked {
		if strings.HasSuffix(a, "/.well-known/mta-sts.txt") {
			n++
		}
	}
	return n
}

// send goes to a domain as mail does, and tells how it travels: the server's name and "encrypted" or
// "clear", or what is wrong.
func (w *town) send(domain string) string {
	w.t.Helper()
	c := smtpclient.Client{Host: w.host(), Self: &smtpclient.Self{Hostname: "relay.example", Roots: w.roots}, Guide: w.book, Chance: smtpclient.NewChance(mrand.New(mrand.NewPCG(1, 2))),
		ConnectTimeout: 10 * time.Second, GreetingTimeout: time.Minute, Life: context.Background()}
	t, ref := c.Find(context.Background(), mail.Domain(domain), 25)
	var conn *smtpclient.Conn
	if ref == nil {
		conn, ref = c.Connect(context.Background(), t)
	}
	if ref != nil {
		if ref.Final {
			w.t.Errorf("%s: mail is returned: %v", domain, ref)
		}
		return ref.Error()
	}
	defer conn.Close()
	if conn.Secure {
		return conn.Host + " encrypted"
	}
	return conn.Host + " clear"
}

func (w *town) sends(domain, want string) {
	w.t.Helper()
	if got := w.send(domain); !strings.Contains(got, want) {
		w.t.Errorf("mail for %s: %s\nwant %s", domain, got, want)
	}
}
