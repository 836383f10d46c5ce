package acme

import (
	"errors"
	"slices"
	"strings"
	"testing"
)

func TestCheckNamesTheInvalidSetting(t *testing.T) {
	if err := validConfig().Check(); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Config){
		"directory: ":          func(c *Config) { c.Directory = "letsencrypt" },
		"email: ":              func(c *Config) { c.Email = "Admin <admin@example.com>" },
		"names: a certificate": func(c *Config) { c.Names = []string{"192.0.2.1"} },
		"names: the wildcard":  func(c *Config) { c.Names = []string{"*.example.com"} },
		"names: 100 names":     func(c *Config) { c.Names = slices.Repeat([]string{"a.example"}, 100) },
		"challenges: ":         func(c *Config) { c.Challenges = []string{"http"} },
		"dns_hook: ":           func(c *Config) { c.Challenges = []string{"DNS-01"} },
		"listen: ":             func(c *Config) { c.Listen = []string{"80"} },
		"https: ":              func(c *Config) { c.HTTPS = "yes" },
		"retry_min: ":          func(c *Config) { c.Retry = 0 },
		"eab_key: eab_key_id":  func(c *Config) { c.EABKeyID = "id" },
		"eab_key: the key":     func(c *Config) { c.EABKeyID, c.EABKey = "id", "not base64!" },
	} {
		c := validConfig()
		change(&c)
		if err := c.Check(); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want %s...", err, want)
		}
	}
}

func TestCertificateNamesAreNormalized(t *testing.T) {
	got, err := Config{Names: []string{"mx.example.com", "Bücher.example.", "*.Example.net"}}.CertificateNames("MX.Example.COM.")
	if want := []string{"mx.example.com", "xn--bcher-kva.example", "*.example.net"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestWildcardReplacesTheNamesThatItCovers(t *testing.T) {
	got, err := Config{Names: []string{"example.com", "a.b.example.com", "*.c.example.com", "*.Example.com.", "c.example.com"}}.CertificateNames("MX.example.com")
	if want := []string{"*.example.com", "example.com", "a.b.example.com", "*.c.example.com"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestErrorsFromTheCAAreOnePrintableLine(t *testing.T) {
	if got := describe(errors.New("a\r\n\x1b[2Jb\xff " + strings.Repeat("x", 9999))); !strings.HasPrefix(got, "a [2Jb x") || len(got) > maxErrorBytes+3 {
		t.Errorf("got %q", got)
	}
}

func FuzzParseName(f *testing.F) {
	for _, seed := range []string{"mx.example.com", "*.Bücher.example.", "a_b.example", "a.*.example", "a b.example", "a.ü_.example"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		name, err := parseName(text)
		unsafe := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' && r != '.' }
		if again, _ := parseName(name); err == nil && (again != name || strings.ContainsFunc(strings.TrimPrefix(name, "*."), unsafe)) {
			t.Errorf("%q became %q, and then %q", text, name, again)
		}
	})
}
