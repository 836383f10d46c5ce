package imports

import (
	"io"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const (
	hugeBytes = 2 << 30
	gzipStart = "\x1f\x8b\x08\x00"
	message   = "From anna@world.example Mon Jan  4 10:00:00 2027\nFrom: anna@world.example\nTo: info@jansen.example\n\nHello\n"
)

// uploaders are the commands that send their file to the server. start is the valid start of a file.
var uploaders = []struct{ command, start string }{
	{"account import FILE --format csv", "login\nanna\n"},
	{"account import FILE --format jsonl", `{"login":"anna"}` + "\n"},
	{"account import FILE --format jsonl", `[{"login":"anna"},{"login":"`},
	{"domain import FILE --format csv", "domain,account\nanna.example,jansen\n"},
	{"account password --import FILE", "jansen:{PLAIN}a-long-password\n"},
	{"forward import FILE", "from,to\ninfo@jansen.example,anna@world.example\n"},
	{"block import FILE", "spam.example\nmore.example\n"},
	{"allow import FILE", "whom\nfriend.example\n"},
	{"filter train --spam FILE", message},
	{"filter test FILE", message},
}

// wantRefusal fails the test unless a command has failed with a short message that contains want.
func wantRefusal(t *testing.T, what string, r harness.Result, want string) {
	t.Helper()
	if r.Code == 0 || !strings.Contains(r.Stderr, want) || len(r.Stderr) > 16<<10 {
		t.Errorf("%s: exit code %d, want a refusal with %q:\n%.1000s", what, r.Code, want, r.Output())
	}
}

// Guarantee B41.
func TestUploadsPastTheirLimitsAreRefused(t *testing.T) {
	s := startServer(t, nil)
	defer checkUnchanged(t, s)()
	for _, u := range uploaders {
		lineBytes, tooLong := int64(5<<20), "is longer than"
		if u.start == message {
			lineBytes, tooLong = 65<<20, "exceeds the size limit of 64MiB"
		}
		wantRefusal(t, u.command+" with 2 GiB", run(t, s, u.command, harness.SparseFile(t, "f", u.start, hugeBytes), nil), "parts of at most 1GiB")
		wantRefusal(t, u.command+" with a huge line", run(t, s, u.command, "-", input(u.start, harness.Repeat("x", lineBytes))), tooLong)
		wantRefusal(t, u.command+" with gzip", run(t, s, u.command, harness.SparseFile(t, "f", gzipStart, 1<<20), nil), "decompress it first")
	}
	wantRefusal(t, "a row of separators", run(t, s, "account import - --format csv", "", input("login,plan\n", harness.Repeat(",", 4_000_000))), "500000 cells")
	// The size of a stream is unknown until the limit is reached.
	wantRefusal(t, "a stream of 2 GiB", run(t, s, "forward import -", "", harness.Repeat("x", hugeBytes)), "parts of at most 1GiB")
	s.Reload(harness.Settings{"api.max_import": "1MiB"})
	for _, u := range uploaders {
		wantRefusal(t, u.command+" with a stream", run(t, s, u.command, "-", input(u.start, harness.Repeat("x\n", hugeBytes))), "parts of at most 1MiB")
	}
}

func TestFilesThatTheCommandReadsAreLimited(t *testing.T) {
	s := startServer(t, nil)
	defer checkUnchanged(t, s)()
	for command, want := range map[string]string{
		"recipients import jansen.example FILE":                 "larger than 256MiB",
		"dkim import jansen.example --selector mail --key FILE": "larger than 32KiB",
		"dkim import --key-table FILE":                          "longer than 32KiB",
		"header check FILE":                                     "no headers found",
		"queue retry -":                                         "too long",
		"recipients ldap set jansen.example --url ldaps://dc1.jansen.example --base-dn dc=example --ldap-ca FILE": "is not a certificate",
	} {
		wantRefusal(t, command, run(t, s, command, harness.SparseFile(t, "f", "xx", hugeBytes), harness.Repeat("x", hugeBytes)), want)
	}
}

// These files are within the size limit, but their content would not fit in memory if it were all parsed and kept.
func TestLargeContentIsRefusedInLittleMemory(t *testing.T) {
	s := startServer(t, nil)
	defer checkUnchanged(t, s)()
	const recipients, tooMany = "recipients import jansen.example -", "more than 100000 addresses"
	if tier.Pick(false, false, true) { // the server parses two million entries first
		subdomains := strings.Repeat(strings.Repeat("y", 50)+".", 4)
		wantRefusal(t, "entries", run(t, s, "block import -", "", numbered("%d@"+subdomains+"spam.example\n", 2_000_001)), "more than 2000000")
	}
	for _, c := range []struct {
		name, command string
		file          io.Reader
		want          string
	}{
		{"domains in a cell", "account import - --format csv", input("login,domains\nanna,", harness.Repeat("a ", 4<<20-100)), "too many domains"},
		{"domains in an object", "account import - --format jsonl", input(`{"login":"anna","domains":[`, harness.Repeat("{},", 3<<20), "{}]}"), "too many domains"},
		{"a list of recipients", recipients, numbered("u%d\n", 5_000_000), tooMany},
		{"a table of recipients", recipients, input("name,email\n", numbered("x,u%d@jansen.example\n", 200_000)), tooMany},
		{"LDIF", recipients, numbered("dn: x\nmail: u%d@jansen.example\n\n", 200_000), tooMany},
		{"an LDIF attribute", recipients, input("dn: x\nmail: a\n", harness.Repeat(" aaaaaaaa\n", 20<<20)), "line 2: the attribute is longer than 1MiB"},
	} {
		wantRefusal(t, c.name, run(t, s, c.command, "", c.file), c.want)
	}
}

func TestEveryErrorIsReportedBriefly(t *testing.T) {
	s := startServer(t, nil)
	for rows, row := range map[int]string{100_000: "-\n", 5: strings.Repeat("\x01", 1<<20) + "\n"} {
		r := run(t, s, "account import - --format csv", "", input("login\n", harness.Repeat(row, int64(rows*len(row)))))
		if lines := strings.Count(r.Stderr, "stdin:"); r.Code != 1 || lines != rows+1 || len(r.Stderr) > rows*(3<<10) {
			t.Errorf("%d invalid rows: exit code %d, and %d bytes in %d lines:\n%.300s", rows, r.Code, len(r.Stderr), lines, r.Stderr)
		}
	}
}

// The mailboxes come before their domain, so they are read again from the part of the file that is on disk.
func TestFileLargerThanTheMemoryBufferIsImported(t *testing.T) {
	s := startServer(t, nil)
	padding := harness.Repeat(strings.Repeat(" ", 1000)+"\n", 10_000*1001)
	r := run(t, s, "account import - --format csv", "", input("login,domains\n", padding, numbered("u%d@school.example,\n", 3), "school,school.example(mailbox)\n"))
	if users := s.CLI("mailbox", "users", "school"); r.Code != 0 || strings.Count(users, "@school.example") != 3 {
		t.Errorf("%v\n%s", r.Err(), users)
	}
}
