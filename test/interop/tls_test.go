package interop

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/big"
	mrand "math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/tlspolicy/resolver"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// testCA is a certificate authority that only the test trusts.
type testCA struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t *testing.T) *testCA {
	ca := &testCA{t: t}
	cert := ca.sign(&x509.Certificate{Subject: pkix.Name{CommonName: "the test's authority"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, time.Hour)
	ca.cert, ca.key = cert.Leaf, cert.PrivateKey.(*ecdsa.PrivateKey)
	return ca
}

func (ca *testCA) sign(c *x509.Certificate, lifetime time.Duration) tls.Certificate {
	ca.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		ca.t.Fatal(err)
	}
	c.SerialNumber, c.NotBefore, c.NotAfter = big.NewInt(time.Now().UnixNano()), time.Now().Add(-48*time.Hour), time.Now().Add(lifetime)
	parent, signer := ca.cert, ca.key
	if parent == nil {
		parent, signer = c, key
	}
	der, err := x509.CreateCertificate(rand.Reader, c, parent, &key.PublicKey, signer)
	if err != nil {
		ca.t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		ca.t.Fatal(err)
	}
	out := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
	if ca.cert != nil {
		out.Certificate = append(out.Certificate, ca.cert.Raw)
	}
	return out
}

// startPostfix starts a Postfix instance with a certificate from ca for the given names. It returns the TLS port
// and the certificate.
func (ca *testCA) startPostfix(lifetime time.Duration, names ...string) (port string, leaf *x509.Certificate) {
	ca.t.Helper()
	p := newPostfix(ca.t)
	cert := ca.sign(&x509.Certificate{DNSNames: names}, lifetime)
	var chain strings.Builder
	for _, der := range cert.Certificate {
		pem.Encode(&chain, &pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		ca.t.Fatal(err)
	}
	writeFile(ca.t, p.dir+"/cert.pem", chain.String())
	writeFile(ca.t, p.dir+"/key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
	p.start()
	return p.ports["tls"], cert.Leaf
}

func sha256Hex(b []byte) string { return fmt.Sprintf("%x", sha256.Sum256(b)) }

// startDNSSEC starts Knot with the signed zone "example" and the unsigned zone "plain", and returns a resolver
// backed by a validating Unbound. No query leaves the host, because Unbound sends all of them to Knot.
func startDNSSEC(t *testing.T, signed, plain string) host.DNS {
	t.Helper()
	knotd, keymgr, unbound := harness.Need(t, "knotd", "knot"), harness.Need(t, "keymgr", "knot"), harness.Need(t, "unbound", "unbound")
	dir := publicTempDir(t)
	primaryPort, resolver := harness.FreePort(t), harness.FreePort(t)
	const head = "$TTL 300\n@ SOA ns hostmaster 1 3600 600 86400 300\n@ NS ns\nns A 127.0.0.1\n"
	writeFile(t, dir+"/example.zone", "$ORIGIN example.\n"+head+signed)
	writeFile(t, dir+"/plain.zone", "$ORIGIN plain.\n"+head+plain)
	conf := writeFile(t, dir+"/knot.conf", strings.NewReplacer("DIR", dir, "PORT", primaryPort).Replace(`server:
    rundir: DIR
    listen: 127.0.0.1@PORT
database:
    storage: DIR
policy:
  - id: test
    algorithm: ecdsap256sha256
    single-type-signing: on
zone:
  - domain: example.
    file: DIR/example.zone
    zonefile-sync: -1
    journal-content: none
    zonefile-load: whole
    dnssec-signing: on
    dnssec-policy: test
  - domain: plain.
    file: DIR/plain.zone
`))
	startDaemon(t, knotd, "-c", conf)
	waitListening(t, "127.0.0.1:"+primaryPort)
	var anchor string
	harness.Until(t, "Knot has a key", func() bool {
		r := harness.Run(t, "", keymgr, "-c", conf, "example.", "ds")
		anchor, _, _ = strings.Cut(r.Stdout, "\n")
		return r.Code == 0 && strings.Contains(anchor, " DS ")
	})
	conf = writeFile(t, dir+"/unbound.conf", strings.NewReplacer("DIR", dir, "MASTER", primaryPort, "PORT", resolver, "ANCHOR", anchor).Replace(`server:
    interface: 127.0.0.1
    port: PORT
    do-daemonize: no
    username: ""
    chroot: ""
    directory: "DIR"
    pidfile: ""
    use-syslog: no
    do-ip6: no
    do-not-query-localhost: no
    module-config: "validator iterator"
    trust-anchor: "ANCHOR"
    domain-insecure: "plain."
remote-control:
    control-enable: no
stub-zone:
    name: "."
    stub-addr: 127.0.0.1@MASTER
stub-zone:
    name: "example."
    stub-addr: 127.0.0.1@MASTER
stub-zone:
    name: "plain."
    stub-addr: 127.0.0.1@MASTER
`))
	startDaemon(t, unbound, "-d", "-c", conf)
	waitListening(t, "127.0.0.1:"+resolver)
	dns := host.NewDNS([]netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:" + resolver)})
	harness.Until(t, "the zone is signed", func() bool {
		_, signed, err := dns.Addrs(t.Context(), "ns.example")
		return err == nil && signed
	})
	return dns
}

// startDaemon runs a program until the test ends.
func startDaemon(t *testing.T, argv ...string) {
	t.Helper()
	logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdout, cmd.Stderr = logFile, logFile
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if text, _ := os.ReadFile(logFile.Name()); t.Failed() || harness.Verbose() {
			t.Logf("%s said:\n%s", filepath.Base(argv[0]), text)
		}
	})
}

// httpsRedirectNet is a host.Net that redirects all connections to port 443 to the test's web server.
type httpsRedirectNet struct {
	host.Net
	httpsAddr string
}

func (n httpsRedirectNet) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if strings.HasSuffix(address, ":443") {
		address = n.httpsAddr
	}
	return n.Net.Dial(ctx, network, local, address)
}

// serveMTASTS starts an HTTPS server that serves text as the MTA-STS policy for the given host names, and returns
// its address.
func (ca *testCA) serveMTASTS(text string, names ...string) string {
	ca.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		ca.t.Fatal(err)
	}
	s := &http.Server{ErrorLog: log.New(io.Discard, "", 0), TLSConfig: &tls.Config{Certificates: []tls.Certificate{ca.sign(&x509.Certificate{DNSNames: names}, time.Hour)}},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/.well-known/mta-sts.txt" {
				http.NotFound(w, r)
				return
			}
			io.WriteString(w, text)
		})}
	go s.ServeTLS(l, "", "")
	ca.t.Cleanup(func() { s.Close() })
	return l.Addr().String()
}

// DANE and MTA-STS work with independent implementations of DNS, SMTP and HTTPS servers.
func TestDeliveryEnforcesDANEAndMTASTS(t *testing.T) {
	tier.Integration(t)
	harness.NeedRoot(t, "Postfix")
	ca := newTestCA(t)
	port, good := ca.startPostfix(time.Hour, "mx.good.example", "mx.sts.plain")
	oldPort, old := ca.startPostfix(-time.Hour, "mx.old.example")
	key := sha256Hex(good.RawSubjectPublicKeyInfo)
	var signed, plain strings.Builder
	domain := func(b *strings.Builder, name, port, tlsa string) {
		fmt.Fprintf(b, "%s MX 10 mx.%s\nmx.%s A 127.0.0.1\n", name, name, name)
		if tlsa != "" {
			fmt.Fprintf(b, "_%s._tcp.mx.%s TLSA %s\n", port, name, tlsa)
		}
	}
	domain(&signed, "good", port, "3 1 1 "+key)
	domain(&signed, "renewed", port, "3 1 1 "+sha256Hex(nil))
	domain(&signed, "authority", port, "2 0 1 "+sha256Hex(ca.cert.Raw)) // the certificate is for another name
	domain(&signed, "old", oldPort, "3 1 1 "+sha256Hex(old.RawSubjectPublicKeyInfo))
	domain(&signed, "without", port, "")
	signed.WriteString("alias MX 10 mail.alias\nmail.alias CNAME mx.good\n")
	domain(&plain, "unsigned", port, "3 1 1 "+sha256Hex(nil))
	domain(&plain, "sts", port, "")
	domain(&plain, "moved", port, "")
	for _, d := range []string{"sts", "moved"} {
		fmt.Fprintf(&plain, "_mta-sts.%s TXT \"v=STSv1; id=1;\"\nmta-sts.%s A 127.0.0.1\n", d, d)
	}
	h := host.System()
	h.DNS = startDNSSEC(t, signed.String(), plain.String())
	h.Net = httpsRedirectNet{h.Net, ca.serveMTASTS("version: STSv1\r\nmode: enforce\r\nmx: mx.sts.plain\r\nmax_age: 86400\r\n", "mta-sts.sts.plain", "mta-sts.moved.plain")}
	roots := x509.NewCertPool()
	roots.AddCert(ca.cert)
	ownNetworks := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	policies := resolver.New(resolver.Config{OwnNetworks: ownNetworks}, resolver.Deps{Host: h, Roots: roots, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { policies.Run(ctx); close(done) }()
	defer func() { cancel(); <-done }()
	c := smtpclient.Client{Host: h, Self: &smtpclient.Identity{Hostname: "relay.provider.invalid", Roots: roots}, OwnNetworks: ownNetworks, Policies: policies, Rand: smtpclient.NewLockedRand(mrand.New(mrand.NewPCG(1, 2))),
		ConnectTimeout: harness.Timeout, GreetingTimeout: harness.Timeout, ConnContext: t.Context()}
	for _, m := range []struct{ domain, port, policy, problem string }{
		{"good.example", port, "tlsa", ""},
		{"alias.example", port, "tlsa", ""}, // uses the TLSA records of the CNAME target
		{"renewed.example", port, "tlsa", "matches none of the 1 TLSA records of mx.renewed.example"},
		{"authority.example", port, "tlsa", "the certificate is valid for mx.good.example, mx.sts.plain"},
		{"old.example", oldPort, "tlsa", ""}, // DANE-EE ignores that the certificate has expired
		{"without.example", port, "no-policy-found", ""},
		{"unsigned.plain", port, "no-policy-found", ""},
		{"sts.plain", port, "sts", ""},
		{"moved.plain", port, "sts", "the MTA-STS policy of moved.plain does not list MX host mx.moved.plain"},
	} {
		n, _ := strconv.Atoi(m.port)
		to, ref := c.ResolveMX(t.Context(), mail.Domain(m.domain), uint16(n))
		if ref != nil {
			t.Errorf("%s: %v", m.domain, ref)
			continue
		}
		for _, s := range c.Inspect(t.Context(), to) {
			if s.Policy != m.policy || (s.Problem == "") != (m.problem == "") || !strings.Contains(s.Problem, m.problem) || m.problem == "" && !strings.HasPrefix(s.TLS, "TLS") {
				t.Errorf("%s: %+v\nwant policy %s, problem %q", m.domain, s, m.policy, m.problem)
			}
		}
	}
}
