package quickstart

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/host"
	"bsmtpd/node/config"
	"bsmtpd/test/tempdir"
)

// machine is a directory in which the command runs. It can reach only the sockets in that directory and the
// simulated services.
type machine struct {
	host.Net
	host.DNS
	t        *testing.T
	dir      string
	services map[string]string // reply by address
}

func newMachine(t *testing.T) *machine {
	return &machine{Net: host.System().Net, t: t, dir: tempdir.Short(t)}
}

func (m *machine) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if reply, ok := m.services[address]; ok {
		client, server := net.Pipe()
		go func() { server.Read(make([]byte, 100)); io.WriteString(server, reply); server.Close() }()
		return client, nil
	}
	if !strings.HasPrefix(address, m.dir) {
		return nil, errors.New("connection refused")
	}
	return m.Net.Dial(ctx, network, local, address)
}

func (m *machine) Listen(network, address string) (net.Listener, error) {
	if strings.HasPrefix(address, ":") {
		return nil, os.ErrPermission
	}
	return m.Net.Listen(network, address)
}

func (m *machine) ListenPacket(string, string) (net.PacketConn, error) { return nil, os.ErrPermission }

func (m *machine) Addrs(context.Context, string) ([]netip.Addr, bool, error) {
	return []netip.Addr{netip.MustParseAddr("127.0.1.1"), netip.MustParseAddr("192.0.2.25")}, false, nil
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, name) }

func (m *machine) write(name, text string) {
	if err := os.WriteFile(m.path(name), []byte(text), 0o600); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) read(name string) string {
	text, _ := os.ReadFile(m.path(name))
	return string(text)
}

func (m *machine) run(args ...string) (string, error) {
	var out strings.Builder
	a := cli.NewApp(strings.NewReader(""), &out, io.Discard, nil)
	a.Host.Net, a.Host.DNS = m, m
	c := Command(a)
	c.SilenceErrors, c.SilenceUsage = true, true
	c.SetArgs(append(args, "--config", m.path("bsmtpd.yaml")))
	err := c.ExecuteContext(m.t.Context())
	a.Out.Flush()
	return out.String(), err
}

func (m *machine) mustRun(args ...string) (r result) {
	m.t.Helper()
	out, err := m.run(append(args, "-o", "json")...)
	if err == nil {
		err = json.Unmarshal([]byte(out), &r)
	}
	if err != nil {
		m.t.Fatal(err)
	}
	return r
}

func (m *machine) load() *config.Config {
	m.t.Helper()
	c, err := config.Load(config.Options{FS: host.System().FS, File: m.path("bsmtpd.yaml")})
	if err != nil {
		m.t.Fatal(err)
	}
	return c
}

func TestFirstNodeIsCompleteAndCanBeRepeated(t *testing.T) {
	m := newMachine(t)
	m.write("bsmtpd.yaml", config.Template())
	m.services = map[string]string{"127.0.0.1:11333": "HTTP/1.1 200 OK\r\n\r\npong\r\n", "/run/clamav/clamd.ctl": "something else", "127.0.0.1:3310": "PONG\x00"}
	args := []string{"MX1.Example.NET.", "--postmaster", "Ops <Ops@EXAMPLE.net>", "--radius-client", "192.0.2.0/24", "--set", "quota.default=2GiB", "--set", "delivery.public_addresses=192.0.2.25"}
	first := m.mustRun(args...)
	c := m.load()
	if c.Node.Name != "mx1" || c.SMTPD.Postmaster != "ops@example.net" || c.SMTPD.Listen[0] != ":25" || c.Quota.Default != 2<<30 || c.Node.Cluster.Listen != "" ||
		c.Filter.Rspamd.Address != "127.0.0.1:11333" || c.Filter.Clamd.Address != "127.0.0.1:3310" || len(c.Warnings()) > 0 {
		t.Errorf("warnings %q, configuration:\n%s", c.Warnings(), m.read("bsmtpd.yaml"))
	}
	_, err := host.LoadCerts(host.System().FS, nil, c.SMTPD.TLSCert, c.SMTPD.TLSKey, c.SMTPD.ECDSAFiles)
	if err != nil || c.ACME.Enabled() || len(first.Warnings) != 1 {
		t.Errorf("expected a self-signed certificate and a warning: %v, ACME %v, %q", err, c.ACME.Enabled(), first.Warnings)
	}
	if first.Operator.Password == "" || first.Mailbox.Password == "" || first.Records[0].Value != "192.0.2.25" ||
		!slices.ContainsFunc(first.Records, func(r record) bool { return strings.HasPrefix(r.Value, "v=DKIM1") }) {
		t.Errorf("result: %+v", first)
	}
	if first.Quota != 2<<30 {
		t.Errorf("the default quota is reported as %d", first.Quota)
	}
	text, secret := m.read("bsmtpd.yaml"), m.read("radius.secret")
	for _, interrupted := range []bool{false, true} {
		if interrupted { // before its last step
			m.write("bsmtpd.yaml", "")
		}
		again := m.mustRun(args...)
		if again.Operator.Password != "" || again.Mailbox.Password != "" || !slices.Equal(again.Records, first.Records) || m.read("bsmtpd.yaml") != text || m.read("radius.secret") != secret {
			t.Errorf("a repeated run (interrupted: %v) changed something: %+v", interrupted, again)
		}
	}
	edited := "bounce: {locale: nl}\n" + strings.ReplaceAll(text, "ops@", "noc@")
	m.write("bsmtpd.yaml", edited)
	again := m.mustRun(append(args, "--accept-terms")...)
	if m.read("bsmtpd.yaml") != edited || again.Mailbox != nil || !strings.Contains(again.Warnings[0], "values of acme.directory, smtpd.postmaster;") {
		t.Errorf("with edits and other flags: %+v\n%s", again, m.read("bsmtpd.yaml"))
	}
	if _, err := m.run(append(args, "--cluster", "mx2.example.net")...); err == nil || !strings.Contains(err.Error(), "set node.cluster.listen") {
		t.Errorf("--cluster on a standalone server: %v", err)
	}
	if _, err := m.run("mx1.example.net", "--join", token+"@mx2.example.net"); err == nil || !strings.Contains(err.Error(), "already has other settings") {
		t.Errorf("--join on a standalone server: %v", err)
	}
	os.RemoveAll(m.path("data"))
	if _, err := m.run(args...); err == nil || !strings.Contains(err.Error(), "missing or empty") {
		t.Errorf("after the data directory was lost: %v", err)
	}
}

func TestECDSAIsEnabledOnlyWithNewKeys(t *testing.T) {
	m := newMachine(t)
	args := []string{"mx1.example.net", "--postmaster", "ops@example.net", "--acme-directory", "https://ca.example/dir"}
	first := m.mustRun(args...)
	if !m.load().ACME.ECDSA || len(first.TLSA) != 2 {
		t.Fatalf("TLSA records %v, configuration:\n%s", first.TLSA, m.read("bsmtpd.yaml"))
	}
	m.write("bsmtpd.yaml", "")
	if again := m.mustRun(args...); m.load().ACME.ECDSA || !slices.Equal(again.TLSA, first.TLSA) {
		t.Errorf("with existing keys: TLSA records %v, configuration:\n%s", again.TLSA, m.read("bsmtpd.yaml"))
	}
}

// With any other account, the server would reject mail for the provider's users before they have been imported.
func TestTheOnlyAccountIsThePostmasters(t *testing.T) {
	m := newMachine(t)
	for range 2 {
		if r := m.mustRun("mx1.example.net", "--postmaster", "ops@example.net"); r.Mailbox.Name != "postmaster" {
			t.Fatalf("mailbox %q", r.Mailbox.Name)
		}
	}
}

func TestRootDoesNotFollowLinksOfTheServersUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const nobody = 65534
	m := newMachine(t)
	m.write("private", "root's file")
	args := []string{"mx1.example.net", "--postmaster", "postmaster@example.net"}
	if err := errors.Join(os.Chmod(m.dir, 0o755), os.Mkdir(m.path("data"), 0o700), os.Chown(m.path("data"), nobody, nobody)); err != nil {
		t.Fatal(err)
	}
	m.mustRun(args...)
	if err := errors.Join(os.Remove(m.path("data/state/LOCK")), os.Symlink(m.path("private"), m.path("data/state/LOCK"))); err != nil {
		t.Fatal(err)
	}
	if _, err := m.run(args...); err == nil || m.read("private") != "root's file" {
		t.Errorf("error %v; the link's target now contains %q", err, m.read("private"))
	}
}

func TestRefusalsChangeNothing(t *testing.T) {
	certs := newMachine(t)
	pem, _ := selfSigned(host.RandReader(host.System().Rand("")), "other.example.net", time.Now())
	certs.write("other.pem", string(pem))
	const valid = "mx1.example.net --postmaster postmaster@example.net "
	for _, c := range []struct{ config, args, want string }{
		{"node:\n  name: mine\n", valid, "already has other settings"},
		{"", "mx1.example.net", "use --postmaster postmaster@example.net"},
		{"", "example.co.uk", "use --postmaster postmaster@example.co.uk"},
		{"", "mx1", "not fully qualified"},
		{"", "192.0.2.1", "is an IP address"},
		{"", "mx1.example.net --postmaster ops", "expected an email address"},
		{"", "mx1.example.net --postmaster ops@mail.example", "add --domain mail.example"},
		{"", "mx1.example.net --postmaster ops@mail.example --domain example.net", "use an address at example.net"},
		{"", valid + "--cluster 3", "--cluster:"},
		{"", valid + "--radius-client nas1", "--radius-client nas1"},
		{"", valid + "--set smtpd.lsiten=:26", `did you mean "listen"`},
		{"", valid + "--set relay.listen_tls=:25", "already used"},
		{"", valid + "--tls-cert a", "given together"},
		{"", valid + "--tls-cert a --tls-key b --accept-terms", "cannot be combined"},
		{"", valid + "--tls-cert " + certs.path("other.pem") + " --tls-key " + certs.path("other.pem"), "not mx1.example.net"},
		{"", "mx2.example.net --join bsmtpd1_abc@mx1.example.net", "truncated"},
		{"", "mx2.example.net --join=", "token is empty"},
	} {
		m := newMachine(t)
		m.write("bsmtpd.yaml", c.config)
		_, err := m.run(strings.Fields(c.args)...)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.args, err, c.want)
		}
		if files, _ := os.ReadDir(m.dir); len(files) != 1 || m.read("bsmtpd.yaml") != c.config {
			t.Errorf("%s: left %v", c.args, files)
		}
	}
}

func TestARunningServerIsLeftAlone(t *testing.T) {
	m := newMachine(t)
	m.services = map[string]string{m.path("data/admin.sock"): ""}
	_, err := m.run("mx1.example.net", "--postmaster", "postmaster@example.net")
	if files, _ := os.ReadDir(m.dir); err == nil || !strings.Contains(err.Error(), "a server is running") || len(files) > 0 {
		t.Errorf("got %v, and files %v", err, files)
	}
}

func TestSourceAddressesNeverBreakDelivery(t *testing.T) {
	parse := func(text string) (addrs []netip.Addr) {
		for word := range strings.FieldsSeq(text) {
			addrs = append(addrs, netip.MustParseAddr(word))
		}
		return addrs
	}
	for _, c := range []struct{ name, named, local, want string }{
		{"not in DNS yet", "", "10.0.0.1 192.0.2.1 2001:db8::1", "public 192.0.2.1,2001:db8::1"},
		{"one of several is published", "192.0.2.2", "192.0.2.1 192.0.2.2 2001:db8::1", "192.0.2.2,2001:db8::1"},
		{"no AAAA record", "192.0.2.1", "192.0.2.1 2001:db8::1", "public 192.0.2.1,2001:db8::1"},
		{"private networks", "192.0.2.1", "192.0.2.1 10.0.0.1 fd00::1", "public 192.0.2.1"},
		{"none of several is published", "", "192.0.2.1 192.0.2.2", ""},
		{"temporary IPv6 address", "", "192.0.2.1 2001:db8::1 2001:db8::2", ""},
		{"NAT", "192.0.2.1", "10.0.0.1", "public 192.0.2.1"},
		{"the name still leads to the old server", "192.0.2.1", "192.0.2.2", "public 192.0.2.2"},
		{"carrier-grade NAT", "", "100.64.0.1", ""},
		{"NAT only for IPv4", "192.0.2.1 2001:db8::1", "10.0.0.1 2001:db8::1", "public 192.0.2.1,2001:db8::1"},
		{"only IPv6", "", "2001:db8::1", "public 2001:db8::1"},
	} {
		key, got := addresses{parse(c.named), parse(c.local)}.setting()
		if key == "delivery.public_addresses" && got != "" {
			got = "public " + got
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestQuestions(t *testing.T) {
	for input, want := range map[string]flags{
		"\n\n\n\n": {postmaster: "postmaster@example.net"},
		"ops@example.net\r\nmx2.example.net, mx3.example.net\r\n192.0.2.0/24\r\nYes\r\n": {postmaster: "ops@example.net",
			cluster: []string{"mx2.example.net", "mx3.example.net"}, radiusClients: []string{"192.0.2.0/24"}, acceptTerms: true},
	} {
		var f flags
		err := f.ask(cli.NewApp(strings.NewReader(input), io.Discard, io.Discard, nil), "postmaster@example.net")
		if err != nil || f.postmaster != want.postmaster || f.acceptTerms != want.acceptTerms || !slices.Equal(f.cluster, want.cluster) || !slices.Equal(f.radiusClients, want.radiusClients) {
			t.Errorf("%q: %+v, %v", input, f, err)
		}
	}
	if err := new(flags).ask(cli.NewApp(strings.NewReader("\n"), io.Discard, io.Discard, nil), ""); err == nil {
		t.Error("the end of input did not cancel")
	}
}

func TestAJoiningNodeInheritsOnlySharedSettings(t *testing.T) {
	member := config.Default()
	member.Filter.Defaults, member.Quota.Default, member.ACME.Directory = []string{"spam=quarantine"}, 2<<30, "https://ca.example/dir"
	member.Portal.Require2FA, member.Node.Encryption.KeyFile, member.Delivery.Smarthost, member.Node.Name = true, "/key", "out.example.net", "mx1"
	member.ACME.ECDSA = true
	in, err := member.Inheritance(nil)
	if err != nil {
		t.Fatal(err)
	}
	maps.Copy(in.Settings, map[string]string{"node.encryption.key_command": "cat key", "node.name": "mx1", "spool.of_a_later_version": "1"})
	in.RADIUSListen = "192.0.2.1:1813"
	in.RADIUSClients = []config.RADIUSClient{{Network: "192.0.2.2", Secret: "the first secret, long"}, {Network: "192.0.2.3", Secret: `another "secret": #2, long`}}
	a := cli.NewApp(nil, io.Discard, io.Discard, nil)
	a.Host.FS = host.MemFS(vfs.NewMem())
	r := &run{app: a, detected: &addresses{}, hostname: "mx2.example.net", configFile: "/conf/bsmtpd.yaml", dataDir: "/data", invitation: &invitation{}}
	p, err := r.newPlan(t.Context(), &in)
	if err != nil {
		t.Fatal(err)
	}
	c := p.config
	if radius := c.Login.Radius; c.Node.Name != "mx2" || c.Node.Encryption.KeyCommand != "" || c.Quota.Default != 2<<30 || !slices.Equal(c.Filter.Defaults, member.Filter.Defaults) ||
		c.ACME.Directory != member.ACME.Directory || c.SMTPD.TLSCert != "" || radius.Listen != ":1813" ||
		radius.Clients[0].SecretFile != "/conf/radius.secret" || radius.Clients[0].Secret != in.RADIUSClients[0].Secret || radius.Clients[1].Secret != in.RADIUSClients[1].Secret {
		t.Errorf("configuration:\n%s", p.text)
	}
	if !c.ACME.ECDSA {
		t.Error("acme.ecdsa was not inherited")
	}
	if !c.Portal.Require2FA {
		t.Error("staff could log in to the new node without a second factor")
	}
	r.warnOfDifferences(c, &in)
	const notCopied = ": node.encryption.key_file, delivery.smarthost, node.encryption.key_command, spool.of_a_later_version"
	if w := r.result.Warnings; len(w) != 2 || !strings.HasSuffix(w[0], notCopied) || !strings.Contains(w[1], "unencrypted") {
		t.Errorf("warnings: %q", w)
	}
}

func TestAJoiningNodeCanHaveItsOwnAccountBinding(t *testing.T) {
	m := newMachine(t)
	m.write("eab", "b3du")
	r := &run{app: cli.NewApp(nil, io.Discard, io.Discard, nil), detected: &addresses{},
		hostname: "mx2.example.net", configFile: m.path("bsmtpd.yaml"), dataDir: m.path("data"), invitation: &invitation{},
		overrides: map[string]string{"acme.eab_key_id": "own", "acme.eab_key_file": m.path("eab")}}
	for _, settings := range []map[string]string{nil, {"acme.directory": "https://ca.example/dir", "acme.eab_key_id": "used", "acme.eab_key": "dXNlZA"}} {
		if p, err := r.newPlan(t.Context(), &config.Inheritance{Settings: settings}); err != nil || p.config.ACME.EABKey != "b3du" {
			t.Errorf("inheriting %v: the node does not use its own key; error: %v", settings, err)
		}
	}
}

func TestSendmailIsDisabledIfItsDirectoryCannotBeCreated(t *testing.T) {
	m := newMachine(t)
	if err := os.Symlink("data-pickup", m.path("data-pickup")); err != nil { // unlike permissions, a loop also stops root
		t.Fatal(err)
	}
	out, err := m.run("mx1.example.net", "--postmaster", "ops@example.net")
	if err != nil || m.load().Relay.Pickup.Dir != "" || !strings.Contains(out, sendmailState("")) {
		t.Errorf("error %v, output:\n%s", err, out)
	}
}

// token is well-formed, but belongs to no cluster.
const token = "bsmtpd1_BHRlc3QAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAUc4aDA"

func TestParseInvitation(t *testing.T) {
	for member, want := range map[string]string{
		"@mx1.example.net": "mx1.example.net:2600", "@192.0.2.1:2700\r\n": "192.0.2.1:2700", "@[2001:db8::1]": "[2001:db8::1]:2600", "@2001:db8::1": "[2001:db8::1]:2600",
		"": "", "@mx1:port": "", "@mx 1": "",
	} {
		if got, err := parseInvitation(" " + token + member); (err == nil) != (want != "") || err == nil && got.member != want {
			t.Errorf("%q: got %+v, %v; want %q", member, got, err, want)
		}
	}
}

func FuzzParseInvitation(f *testing.F) {
	f.Add(token + "@mx1.example.net:2600")
	f.Add(token + "@[::1]")
	f.Fuzz(func(t *testing.T, text string) {
		in, err := parseInvitation(text)
		if err != nil {
			if strings.Contains(err.Error(), token) {
				t.Fatalf("the error shows the token: %v", err)
			}
			return
		}
		if again, err := parseInvitation(in.token + "@" + in.member); err != nil || *again != *in {
			t.Fatalf("%+v became %+v, %v", in, again, err)
		}
	})
}

func TestRepeatedRunReportsAnotherAddress(t *testing.T) {
	m := newMachine(t)
	m.mustRun("mx1.example.net", "--postmaster", "ops@example.net", "--set", "delivery.public_addresses=192.0.2.1")
	for ip, want := range map[string]bool{"192.0.2.1": false, "192.0.2.2": true} {
		warnings := strings.Join(m.mustRun("mx1.example.net", "--postmaster", "ops@example.net", "--ip", ip).Warnings, "\n")
		if strings.Contains(warnings, "--ip differs") != want {
			t.Errorf("--ip %s: %s", ip, warnings)
		}
	}
}
