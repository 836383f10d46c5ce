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

// A message with an executable in a ZIP file is quarantined. The customer sees the reason and releases it with
// their own API token.
func TestCustomerReleasesQuarantinedProgram(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "swaks", "swaks")
	zip := harness.Need(t, "zip", "zip")
	dir := t.TempDir()
	dest := newSink(t)
	writeSecret := func(name, text string) string {
		t.Helper()
		file := writeFile(t, filepath.Join(dir, name), text)
		if err := os.Chmod(file, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	tokens, token := writeSecret("tokens", fmt.Sprintf("jansen-shop admin %x jansen\n", sha256.Sum256([]byte("open sesame")))), writeSecret("token", "open sesame\n")
	s := startServer(t, harness.Settings{"api.token_file": tokens, "filter.lookups.resolver": []string{"127.0.0.1:1"}, "filter.defaults": []string{"greylist=off", "recipients=off"}})
	s.addCustomer("jansen", dest.addr, "--filtered")

	archive := filepath.Join(dir, "invoice.zip")
	if r := harness.Run(t, "", zip, "-qj", archive, writeFile(t, filepath.Join(dir, "setup.exe"), windowsProgram())); r.Code != 0 {
		t.Fatal(r.Stderr)
	}
	r := s.swaks("--to", "info@jansen.example", "--header", "Subject: your invoice", "--attach-type", "application/zip", "--attach-name", "invoice.zip", "--attach", "@"+archive)
	expectSwaksReply(t, r, "<-  250 2.0.0 queued as ")
	dest.expectNone()

	api := s.Addr("api.address")
	customerCLI := func(args ...string) string {
		t.Helper()
		argv := []string{harness.Program(t), "--server", "http://" + api, "--token-file", token}
		r := harness.Run(t, "", append(argv, args...)...)
		if r.Code != 0 {
			t.Fatalf("%v: %s%s", args, r.Stdout, r.Stderr)
		}
		return r.Stdout
	}
	ids := strings.Fields(customerCLI("quarantine", "list", "-q"))
	if len(ids) != 1 {
		t.Fatalf("in quarantine: %q", ids)
	}
	expectContains(t, customerCLI("quarantine", "show", ids[0]), "invoice.zip › setup.exe", "windows-programs")
	customerCLI("quarantine", "release", ids[0])
	if got := string(dest.next().Body); !strings.Contains(got, "Subject: your invoice\r\n") || !strings.Contains(got, "invoice.zip") {
		t.Errorf("released: %.2000s", got)
	}
}
