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

// fixture is a Resolver with simulated DNS, mail servers and web servers.
type fixture struct {
	t        *testing.T
	roots    *x509.CertPool
	ca       *x509.Certificate
	key      *ecdsa.PrivateKey
	fs       host.FS
	resolver *Resolver
	stop     func()

	mu          sync.Mutex // guards the fields below
	mx          map[string][]string
	addrs       map[string]netip.Addr
	cname       map[string]string
	txt         map[string][]string
	tlsa        map[string][]host.TLSA
	signed      map[string]bool  // names whose answers are DNSSEC-validated
	dnsErrors   map[string]error // errors to return instead of answers, by name
	servers     map[string]func(net.Conn)
	dialled     []string
	queries     []string // log of TLSA queries and HTTP requests
	reportMails []string // reports sent by email
	posted      []byte   // the last report posted to a web server
}

// runFixture runs test with a new fixture and a fake clock.
func runFixture(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, roots: x509.NewCertPool(), mx: map[string][]string{}, addrs: map[string]netip.Addr{}, cname: map[string]string{}, txt: map[string][]string{},
			tlsa: map[string][]host.TLSA{}, signed: map[string]bool{}, dnsErrors: map[string]error{}, servers: map[string]func(net.Conn){}, fs: memFS{vfs.NewMem()}}
		ca := f.issueCert(&x509.Certificate{Subject: pkix.Name{CommonName: "an authority"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, 365*24*time.Hour)
		f.ca, f.key = ca.Leaf, ca.PrivateKey.(*ecdsa.PrivateKey)
		f.roots.AddCert(f.ca)
		f.start()
		defer func() { f.stop(); time.Sleep(time.Minute) }() // let open connections time out
		test(t, f)
	})
}

// start creates and runs the Resolver, as at process startup.
func (f *fixture) start() {
	f.resolver = New(Config{AlwaysTLS: []string{"google.com"}, Contact: "tls@provider.example"}, Deps{Host: f.host(), Dir: "/tls", Send: f.enqueueReport, Roots: f.roots, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { f.resolver.Run(ctx); close(done) }()
	f.stop = func() { cancel(); <-done }
}

func (f *fixture) restart() { f.stop(); f.start() }

func (f *fixture) issueCert(c *x509.Certificate, validity time.Duration) tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		f.t.Fatal(err)
	}
	c.SerialNumber, c.NotBefore, c.NotAfter = big.NewInt(1), time.Now().Add(-time.Hour), time.Now().Add(validity)
	parent, signer := f.ca, f.key
	if parent == nil {
		parent, signer = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, signer)
	if err != nil {
		f.t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		f.t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

func (f *fixture) certFor(name string) tls.Certificate {
	return f.issueCert(&x509.Certificate{DNSNames: []string{name}}, 300*24*time.Hour)
}

// tlsa returns a DANE-EE record for a certificate.
func tlsa(c tls.Certificate) []host.TLSA {
	sum := sha256.Sum256(c.Leaf.RawSubjectPublicKeyInfo)
	return []host.TLSA{{Usage: 3, Selector: 1, Matching: 1, Data: sum[:]}}
}

// addServer adds an MX host to a domain. If conf is nil, it does not offer STARTTLS.
func (f *fixture) addServer(domain, name string, conf *tls.Config) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mx[domain] = append(f.mx[domain], name)
	f.addrs[name] = netip.AddrFrom4([4]byte{198, 51, 100, byte(len(f.addrs) + 1)})
	f.servers[f.addrs[name].String()+":25"] = func(c net.Conn) { serveMail(c, name, conf) }
}

func serverTLS(c tls.Certificate) *tls.Config { return &tls.Config{Certificates: []tls.Certificate{c}} }

// brokenTLS returns a server configuration with which every handshake fails.
func brokenTLS() *tls.Config {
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

// publishPolicy publishes a domain's MTA-STS policy and TXT record.
func (f *fixture) publishPolicy(domain, id, text string) {
	f.setHTTPResponse(domain, id, "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n"+text)
}

// setHTTPResponse is like publishPolicy, but sets the raw HTTP response. If it is empty, the server hangs.
func (f *fixture) setHTTPResponse(domain, id, response string) {
	cert := f.certFor("mta-sts." + domain)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.txt["_mta-sts."+domain] = []string{"v=STSv1; id=" + id + ";"}
	name := "mta-sts." + domain
	if _, ok := f.addrs[name]; !ok {
		f.addrs[name] = netip.AddrFrom4([4]byte{198, 51, 100, byte(len(f.addrs) + 1)})
	}
	f.servers[f.addrs[name].String()+":443"] = func(c net.Conn) {
		defer c.Close()
		tc := tls.Server(c, serverTLS(cert))
		r := bufio.NewReader(tc)
		line, err := r.ReadString('\n')
		if err != nil {
			return
		}
		f.mu.Lock()
		f.queries = append(f.queries, domain+strings.Fields(line)[1])
		f.mu.Unlock()
		size := 0
		for line != "\r\n" && err == nil {
			line, err = r.ReadString('\n')
			fmt.Sscanf(line, "Content-Length: %d", &size)
		}
		if size > 0 {
			body := make([]byte, size)
			io.ReadFull(r, body)
			f.mu.Lock()
			f.posted = body
			f.mu.Unlock()
		}
		if response == "" {
			r.ReadByte() // wait for the client to disconnect
			return
		}
		fmt.Fprint(tc, response)
		tc.Close()
	}
}

// enqueueReport serves as Deps.Send and records the message.
func (f *fixture) enqueueReport(_ context.Context, _, _ mail.Address, text []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reportMails = append(f.reportMails, string(text))
	return nil
}

// fetchCount returns the number of MTA-STS policy requests.
func (f *fixture) fetchCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := 0
	for _, a := range f.queries {
		if strings.HasSuffix(a, "/.well-known/mta-sts.txt") {
			n++
		}
	}
	return n
}

// connect connects to a domain as a delivery would. It returns the host name followed by "encrypted" or "clear", or
// the error text.
func (f *fixture) connect(domain string) string {
	f.t.Helper()
	c := smtpclient.Client{Host: f.host(), Self: &smtpclient.Identity{Hostname: "relay.example", Roots: f.roots}, Policies: f.resolver, Rand: smtpclient.NewLockedRand(mrand.New(mrand.NewPCG(1, 2))),
		ConnectTimeout: 10 * time.Second, GreetingTimeout: time.Minute, ConnContext: context.Background()}
	t, cerr := c.ResolveMX(context.Background(), mail.Domain(domain), 25)
	var conn *smtpclient.Conn
	if cerr == nil {
		conn, cerr = c.Connect(context.Background(), t)
	}
	if cerr != nil {
		if cerr.AppliesToAll {
			f.t.Errorf("%s: mail is returned: %v", domain, cerr)
		}
		return cerr.Error()
	}
	defer conn.Close()
	if conn.Secure {
		return conn.Host + " encrypted"
	}
	return conn.Host + " clear"
}

func (f *fixture) expectConnect(domain, want string) {
	f.t.Helper()
	if got := f.connect(domain); !strings.Contains(got, want) {
		f.t.Errorf("mail for %s: %s\nwant %s", domain, got, want)
	}
}
