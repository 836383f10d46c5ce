package harness

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// FreeRADIUS describes a FreeRADIUS configuration: Debian's default, with files from deploy/freeradius installed as
// doc/howto/radius.md describes.
type FreeRADIUS struct {
	SourceDir string            // path of deploy/freeradius
	Files     []string          // files to install, relative to SourceDir
	Edits     map[string]string // text replacements applied to Files
	Policy    string            // the line for the accounting section
	AuthAddr  string            // IP:PORT of a listener that accepts all users and applies bsmtpd_filter; empty for none
	Listen    string            // IP:PORT of the accounting listener
	Clients   string            // network of additional RADIUS clients; empty allows only localhost
	Secret    string            // shared secret of Clients
}

// Write writes the configuration under dir, which also receives the logs. It returns the directory to pass to
// "freeradius -d".
func (f FreeRADIUS) Write(dir string) (etc string, err error) {
	etc = filepath.Join(dir, "etc")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	if out, err := exec.Command("cp", "-a", "/etc/freeradius/3.0", etc).CombinedOutput(); err != nil {
		return "", fmt.Errorf("copy Debian's configuration of FreeRADIUS, which only root may: %s", out)
	}
	for _, unused := range []string{"mods-enabled/eap", "sites-enabled/default", "sites-enabled/inner-tunnel"} {
		os.Remove(filepath.Join(etc, unused))
	}
	for _, name := range f.Files {
		if err := f.installFile(etc, name); err != nil {
			return "", err
		}
	}
	if err := os.WriteFile(filepath.Join(etc, "sites-enabled/nas"), []byte(f.siteConfig()), 0o640); err != nil {
		return "", err
	}
	conf, err := os.ReadFile(filepath.Join(etc, "radiusd.conf"))
	if err != nil {
		return "", err
	}
	for key, value := range map[string]string{"logdir": dir, "raddbdir": etc, "localstatedir": dir, "run_dir": dir} {
		conf = regexp.MustCompile(`(?m)^`+key+` = .*`).ReplaceAll(conf, []byte(key+" = "+value))
	}
	conf = regexp.MustCompile(`(?m)^\t(user|group) = .*`).ReplaceAll(conf, nil)
	if err := os.WriteFile(filepath.Join(etc, "radiusd.conf"), conf, 0o640); err != nil {
		return "", err
	}
	return etc, os.MkdirAll(filepath.Join(dir, "radacct/bsmtpd"), 0o750)
}

// installFile copies a file from SourceDir to etc and applies Edits. A file in a *-available directory is also
// linked into *-enabled.
func (f FreeRADIUS) installFile(etc, name string) error {
	data, err := os.ReadFile(filepath.Join(f.SourceDir, name))
	if err != nil {
		return err
	}
	text := string(data)
	for old, replacement := range f.Edits {
		text = strings.ReplaceAll(text, old, replacement)
	}
	if err := os.WriteFile(filepath.Join(etc, name), []byte(text), 0o640); err != nil {
		return err
	}
	kind, found := strings.CutSuffix(filepath.Dir(name), "-available")
	if !found {
		return nil
	}
	return os.Symlink(filepath.Join("..", name), filepath.Join(etc, kind+"-enabled", filepath.Base(name)))
}

// siteConfig returns the configuration of the virtual servers that handle requests from access servers.
func (f FreeRADIUS) siteConfig() string {
	host, port, _ := net.SplitHostPort(f.Listen)
	clients := ""
	if f.Clients != "" {
		clients = fmt.Sprintf("client lines {\n\tipaddr = %s\n\tsecret = %s\n}\n", f.Clients, f.Secret)
	}
	if authHost, port, err := net.SplitHostPort(f.AuthAddr); err == nil {
		clients += fmt.Sprintf(`server dial-in {
	listen {
		type = auth
		ipaddr = %s
		port = %s
	}
	authorize {
		update control {
			&Auth-Type := Accept
		}
	}
	post-auth {
		bsmtpd_filter
	}
}
`, authHost, port)
	}
	return fmt.Sprintf(`%sserver nas {
	listen {
		type = acct
		ipaddr = %s
		port = %s
	}
	preacct {
		preprocess
		acct_unique
	}
	accounting {
		detail
		%s
		attr_filter.accounting_response
	}
}`, clients, host, port, f.Policy)
}

// StartFreeRADIUS starts FreeRADIUS with a configuration directory and waits until it is ready. It runs until the test ends.
func StartFreeRADIUS(t testing.TB, etc string) {
	t.Helper()
	p, err := Start([]string{Need(t, "freeradius", "freeradius"), "-f", "-l", "stdout", "-d", etc})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if p.Kill(); t.Failed() || verbose {
			t.Logf("the log of FreeRADIUS:\n%s", &p.Log)
		}
	})
	if err := p.WaitForLog("Ready to process requests"); err != nil {
		t.Fatalf("FreeRADIUS does not start: %v", err)
	}
}

// Radclient sends one accounting request with radclient, up to tries times at intervals of two seconds. It reports
// whether the request was answered.
func Radclient(t testing.TB, tries int, addr, secret, request string) bool {
	t.Helper()
	r := Run(t, request, Need(t, "radclient", "freeradius-utils"), "-x", "-r", strconv.Itoa(tries), "-t", "2", addr, "acct", secret)
	if r.Code != 0 && !strings.Contains(r.Output(), "No reply") {
		t.Fatalf("radclient: exit code %d\n%s", r.Code, r.Output())
	}
	return strings.Contains(r.Stdout, "Received Accounting-Response")
}
