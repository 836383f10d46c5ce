package interop

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// addDKIMKey gives a domain an active RSA and Ed25519 key, and adds their TXT records to published.
func addDKIMKey(t *testing.T, tx kv.Tx, login mail.Login, domain mail.Domain, published map[string]string) {
	t.Helper()
	now := mail.At(time.Now())
	rsa, err := dnsrecords.NewRSA()
	if err != nil {
		t.Fatal(err)
	}
	ed25519, _ := dnsrecords.NewEd25519(host.RandReader(host.System().Rand("dkim")))
	selector, err := relay.PutDKIM{Login: login, Domain: domain, RSA: rsa, Ed25519: ed25519, By: "op"}.Apply(tx, now)
	if err == nil {
		_, err = relay.ChangeDKIM{Login: login, Domain: domain, Selector: selector, Forced: true}.Apply(tx, now, time.Hour)
	}
	if err != nil {
		t.Fatal(err)
	}
	records, err := dnsrecords.DKIMRecords(domain, &relay.DKIMKey{Selector: selector, RSA: rsa, Ed25519: ed25519})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range records {
		published[r.Name] = r.Text
	}
}

// signWithDKIM passes messages from example.net through the outbound checker, which signs them for that domain and
// for the provider. It returns the signed messages and the DKIM TXT records, by DNS name.
func signWithDKIM(t *testing.T, messages []string) (out []string, keys map[string]string) {
	t.Helper()
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	now := func() mail.Time { return mail.At(time.Now()) }
	tx := db.Begin()
	keys = map[string]string{}
	addDKIMKey(t, tx, "anna", "example.net", keys)
	addDKIMKey(t, tx, "", "provider.example", keys)
	_, err = directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "anna"}}}}.Apply(tx, now())
	if err == nil {
		_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "example.net", Login: "anna"}}}}.Apply(tx, now())
	}
	if err == nil {
		err = tx.Commit()
	}
	if err != nil {
		t.Fatal(err)
	}
	config := outbound.Config{MaxServers: 1, DKIM: outbound.SignConfig{Domain: "provider.example"}}
	checker := outbound.New(config, outbound.Deps{Host: host.System(), Hostname: "relay.provider.example", Relay: relay.Reader{R: db},
		Protocol:  func() (int, error) { return relay.SpamRunVersion, nil },
		Directory: directory.Reader{R: db}, Now: now, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Metrics: metric.New()})
	envelope := relay.Envelope{Client: relay.Client{Login: "anna"}, From: "anna@example.net", To: []mail.Address{"info@jansen.example"}}
	for _, msg := range messages {
		msg = "Received: from pc by relay.provider.example; now\r\n" + msg
		result, err := checker.CheckMessage(t.Context(), envelope, policy.Message{Open: func() io.Reader { return strings.NewReader(msg) }, Size: int64(len(msg)), OwnHeaders: 1})
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, result.PrependHeaders+msg)
	}
	return out, keys
}

// dkimMessages returns messages with edge cases for a DKIM signer.
func dkimMessages() []string {
	return []string{
		plainMessage,
		"from:Anna   <anna@example.net>\r\nSUBJECT: =?utf-8?q?caf=C3=A9?=\r\n\tin   two\r\n lines\r\nTo: info@jansen.example,\r\n\tbob@jansen.example\r\n\r\nno end",
		"From: anna@example.net\r\nContent-Type: text/plain; charset=utf-8\r\n\r\nJ\u00f3e\t tab  \r\n \r\n\r\n\r\n",
		"From: anna@example.net\r\nList-Unsubscribe: <https://example.net/u>\r\nList-Unsubscribe-Post: List-Unsubscribe=One-Click\r\n\r\n",
		sampleHeaders + "\r\n" + strings.Repeat("a line of text, with a dot at its end.\r\n", 10_000) + ".\r\n\r\n\r\n",
	}
}

// dkimpyScript is a Python program that verifies every DKIM signature of a message.
const dkimpyScript = `
import dkim, json, sys
keys = json.loads(sys.argv[1])
def txt(name, timeout=5):
    return keys[name.decode().rstrip(".")].encode()
d = dkim.DKIM(sys.stdin.buffer.read())
n = sum(1 for name, _ in d.headers if name.lower() == b"dkim-signature")
def good(i):
    try:
        return d.verify(idx=i, dnsfunc=txt)
    except dkim.ValidationError:
        return False
print(*[good(i) for i in range(n)])
`

func TestDkimpyAcceptsOurSignatures(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	const python = "/usr/bin/python3" // the system Python, which has Debian's dkim package
	if err := exec.Command(python, "-c", "import dkim, nacl").Run(); err != nil {
		t.Skipf("dkimpy is not installed: apt-get install python3-dkim python3-nacl (%v)", err)
	}
	signed, keys := signWithDKIM(t, dkimMessages())
	keysJSON, err := json.Marshal(keys)
	if err != nil {
		t.Fatal(err)
	}
	check := func(msg string) string {
		ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
		defer cancel()
		c := exec.CommandContext(ctx, python, "-c", dkimpyScript, string(keysJSON))
		c.Stdin = strings.NewReader(msg)
		out, err := c.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return strings.TrimSpace(string(out))
	}
	for _, msg := range signed {
		if got := check(msg); got != "True True True" {
			t.Errorf("by RSA, Ed25519 and the provider: %s, for\n%.2000s", got, msg)
		}
	}
	if got := check(strings.Replace(signed[0], "ten boxes", "two boxes", 1)); got != "False False False" {
		t.Errorf("of another text: %s", got)
	}
}

func TestOpenDKIMAcceptsOurSignatures(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binary := harness.Need(t, "opendkim", "opendkim")
	harness.NeedRoot(t, "OpenDKIM in a network of its own")
	signed, keys := signWithDKIM(t, dkimMessages())
	dir := publicTempDir(t)
	var dns strings.Builder
	for name, text := range keys {
		fmt.Fprintf(&dns, "%s %s\n", name, text)
	}
	writeFile(t, dir+"/dns", dns.String())
	socket := dir + "/opendkim.sock"
	config := writeFile(t, dir+"/opendkim.conf", fmt.Sprintf("Socket local:%s\nMode v\nTestDNSData file:%s/dns\nAlwaysAddARHeader yes\nSyslog no\n", socket, dir))
	startIsolated(t, socket, dir+"/none", binary, "-f", "-x", config)
	sc := newScanner(t, scanner.Config{Milters: []scanner.MilterConfig{milterConfig("opendkim", scannerConfig(socket))}})
	for _, text := range signed {
		text = strings.TrimSuffix(text, "\r\n") + "\r\n" // end with CRLF as DATA does; OpenDKIM ignores an unterminated line
		if r := scan(t, sc, text); len(r.Headers) != 1 || strings.Count(r.Headers[0].Value, "dkim=pass") != 3 {
			t.Errorf("by RSA, Ed25519 and the provider: %+v, for\n%.2000s", r.Headers, text)
		}
	}
}
