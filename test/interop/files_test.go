package interop

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// Somebody sends a program in a ZIP file. It does not arrive; the customer sees why, and lets it in
// with his own token.
func TestACustomerReleasesAProgramThatWasKept(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "swaks", "swaks")
	zip := harness.Need(t, "zip", "zip")
	dir := t.TempDir()
	k := newSink(t)
	secret := func(name, text string) string {
		t.Helper()
		file := write(t, filepath.Join(dir, name), text)
		if err := os.Chmod(file, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	tokens, token := secret("tokens", fmt.Sprintf("jansen-shop admin %x jansen\n", sha256.Sum256([]byte("open sesame")))), secret("token", "open sesame\n")
	s := serve(t, harness.Settings{"api.token_file": tokens, "filter.ask.resolver": []string{"127.0.0.1:1"}, "filter.defaults": []string{"greylist=off", "recipients=off"}})
	s.customer("jansen", k.addr, "--filtered")

	packed := filepath.Join(dir, "invoice.zip")
	if r := harness.Run(t, "", zip, "-qj", packed, write(t, filepath.Join(dir, "setup.exe"), windowsProgram())); r.Code != 0 {
		t.Fatal(r.Stderr)
	}
	r := s.swaks("--to", "info@jansen.example", "--header", "Subject: your invoice", "--attach-type", "application/zip", "--attach-name", "invoice.zip", "--attach", "@"+packed)
	said(t, r, "<-  250 2.0.0 queued as ")
	k.none()

	api := s.Addr("api.address")
	his := func(args ...string) string {
		t.Helper()
		at := []string{harness.Program(t), "--server", "http://" + api, "--token-file", token}
		r := harness.Run(t, "", append(at, args...)...)
		if r.Code != 0 {
			t.Fatalf("%v: %s%s", args, r.Stdout, r.Stderr)
		}
		return r.Stdout
	}
	ids := strings.Fields(his("quarantine", "list", "-q"))
	if len(ids) != 1 {
		t.Fatalf("in quarantine: %q", ids)
	}
	mentions(t, his("quarantine", "show", ids[0]), "invoice.zip › setup.exe", "windows-programs")
	his("quarantine", "release", ids[0])
	if got := string(k.next().Body); !strings.Contains(got, "Subject: your invoice\r\n") || !strings.Contains(got, "invoice.zip") {
		t.Errorf("released: %.2000s", got)
	}
}
