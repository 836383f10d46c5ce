package imports

import (
	"encoding/json"
	"io"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/test/harness"
)

// Guarantee B41.
func TestDryRunReportsWhatTheImportDoes(t *testing.T) {
	s := startServer(t, nil)
	const accounts, domains = "account import - --format csv", "domain import - --format csv"
	for _, c := range []struct { // each starts from the result of the previous ones
		name, command string
		file          io.Reader
		wantError     string // empty if the import succeeds
	}{
		{"a loop between rows", "forward import -", input("from,to\na@jansen.example,b@jansen.example\nb@jansen.example,a@jansen.example\n"), "loop"},
		{"relay.max_forwards", "forward import -", input("from,to\n", numbered("u%d@jansen.example,anna@world.example\n", 120)), "limit of 100 forwards"},
		{"a repeated forward", "forward import -", input("from,to\nu1@jansen.example,piet@world.example\nu1@jansen.example,piet@world.example\n"), ""},
		{"the entries of an account", "block import - --account jansen", numbered("spam%d.example\n", 5001), "5000"},
		{"an allowance", accounts, input("login,domains,allowance\nschool,school.example(mailbox),2 1GiB\n", numbered("u%d@school.example,,\n", 3)), ""},
		{"the mailboxes of an account", accounts, input("login,owner,mail_addresses\n", numbered("m%d,school,m%[1]d@school.example\n", 5000)), "5000"},
		{"the domains of an account", domains, input("domain,account\n", numbered("d%d.example,jansen\n", 10_000)), "10000"},
		{"repeated settings", accounts, input("login,domains,spam,password_hash\n", numbered("anna,anna%d.example,reject,{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\n", 2)), ""},
		{"a domain with a mailbox", accounts, input("login,domains\ninfo@club.example,\nclub,club.example(mailbox)\n"), ""},
		{"a domain that loses its mailbox", accounts + " --force", input("login,domains\nanna,club.example\ninfo@club.example,\n"), ""},
		{"lifetimes", domains, input("domain,max_age,greylist\nanna0.example,3d,off\nanna0.example,3d,off\n"), ""},
		{"passwords", "account password --import -", input("jansen:{PLAIN}a-long-password\nanna:{PLAIN}another-password\nnobody:{PLAIN}a-long-password\n"), "nobody"},
		{"recipients", "recipients import jansen.example -", input("anna\npiet\nAnna\n"), ""},
		{"the size of a recipient list", "recipients import jansen.example -", numbered(strings.Repeat("x", 50)+"%d\n", 90_000), "too large"},
	} {
		file, _ := io.ReadAll(c.file)
		importFile := func(flags string) (harness.Result, map[string]any) {
			r := run(t, s, c.command+" -o json "+flags, "", input(string(file)))
			var counts map[string]any
			json.Unmarshal([]byte(r.Stdout), &counts) // a refusal has no output
			delete(counts, "dry_run")
			delete(counts, "changes")
			return r, counts
		}
		unchanged := checkUnchanged(t, s)
		dry, dryCounts := importFile("--dry-run")
		unchanged()
		r, counts := importFile("")
		if dry.Code != r.Code || dry.Stderr != r.Stderr || !reflect.DeepEqual(dryCounts, counts) {
			t.Errorf("%s: the dry run exits with %d and %v:\n%.500s\nbut the import with %d and %v:\n%.500s", c.name, dry.Code, dryCounts, dry.Stderr, r.Code, counts, r.Stderr)
		}
		if (r.Code == 0) != (c.wantError == "") || !strings.Contains(r.Stderr, c.wantError) || r.Code == 0 && len(counts) == 0 {
			t.Errorf("%s: exit code %d, want the error %q:\n%.500s", c.name, r.Code, c.wantError, r.Output())
		}
	}
}

func TestDryRunCallsAMailboxDomainAsTheManualDoes(t *testing.T) {
	s := startServer(t, nil)
	for _, kind := range []string{"box", "Mailbox"} {
		for flags, want := range map[string]string{"": "kind push → mailbox", "-o json": `"box"`} {
			r := run(t, s, "domain import - --format csv --dry-run "+flags, "", input("domain,kind\njansen.example,"+kind+"\n"))
			if r.Code != 0 || !strings.Contains(r.Stdout, want) {
				t.Errorf("kind %s with flags %q: want %s in:\n%s", kind, flags, want, r.Output())
			}
		}
	}
}
