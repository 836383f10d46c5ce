package interop

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/smtp"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// pebbleCA is Pebble, the ACME test server, with pebble-challtestsrv as its only source of DNS.
type pebbleCA struct {
	t                  *testing.T
	addr, management   string
	dns, dnsManagement string
	httpPort, tlsPort  string // where it sends challenge requests
	certFile, keyFile  string // of its own HTTPS listeners
	client             *http.Client
	process            *harness.Process
	roots              *x509.CertPool // for the certificates that it issues
}

// newPebble starts the name server, but not yet the CA.
func newPebble(t *testing.T) *pebbleCA {
	ca := &pebbleCA{t: t, httpPort: harness.FreePort(t), tlsPort: harness.FreePort(t)}
	for _, addr := range []*string{&ca.addr, &ca.management, &ca.dns, &ca.dnsManagement} {
		*addr = harness.FreeAddr(t, "127.0.0.1")
	}
	harness.Need(t, "pebble", "pebble")
	ca.certFile, ca.keyFile = writeSelfSignedCert(t, t.TempDir(), "localhost")
	own, err := os.ReadFile(ca.certFile)
	requireNoError(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(own)
	ca.client = &http.Client{Timeout: harness.Timeout, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, ServerName: "localhost"}, DisableKeepAlives: true}}
	p, err := harness.Start([]string{harness.Need(t, "pebble-challtestsrv", "pebble"), "-dns01", ca.dns, "-management", ca.dnsManagement,
		"-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv4=", "-defaultIPv6="})
	requireNoError(t, err)
	t.Cleanup(p.Kill)
	waitListening(t, ca.dnsManagement)
	waitListening(t, ca.dns)
	return ca
}

// start starts the CA with additional entries in its configuration.
func (ca *pebbleCA) start(config map[string]any) {
	t := ca.t
	config["listenAddress"], config["managementListenAddress"] = ca.addr, ca.management
	config["certificate"], config["privateKey"] = ca.certFile, ca.keyFile
	config["httpPort"], _ = strconv.Atoi(ca.httpPort)
	config["tlsPort"], _ = strconv.Atoi(ca.tlsPort)
	text, err := json.Marshal(map[string]any{"pebble": config})
	requireNoError(t, err)
	file := writeFile(t, filepath.Join(t.TempDir(), "pebble.json"), string(text))
	ca.process, err = harness.Start([]string{harness.Need(t, "pebble", "pebble"), "-config", file, "-dnsserver", ca.dns},
		"PEBBLE_VA_NOSLEEP=1", "PEBBLE_AUTHZREUSE=0", "PEBBLE_WFE_NONCEREJECT=0")
	requireNoError(t, err)
	t.Cleanup(ca.process.Kill)
	waitListening(t, ca.addr)
	waitListening(t, ca.management)
	resp, err := ca.client.Get("https://" + ca.management + "/roots/0")
	requireNoError(t, err)
	defer resp.Body.Close()
	root, err := io.ReadAll(resp.Body)
	requireNoError(t, err)
	ca.roots = x509.NewCertPool()
	ca.roots.AppendCertsFromPEM(root)
}

func (ca *pebbleCA) settings() harness.Settings {
	_, port, _ := net.SplitHostPort(ca.addr)
	return harness.Settings{"acme.directory": "https://localhost:" + port + "/dir", "acme.ca_file": ca.certFile, "acme.email": "postmaster@provider.example"}
}

func (ca *pebbleCA) addA(name, ip string) {
	resp, err := ca.client.Post("http://"+ca.dnsManagement+"/add-a", "application/json", strings.NewReader(fmt.Sprintf(`{"host":%q,"addresses":[%q]}`, name, ip)))
	requireNoError(ca.t, err)
	resp.Body.Close()
}

// count returns how often the CA has logged text.
func (ca *pebbleCA) count(text string) int { return strings.Count(ca.process.Log.String(), text) }

// startTLSLeaf returns the certificate that an SMTP listener presents after STARTTLS.
func startTLSLeaf(addr string, conf *tls.Config) (*x509.Certificate, error) {
	c, err := smtp.Dial(addr)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := c.StartTLS(conf); err != nil {
		return nil, err
	}
	state, _ := c.TLSConnectionState()
	return state.PeerCertificates[0], nil
}

// presentedLeaf returns the MX listener's certificate without verifying it.
func (s *server) presentedLeaf() *x509.Certificate {
	s.t.Helper()
	leaf, err := startTLSLeaf(s.SMTP(), &tls.Config{InsecureSkipVerify: true})
	requireNoError(s.t, err)
	return leaf
}

const acmeFailureLog = "cannot obtain an ACME certificate"

func (s *server) waitACMEFailing(failing bool) {
	s.t.Helper()
	harness.Until(s.t, fmt.Sprintf("the ACME failure of %s is %t", s.Name(), failing), func() bool {
		return strings.Contains(s.Metrics(), "\nbsmtpd_acme_failures 0\n") != failing
	})
}

func TestACMEClusterAnswersChallengesOnAnyNode(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const shared = "mail.provider.example"
	ca := newPebble(t)
	ips := []string{"127.0.0.2", "127.0.0.3", "127.0.0.4"}
	ca.addA(shared, ips[0])
	var nodes []*server
	for i, ip := range ips {
		hostname, anyPort := fmt.Sprintf("mx%d.provider.example", i+1), []string{ip + ":0"}
		ca.addA(hostname, ips[(i+1)%len(ips)]) // always another node
		s := newServer(t, ca.settings().With(harness.Settings{
			"node.name": fmt.Sprintf("mx%d", i+1), "node.hostname": hostname, "node.cluster.listen": harness.FreeAddr(t, ip),
			"acme.names": []string{shared}, "acme.retry_min": "1h", "acme.listen": []string{net.JoinHostPort(ip, ca.httpPort)},
			"acme.https": "always", "api.address": net.JoinHostPort(ip, ca.tlsPort),
			"relay.listen": anyPort, "relay.odmr.listen": anyPort,
			"mailbox.pop3.listen": []string{}, "mailbox.pop3.listen_tls": anyPort, "mailbox.imap.listen": []string{}, "mailbox.imap.listen_tls": anyPort,
		}))
		s.Expected = []string{acmeFailureLog}
		if i == 0 {
			s.InitCluster()
		} else { // these two need tls-alpn-01 for the shared name at the same time
			s.Set(harness.Settings{"acme.challenges": []string{"tls-alpn-01", "http-01"}})
			s.JoinVia(nodes[0].Server)
		}
		s.Start()
		nodes = append(nodes, s)
	}

	// The CA is down, but mail flows and STARTTLS works.
	for _, s := range nodes {
		requireNoError(t, s.Process().WaitForLog(acmeFailureLog))
		harness.Until(t, "status reports the failure", func() bool { return strings.Contains(s.Try("status").Output(), "self-signed") })
	}
	requireNoError(t, nodes[1].presentedLeaf().VerifyHostname(shared))
	nodes[1].checkHealthy()

	ca.start(map[string]any{})
	for _, s := range nodes {
		s.Process().Signal(syscall.SIGHUP)
	}
	for _, s := range nodes {
		requireNoError(t, s.Process().WaitForLog("ACME certificate obtained"))
		for _, name := range []string{shared, s.Settings["node.hostname"].(string)} {
			conf := &tls.Config{ServerName: name, RootCAs: ca.roots}
			for _, key := range []string{"smtpd.listen", "relay.listen", "relay.odmr.listen"} {
				if _, err := startTLSLeaf(s.Addr(key), conf); err != nil {
					t.Errorf("%s, %s: %v", s.Name(), key, err)
				}
			}
			for _, addr := range []string{s.Addr("mailbox.pop3.listen_tls"), s.Addr("mailbox.imap.listen_tls"), s.Settings["api.address"].(string)} {
				c, err := tls.Dial("tcp", addr, conf)
				requireNoError(t, err)
				c.Close()
			}
		}
	}
	if ca.count("set INVALID") > 0 || ca.count("Attempting to validate w/ HTTP") == 0 {
		t.Errorf("each node's first challenge type should have succeeded:\n%s", &ca.process.Log)
	}

	s := nodes[2]
	before := s.presentedLeaf()
	s.Restart()
	if !s.presentedLeaf().Equal(before) || strings.Contains(s.Try("status").Output(), "acme:") {
		t.Errorf("the certificate did not survive a restart:\n%s", s.Try("status").Output())
	}
	s.Stop()
	if n := ca.count("Issued certificate"); n != len(nodes) {
		t.Errorf("the CA issued %d certificates, want one for each node", n)
	}
}

func TestACMEFallsBackToTLSALPNIfPort80IsTaken(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	ca := newPebble(t)
	ca.addA("mx.provider.example", "127.0.0.1")
	ca.start(map[string]any{})
	web, err := net.Listen("tcp", "127.0.0.1:"+ca.httpPort)
	requireNoError(t, err)
	defer web.Close()
	go http.Serve(web, http.NotFoundHandler())
	s := startServer(t, ca.settings().With(harness.Settings{"acme.listen": []string{web.Addr().String()}, "acme.listen_tls": []string{"127.0.0.1:" + ca.tlsPort}}))
	requireNoError(t, s.Process().WaitForLog("ACME certificate obtained"))
	_, err = startTLSLeaf(s.SMTP(), &tls.Config{ServerName: "mx.provider.example", RootCAs: ca.roots})
	requireNoError(t, err)
	if status := s.Try("status").Output(); !strings.Contains(status, "acme.listen: cannot listen") {
		t.Errorf("status does not report the port:\n%s", status)
	}
	if ca.count("set INVALID") > 0 {
		t.Errorf("a challenge was ordered for the port that is taken:\n%s", &ca.process.Log)
	}
	requireNoError(t, s.Readyz()) // the API on a loopback address still uses plain HTTP
}

func TestACMERenewsThroughTheDNSHookAndKeepsTheCertificateOnFailure(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const eabKey = "c2VjcmV0IGtleSBmb3IgdGhlIHRlc3QgQ0EsIDMyKyBieXRlcw"
	ca, dir := newPebble(t), t.TempDir()
	ca.start(map[string]any{"certificateValidityPeriod": 6, "externalAccountBindingRequired": true, "externalAccountMACKeys": map[string]string{"customer": eabKey}})
	calls, broken := filepath.Join(dir, "calls"), filepath.Join(dir, "broken") // outside the sandbox
	hook := writeFile(t, filepath.Join(dir, "hook"), fmt.Sprintf(`
if [ -e %s ]; then echo zone is locked >&2; exit 1; fi
echo "$1 $2" >> %s
[ "$1" = cleanup ] || %s -sSf --noproxy '*' -d "{\"host\":\"$2\",\"value\":\"$3\"}" http://%s/set-txt
`, broken, calls, harness.Need(t, "curl", "curl"), ca.dnsManagement))
	eabFile := filepath.Join(t.TempDir(), "eab")
	requireNoError(t, os.WriteFile(eabFile, []byte(eabKey+"==\r\n"), 0o600))
	s := newServer(t, ca.settings().With(harness.Settings{
		"acme.names": []string{"*.Provider.Example."}, "acme.dns_hook": "sh " + hook, "acme.dns_wait": "0s", "acme.retry_min": "1s",
		"acme.eab_key_id": "customer", "acme.eab_key_file": eabFile,
	}))
	s.Expected = []string{acmeFailureLog}
	s.Start()
	requireNoError(t, s.Process().WaitForLog("ACME certificate obtained"))

	writeFile(t, broken, "")
	s.waitACMEFailing(true)
	old := s.presentedLeaf()
	if !slices.Contains(old.DNSNames, "*.provider.example") || !strings.Contains(old.Issuer.CommonName, "Pebble") {
		t.Errorf("after a failed renewal, the certificate is for %q from %s", old.DNSNames, old.Issuer)
	}
	if status := s.Try("status").Output(); !strings.Contains(status, "zone is locked") {
		t.Errorf("status does not give the reason:\n%s", status)
	}

	requireNoError(t, os.Remove(broken))
	s.Process().Signal(syscall.SIGHUP)
	s.waitACMEFailing(false)
	if renewed := s.presentedLeaf(); renewed.Equal(old) || !slices.Equal(renewed.RawSubjectPublicKeyInfo, old.RawSubjectPublicKeyInfo) {
		t.Error("want a new certificate for the same key")
	}
	text, err := os.ReadFile(calls)
	requireNoError(t, err)
	for _, want := range []string{"present _acme-challenge.provider.example.\n", "cleanup _acme-challenge.provider.example.\n"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the hook was not called with %q:\n%s", want, text)
		}
	}
	if log := s.FullLog(); strings.Contains(log, eabKey) || strings.Contains(log, "PRIVATE KEY") {
		t.Error("the log contains a secret")
	}
}
