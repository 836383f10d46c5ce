package interop

import (
	"archive/zip"
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/filter/scanner"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// startIsolated starts a scanner in its own network namespace, without even loopback, because scanners query DNS
// and blocklists on the internet. It waits until the scanner listens on the given Unix socket.
func startIsolated(t *testing.T, socket, log string, argv ...string) (pid int) {
	t.Helper()
	if r := harness.Run(t, "", "unshare", "--net", "true"); r.Code != 0 {
		t.Skipf("no network of its own can be made here for %s: %s", argv[0], r.Stderr)
	}
	p, err := harness.Start(append([]string{"unshare", "--net"}, argv...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Stop(harness.Timeout)
		if t.Failed() || harness.Verbose() {
			output, _ := os.ReadFile(log)
			t.Logf("%s said:\n%s%s", argv[0], &p.Log, harness.Tail(string(output), 40))
		}
	})
	// Rspamd compiles its patterns before it listens, and shares the CPU with all other tests.
	err = harness.PollFor(4*harness.Timeout, func() error {
		c, err := host.System().Net.Dial(t.Context(), "unix", netip.Addr{}, socket)
		if err == nil {
			c.Close()
		} else if !p.Alive() {
			t.Fatal(argv[0] + " has ended")
		}
		return err
	})
	if err != nil {
		t.Fatalf("waiting until %s listens on %s: %v", argv[0], socket, err)
	}
	return p.PID()
}

// scannerConfig returns the settings for a test scanner that listens on socket.
func scannerConfig(socket string) scanner.RspamdConfig {
	return scanner.RspamdConfig{Address: socket, Timeout: harness.Timeout, MaxMessage: 100 << 20,
		UnavailableAction: "defer", OversizeAction: "pass", Connections: 4, MaxWaiting: 4}
}

func newScanner(t *testing.T, c scanner.Config) *scanner.Scanner {
	t.Helper()
	manager := scanner.NewManager(host.System().Net, slog.New(slog.NewTextHandler(t.Output(), nil)), metric.New())
	if err := manager.SetConfig(c); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(manager.Close)
	return manager.Scanners()[0]
}

// scan scans a message, and logs and returns the result.
func scan(t *testing.T, sc *scanner.Scanner, msg string) scanner.Result {
	t.Helper()
	r := sc.Scan(t.Context(), scanEnvelope(), scanMessage(msg))
	t.Logf("%+v", r)
	return r
}

// scanCorpus checks that a scanner returns a result for every corpus message, including malformed ones.
func scanCorpus(t *testing.T, sc *scanner.Scanner) {
	t.Helper()
	t.Run("corpus", func(t *testing.T) { // a missing corpus skips only this part
		for _, m := range loadCorpus(t) {
			if r := sc.Scan(t.Context(), scanEnvelope(), scanMessage(string(m.body))); r.Failure != "" {
				t.Errorf("%s has no answer to %s: %s", sc.Name(), m.name, r.FailureText)
			}
		}
	})
}

func scanMessage(msg string) scanner.Message {
	return scanner.Message{Open: func() io.Reader { return strings.NewReader(msg) }, Size: int64(len(msg))}
}

func scanEnvelope() *scanner.Envelope {
	return &scanner.Envelope{
		ID: "3x7k", Hostname: "mx.provider.example", Client: netip.MustParseAddrPort("203.0.113.5:4711"), ClientName: "mail.example.net",
		Helo: "mail.example.net", TLS: "TLSv1.3", Cipher: "TLS_AES_128_GCM_SHA256",
		From: "anna@example.net", To: []mail.Address{"info@jansen.example", "sales@jansen.example"},
	}
}

const sampleHeaders = "From: Anna <anna@example.net>\r\nTo: info@jansen.example\r\nSubject: the order\r\n" +
	"Date: Thu, 17 Dec 2026 10:00:00 +0100\r\nMessage-ID: <1@example.net>\r\n"

const plainMessage = sampleHeaders + "\r\nHello,\r\nplease send ten boxes of the blue ones.\r\nAnna\r\n"

// operatorRules allowlists a sender, and forces actions by subject. No rule has a priority or a message.
var operatorRules = map[string]string{
	"local.d/settings.conf": `partner { from = "@partner.example"; whitelist = yes; }
		postmaster { rcpt = "postmaster@jansen.example"; whitelist = yes; }
		lenient { from = "@lenient.example"; apply { SUBJECT_FRIEND = 4.0; } }`,
	"local.d/force_actions.conf": `rules {
		FRAUD { action = "reject"; expression = "SUBJECT_FRAUD"; }
		FRIEND { action = "no action"; expression = "SUBJECT_FRIEND"; require_action = ["reject"]; } }`,
	"rspamd.local.lua": `config.regexp.SUBJECT_FRAUD = {re = 'Subject=/rule-fraud/', score = 0.1}
		config.regexp.SUBJECT_FRIEND = {re = 'Subject=/rule-friend/', score = 20}`,
}

// rspamd is a running Rspamd instance.
type rspamd struct {
	scan, milter string // sockets of the normal worker and the milter
	pid          int    // its network namespace has loopback, where it sends DNS queries to port 53
}

func newRspamd(t *testing.T, dns *harness.DNSServer) (r rspamd) {
	t.Helper()
	binary, redis := harness.Need(t, "rspamd", "rspamd"), harness.Need(t, "redis-server", "redis-server")
	harness.NeedRoot(t, "Rspamd in a network of its own")
	dir := publicTempDir(t)
	// All checkouts share a cache, because the first start spends most of a minute compiling Rspamd's patterns.
	userCache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	cacheDir := filepath.Join(userCache, "bsmtpd-test", "rspamd")
	r.scan, r.milter = dir+"/run/scan.sock", dir+"/run/milter.sock"
	redisSocket := dir + "/run/redis.sock" // with Redis, Rspamd greylists by default
	argv, err := harness.Rspamd{CacheDir: cacheDir, Nameserver: "127.0.0.1:53", ScanAddr: r.scan + " mode=0666", MilterAddr: r.milter + " mode=0666", Redis: redisSocket, Files: operatorRules}.Write(dir, binary)
	if err != nil {
		t.Fatal(err)
	}
	startIsolated(t, redisSocket, dir+"/log/redis.log", redis, "--port", "0", "--unixsocket", redisSocket, "--dir", dir+"/db", "--save", "", "--logfile", dir+"/log/redis.log")
	r.pid = startIsolated(t, r.scan, dir+"/log/rspamd.log", append([]string{"sh", "-c", `ip link set lo up; exec "$0" "$@"`}, argv...)...)
	// Without a DNS server, Rspamd waits eight seconds for each message.
	dnsConn, err := listenInNetns(r.pid, "127.0.0.1:53")
	if err != nil {
		t.Fatal(err)
	}
	serveDNS(t, dns, dnsConn)
	return r
}

func TestRspamdScansMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	filter := newRspamd(t, &harness.DNSServer{})
	sc := newScanner(t, scanner.Config{Rspamd: scannerConfig(filter.scan)})
	if r := scan(t, sc, plainMessage); r.Failure != "" || !r.Scored || r.Action != scanner.None || r.Threshold != 15 || len(r.Reasons) == 0 {
		t.Errorf("a plain message: %+v", r)
	}
	if r := scan(t, sc, sampleHeaders+"\r\n"+harness.GTUBE+"\r\n"); r.Action != scanner.Reject || !r.Forced || r.Reply.Code != 550 {
		t.Errorf("what every filter refuses: %+v", r)
	}
	big := sampleHeaders + "\r\n" + strings.Repeat(strings.Repeat("x", 76)+"\r\n", 53<<20/78)
	if r := scan(t, sc, big); r.Failure != scanner.TooLarge || r.Action != scanner.None {
		t.Errorf("a message of %d bytes: %+v", len(big), r)
	}
	if r := scan(t, sc, plainMessage); r.Failure != "" {
		t.Errorf("after that: %+v", r)
	}
	scanCorpus(t, sc)
	partner := scanEnvelope()
	partner.From = "anna@partner.example"
	if r := sc.Scan(t.Context(), partner, scanMessage(plainMessage)); !r.Forced || r.Action != scanner.None {
		t.Errorf("a sender that settings.conf allowlists: %+v", r)
	}
	withPostmaster := scanEnvelope()
	withPostmaster.To[0] = "postmaster@jansen.example"
	if r := sc.Scan(t.Context(), withPostmaster, scanMessage(plainMessage)); r.Failure != "" || r.Forced {
		t.Errorf("one allowlisted recipient of two: %+v", r)
	}
	lenient := scanEnvelope()
	lenient.From = "anna@lenient.example"
	for range 2 { // greylisting preempts the second scan
		msg := strings.NewReplacer("the order", "rule-friend", "blue", "red").Replace(plainMessage)
		if r := sc.Scan(t.Context(), lenient, scanMessage(msg)); r.Failure != "" || r.Score < 4 || r.Score >= 15 {
			t.Errorf("a sender for whom settings.conf lowers a weight: %+v", r)
		}
	}
	for subject, want := range map[string]scanner.Action{"rule-fraud": scanner.Reject, "rule-friend": scanner.None} {
		if r := scan(t, sc, strings.Replace(plainMessage, "the order", subject, 1)); !r.Forced || r.Action != want {
			t.Errorf("%s: %+v; want a forced %s", subject, r, want)
		}
	}
	// Rspamd greylists this message: the first time after its scan, and then instead of it.
	borderline := "From: anna@example.net\r\nSubject: hi\r\n\r\nHello there.\r\n"
	for range 2 {
		if r := scan(t, sc, borderline); r.Failure != "" || r.Score < 4 || r.Forced {
			t.Errorf("a borderline message: %+v", r)
		}
	}
	milter := newScanner(t, scanner.Config{Milters: []scanner.MilterConfig{milterConfig("rspamd-milter", scannerConfig(filter.milter))}})
	if r := scan(t, milter, plainMessage); r.Failure != "" || r.Action != scanner.Defer { // the sender is not in DNS
		t.Errorf("a plain message via the milter: %+v", r)
	}
	if r := scan(t, milter, sampleHeaders+"\r\n"+harness.GTUBE+"\r\n"); r.Action != scanner.Reject || r.Reply.Code != 554 {
		t.Errorf("what every filter refuses, by its milter: %+v", r)
	}
	scanCorpus(t, milter)
	// The milter protocol has no way to disable greylisting.
	if r := scan(t, milter, borderline); r.Action != scanner.Defer || r.Reply.Text != "Try again later" {
		t.Errorf("a borderline message via the milter: %+v", r)
	}
}

func milterConfig(name string, c scanner.RspamdConfig) scanner.MilterConfig {
	return scanner.MilterConfig{Name: name, Address: c.Address, Timeout: c.Timeout, MaxMessage: c.MaxMessage,
		UnavailableAction: c.UnavailableAction, OversizeAction: c.OversizeAction, Connections: c.Connections, MaxWaiting: c.MaxWaiting}
}

// The largest stream that clamd accepts in these tests, and the largest file that it scans, in bytes.
const (
	clamdMaxStream   = 3 << 20
	clamdMaxFileSize = 2 << 20
)

// newClamd configures clamd. It returns its socket, its signature directory and a function that starts it.
func newClamd(t *testing.T) (socket, signatures string, start func()) {
	t.Helper()
	binary := harness.Need(t, "clamd", "clamav-daemon")
	harness.NeedRoot(t, "clamd in a network of its own")
	dir := publicTempDir(t)
	signatures, socket = dir+"/signatures", dir+"/clamd.sock"
	config, err := harness.WriteClamdConfig(dir, "LocalSocket "+socket, fmt.Sprintf("StreamMaxLength %d", clamdMaxStream), fmt.Sprintf("MaxFileSize %d", clamdMaxFileSize), "MaxScanSize 100M", "AlertEncrypted yes")
	if err != nil {
		t.Fatal(err)
	}
	return socket, signatures, func() { startIsolated(t, socket, dir+"/log", binary, "-c", config) }
}

// withAttachment returns a message with the file attached.
func withAttachment(name string, file []byte) string {
	return sampleHeaders + "MIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nSee the file.\r\n" +
		"--b\r\nContent-Type: application/octet-stream; name=" + name + "\r\nContent-Transfer-Encoding: base64\r\n\r\n" +
		strings.ReplaceAll(base64.StdEncoding.EncodeToString(file), "\n", "\r\n") + "\r\n--b--\r\n"
}

func TestClamdScansMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	socket, signatures, start := newClamd(t)
	sc := newScanner(t, scanner.Config{Clamd: scanner.ClamdConfig(scannerConfig(socket))})
	if r := scan(t, sc, plainMessage); r.Failure != scanner.Down || r.Action != scanner.Defer {
		t.Errorf("before its start: %+v", r)
	}
	start()
	if r := scan(t, sc, plainMessage); r.Failure != "" || r.Virus != "" {
		t.Errorf("a plain message: %+v", r)
	}
	if r := scan(t, sc, withAttachment("game.com", []byte(harness.EICAR))); r.Virus != "Test.Eicar.UNOFFICIAL" {
		t.Errorf("a virus: %+v", r)
	}
	// clamd guesses the file type from the first headers, and would not decode this message by itself.
	padding := strings.Repeat("\r\n "+strings.Repeat("A", 76), 20)
	signed := "DKIM-Signature: v=1; b=" + padding + "\r\nX-Tracking:" + padding + "\r\n" + withAttachment("game.com", []byte(harness.EICAR))
	if r := scan(t, sc, signed); r.Virus != "Test.Eicar.UNOFFICIAL" {
		t.Errorf("a virus below long headers: %+v", r)
	}
	// ClamAV detects an animated cursor with an oversized header by algorithm. This one contains only zeros.
	cursor := "RIFF\x00\x01\x00\x00ACONanih\x80\x00\x00\x00" + strings.Repeat("\x00", 244)
	if r := scan(t, sc, withAttachment("arrow.ani", []byte(cursor))); r.Virus != "Heuristics.Exploit.W32.MS05-002" {
		t.Errorf("an exploit: %+v", r)
	}
	var encrypted bytes.Buffer
	archive := zip.NewWriter(&encrypted)
	if w, err := archive.CreateHeader(&zip.FileHeader{Name: "wages.txt", Flags: 1}); err == nil {
		io.WriteString(w, strings.Repeat("secret", 10))
	}
	archive.Close()
	if r := scan(t, sc, withAttachment("wages.zip", encrypted.Bytes())); r.Virus != "" || r.Heuristic != "Heuristics.Encrypted.Zip" {
		t.Errorf("an encrypted archive: %+v", r)
	}
	scanCorpus(t, sc)
	for _, size := range []int{clamdMaxFileSize + 1000, clamdMaxStream + 1000, 8 * clamdMaxStream} {
		long := sampleHeaders + "\r\n" + strings.Repeat("0123456789abcde\n", size/16)
		if r := scan(t, sc, long); r.Failure != scanner.TooLarge || r.Virus != "" || r.Heuristic != "" || r.Action != scanner.None {
			t.Errorf("a message of %d bytes: %+v", len(long), r)
		}
	}

	// Scans keep working while clamd reloads its signatures.
	writeFile(t, signatures+"/own.ndb", "Test.Marker:0:*:"+hex.EncodeToString([]byte("ten boxes of the blue ones"))+"\n"+
		"PUA.Test.Offer:0:*:"+hex.EncodeToString([]byte("a very special offer"))+"\n")
	c, err := host.System().Net.Dial(t.Context(), "unix", netip.Addr{}, socket)
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(c, "zRELOAD\x00")
	harness.Until(t, "clamd knows its new signatures", func() bool {
		r := sc.Scan(t.Context(), scanEnvelope(), scanMessage(plainMessage))
		if r.Failure != "" {
			t.Fatalf("while it reads its signatures: %+v", r)
		}
		return r.Virus == "Test.Marker.UNOFFICIAL"
	})
	c.Close()
	if r := scan(t, sc, sampleHeaders+"\r\nThis is a very special offer.\r\n"); r.Virus != "" || r.Heuristic != "PUA.Test.Offer.UNOFFICIAL" {
		t.Errorf("what some do not want: %+v", r)
	}
}

func TestOpenDKIMSignsAndVerifies(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binary := harness.Need(t, "opendkim", "opendkim")
	harness.NeedRoot(t, "OpenDKIM in a network of its own")
	dir := publicTempDir(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	if err := os.WriteFile(dir+"/key", keyPEM, 0o600); err != nil {
		t.Fatal(err)
	}
	writeFile(t, dir+"/dns", "s1._domainkey.example.net v=DKIM1; k=rsa; p="+base64.StdEncoding.EncodeToString(public)+"\n")
	writeFile(t, dir+"/inside", "198.51.100.7\n")
	socket := dir + "/opendkim.sock"
	// With "simple" canonicalization, a single added or removed space invalidates the signature.
	config := writeFile(t, dir+"/opendkim.conf", fmt.Sprintf("Socket local:%s\nMode sv\nDomain example.net\nSelector s1\nKeyFile %s/key\n"+
		"InternalHosts file:%s/inside\nTestDNSData file:%s/dns\nCanonicalization simple/simple\nAlwaysAddARHeader yes\nSyslog no\nRequireSafeKeys no\n", socket, dir, dir, dir))
	startIsolated(t, socket, dir+"/none", binary, "-f", "-x", config)

	sc := newScanner(t, scanner.Config{Milters: []scanner.MilterConfig{milterConfig("opendkim", scannerConfig(socket))}})
	data := "From: Anna <anna@example.net>\r\nTo:info@jansen.example\r\nSubject: the order  \r\n\tof ten boxes\r\n    in blue\r\nDate:   Thu, 17 Dec 2026 10:00:00 +0100\r\n\r\n" +
		strings.Repeat("a line of text, with a dot at its end.\r\n", 10_000) + ".\r\n\r\n\r\n"
	internal := scanEnvelope()
	internal.Client = netip.MustParseAddrPort("198.51.100.7:2525")
	signed := sc.Scan(t.Context(), internal, scanMessage(data))
	if len(signed.Headers) != 1 || signed.Headers[0].Name != "DKIM-Signature" {
		t.Fatalf("a message from an internal client: %+v", signed)
	}
	data = signed.Headers[0].String() + data
	authResults := func(msg string) string {
		r := scan(t, sc, msg)
		if len(r.Headers) != 1 || r.Headers[0].Name != "Authentication-Results" || r.Action != scanner.None {
			t.Fatalf("a message from an external client: %+v", r)
		}
		return r.Headers[0].Value
	}
	if got := authResults(data); !strings.HasPrefix(got, "mx.provider.example;") || !strings.Contains(got, "dkim=pass") {
		t.Errorf("the signed message: %s", got)
	}
	for old, replacement := range map[string]string{"To:info": "To: info", "order  \r\n": "order\r\n", "Date:   ": "Date: ", "with a dot": "with no dot"} {
		if got := authResults(strings.Replace(data, old, replacement, 1)); !strings.Contains(got, "dkim=fail") {
			t.Errorf("the message with %q instead of %q: %s", replacement, old, got)
		}
	}
	scanCorpus(t, sc)
}
