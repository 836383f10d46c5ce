package quickstart_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"bsmtpd/node/config"
	"bsmtpd/test/harness"
	"bsmtpd/test/netns"
	"bsmtpd/test/tier"
)

var netnsErr error

func TestMain(m *testing.M) {
	if tier.Pick(false, true, true) { // in the unit tier every test skips
		code, run, err := netns.Enter()
		if !run {
			os.Exit(code)
		}
		netnsErr = err
	}
	harness.Main(m.Run)
}

// serviceID is the UID and GID of the user bsmtpd on every machine.
const serviceID = 990

// systemctl stands in for the two calls that quickstart makes.
const systemctl = `#!/bin/sh
pid=$(cat /run/bsmtpd.pid)
case "$*" in
"show --property=MainPID --value bsmtpd.service") echo "$pid" ;;
"stop bsmtpd.service") kill "$pid"; while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done ;;
*) exit 1 ;;
esac
`

// machine is a host on which the package has been installed. It has its own network, /etc, /run, /var/lib and
// /var/spool.
type machine struct {
	t       *testing.T
	name    string
	ns      *netns.Namespace
	root    string // holds the machine's own directories
	service *harness.Process
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func install(t *testing.T, name string, ns *netns.Namespace) *machine {
	m := &machine{t: t, name: name, ns: ns, root: filepath.Join(harness.Scratch(), name)}
	for _, dir := range []string{"/etc/bsmtpd", "/run/bin", "/var/lib/bsmtpd", "/var/spool"} {
		must(t, os.MkdirAll(m.root+dir, 0o755))
	}
	for file, text := range map[string]string{
		"/etc/passwd":             fmt.Sprintf("root:x:0:0::/root:/bin/sh\nbsmtpd:x:%d:%[1]d::/var/lib/bsmtpd:/bin/false\n", serviceID),
		"/etc/group":              fmt.Sprintf("root:x:0:\nbsmtpd:x:%d:\n", serviceID),
		"/etc/resolv.conf":        "nameserver " + netns.Addr(0).String() + "\n",
		"/etc/bsmtpd/bsmtpd.yaml": config.Template(),
		"/run/bin/systemctl":      systemctl,
	} {
		must(t, os.WriteFile(m.root+file, []byte(text), 0o755))
	}
	must(t, os.Symlink(harness.Program(t), m.root+"/run/bin/bsmtpd"))
	must(t, os.Symlink(harness.Program(t), m.root+"/run/bin/sendmail"))
	must(t, os.Chown(m.root+"/var/lib/bsmtpd", serviceID, serviceID))
	var err error
	ns.Do(func() {
		err = unix.Unshare(unix.CLONE_NEWNS)
		for _, dir := range []string{"/etc", "/run", "/var/lib", "/var/spool"} {
			if err == nil {
				err = unix.Mount(m.root+dir, dir, "", unix.MS_BIND, "")
			}
		}
	})
	must(t, err)
	t.Cleanup(func() {
		if m.service != nil {
			m.service.Kill()
		}
		if m.service != nil && (t.Failed() || harness.Verbose()) {
			t.Logf("log of %s:\n%s", name, m.service.Log.Tail(40))
		}
	})
	m.restart()
	return m
}

// restart does what "systemctl restart bsmtpd" does with the package's unit.
func (m *machine) restart() {
	m.t.Helper()
	if m.service != nil {
		must(m.t, m.service.Stop(harness.Timeout))
	}
	var err error
	m.service, err = harness.StartWith(func(cmd *exec.Cmd) error {
		cmd.Dir = "/var/lib/bsmtpd"
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: serviceID, Gid: serviceID}
		cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_NET_BIND_SERVICE}
		return m.ns.Start(cmd)
	}, []string{harness.Program(m.t), "serve", "--config", "/etc/bsmtpd/bsmtpd.yaml"})
	must(m.t, err)
	must(m.t, os.WriteFile(m.root+"/run/bsmtpd.pid", fmt.Append(nil, m.service.PID()), 0o644))
	must(m.t, m.service.WaitForLog("msg=ready"))
}

// try runs a shell command as root, and returns its output.
func (m *machine) try(command string) (string, error) {
	p, err := harness.StartWith(m.ns.Start, []string{"/bin/sh", "-c", "cd / && " + command}, "PATH=/run/bin:/usr/bin:/bin")
	must(m.t, err)
	if code, exited := p.Wait(harness.Timeout); code != 0 || !exited {
		p.Kill()
		err = fmt.Errorf("%s: %s: exit code %d\n%s", m.name, command, code, p.Log.String())
	}
	return p.Log.String(), err
}

func (m *machine) run(command string) string {
	m.t.Helper()
	out, err := m.try(command)
	must(m.t, err)
	return out
}

// startPebble starts an ACME CA that validates challenges on the standard ports. It returns the directory URL, the
// file with the certificate of that URL, and the root of the certificates that it issues.
func startPebble(t *testing.T, program string, dns *harness.DNSServer) (directory, caFile string, issued *x509.CertPool) {
	dir, addr := t.TempDir(), netns.Addr(0).String()
	must(t, dns.Add("ca.example.org.", "A", addr))
	cert, key, err := harness.WriteSelfSignedCert(dir, "ca.example.org")
	must(t, err)
	settings := filepath.Join(dir, "pebble.json")
	must(t, os.WriteFile(settings, fmt.Appendf(nil, `{"pebble": {"listenAddress": "%[1]s:14000", "managementListenAddress": "%[1]s:15000",
		"certificate": %q, "privateKey": %q, "httpPort": 80, "tlsPort": 443}}`, addr, cert, key), 0o600))
	p, err := harness.Start([]string{program, "-config", settings, "-dnsserver", addr + ":53"}, "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0")
	must(t, err)
	t.Cleanup(p.Kill)
	roots, issued := x509.NewCertPool(), x509.NewCertPool()
	pem, _ := os.ReadFile(cert)
	roots.AppendCertsFromPEM(pem)
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "ca.example.org"}}}
	must(t, p.WaitUntil(func() error {
		resp, err := client.Get("https://" + net.JoinHostPort(addr, "15000") + "/roots/0")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if pem, _ := io.ReadAll(resp.Body); !issued.AppendCertsFromPEM(pem) {
			return fmt.Errorf("no root certificate in %q", pem)
		}
		return nil
	}))
	return "https://ca.example.org:14000/dir", cert, issued
}

// lineWith returns the first line of text that contains part.
func lineWith(t *testing.T, text, part string) string {
	t.Helper()
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			return strings.TrimSpace(line)
		}
	}
	t.Fatalf("no line contains %q in:\n%s", part, text)
	return ""
}
