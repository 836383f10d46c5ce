package config

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/host"
)

// A well-known or world-readable secret causes a warning, not an error.
func TestAnOperatorIsWarnedOfOpenSecrets(t *testing.T) {
	const known, readable = "the secret testing123 is publicly known", "is world-readable"
	customSecret := "login: {radius: {clients: [{network: 127.0.0.1, secret: 5ecret}]}}\n"
	for _, c := range []struct {
		name, text string
		mode       os.FileMode
		flags      map[string]string
		want       []string
	}{
		{"a configuration that leaves the secret out", "node: {name: mx1}\n", 0o644, nil, []string{known}},
		{"one that writes it out", strings.ReplaceAll(customSecret, "5ecret", "testing123"), 0o640, nil, []string{known}},
		{"one with an own secret", customSecret, 0o640, nil, nil},
		{"an own secret that all can read", customSecret, 0o644, nil, []string{readable}},
		{"a secret that all know and can read", strings.ReplaceAll(customSecret, "5ecret", "testing123"), 0o644, nil, []string{known, readable}},
		{"a relay with no way to log in", customSecret + "relay: {public: ['relay.provider.example:587']}\n", 0o640, nil, []string{"cannot log in at the advertised address without a TLS certificate"}},
		{"POP3 with no way to log in", customSecret + "mailbox: {pop3: {listen: [':110']}}\n", 0o640, nil, []string{"mailbox.pop3.listen: customers cannot log in"}},
		{"POP3 for the provider's own lines", customSecret + "mailbox: {pop3: {listen: [':110']}, plaintext_auth_networks: [192.0.2.0/24]}\n", 0o640, nil, nil},
		{"no RADIUS", "login: {radius: {listen: ''}}\n", 0o644, nil, nil},
		{"no configuration", "", 0, nil, nil},
		{"no file, and the secret said", "", 0, map[string]string{"login.radius.clients": "[{network: 127.0.0.1, secret: testing123}]"}, []string{known}},
	} {
		o := Options{FS: host.System().FS, Flags: c.flags}
		if c.mode != 0 {
			o.File = filepath.Join(t.TempDir(), "bsmtpd.yaml")
			if err := os.WriteFile(o.File, []byte(c.text), c.mode); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(o.File, c.mode); err != nil { // whatever the umask is
				t.Fatal(err)
			}
		}
		conf, err := Load(o)
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		got := conf.Warnings()
		ok := len(got) == len(c.want)
		for i := range got {
			ok = ok && strings.Contains(got[i], c.want[i])
		}
		if !ok {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFilesAreReadAsWindowsSavesThem(t *testing.T) {
	toUTF16 := func(text string) []byte { // PowerShell's encoding; for ASCII text only
		b := []byte{0xff, 0xfe}
		for _, c := range []byte(strings.ReplaceAll(text, "\n", "\r\n")) {
			b = append(b, c, 0)
		}
		return b
	}
	withBOM := func(text string) []byte { return []byte("\ufeff" + strings.ReplaceAll(text, "\n", " \r\n")) }
	for editor, encode := range map[string]func(string) []byte{"PowerShell": toUTF16, "Notepad": withBOM} {
		dir := t.TempDir()
		file, secret := filepath.Join(dir, "bsmtpd.yaml"), filepath.Join(dir, "secret")
		text := "login:\n  radius:\n    clients:\n      - network: 192.0.2.1\n        secret_file: " + secret + "\n"
		if err := errors.Join(os.WriteFile(file, encode(text), 0o600), os.WriteFile(secret, encode("a1 b2\n\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
		c, err := Load(Options{FS: host.System().FS, File: file})
		if err != nil || c.Login.Radius.Clients[0].Secret != "a1 b2" {
			t.Errorf("%s: %v, %+v", editor, err, c)
		}
	}
	if _, err := loadYAML(t, "node:\n  name: mx1 # K\xf6ln\n"); err == nil || !strings.HasPrefix(err.Error(), "bsmtpd.yaml:2: invalid UTF-8") {
		t.Errorf("a code page: %v", err)
	}
}

// Strings such as 0123456 must be kept verbatim. Parsing them as YAML numbers would drop the leading zero or change
// the digits.
func TestDigitsStayAsTheyWereWritten(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bsmtpd.yaml")
	text := "node: {name: 007}\nportal: {help: 0205550140}\nlogin: {radius: {clients: [{network: 192.0.2.1, secret: 0123456}, {network: 192.0.2.2, secret: 1_000}, {network: 192.0.2.3, secret: 1e3}, {network: 192.0.2.4, secret: yes}]}}\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := Load(Options{FS: host.System().FS, File: file})
	if err != nil {
		t.Fatal(err)
	}
	got := []string{c.Node.Name, c.Portal.Help}
	for _, client := range c.Login.Radius.Clients {
		got = append(got, client.Secret)
	}
	if want := []string{"007", "0205550140", "0123456", "1_000", "1e3", "yes"}; !slices.Equal(got, want) {
		t.Errorf("%q; want %q", got, want)
	}
}
