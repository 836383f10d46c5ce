package imports

import (
	"encoding/json"
	"fmt"
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// billing is a server that follows a file. Its account jansen was added by hand.
type billing struct {
	*harness.Server
	t      *testing.T
	header string
}

func startBilling(t *testing.T, header string) *billing {
	return &billing{Server: startServer(t, nil), t: t, header: header}
}

// night imports rows, which are separated by semicolons, first as a dry run. It checks the exit code, and that the
// output has each text in want.
func (b *billing) night(flags, rows string, code int, want ...string) {
	b.t.Helper()
	file := b.header + "\n" + strings.ReplaceAll(rows, ";", "\n") + "\n"
	args := strings.Fields("account import - --format csv " + flags)
	unchanged := checkUnchanged(b.t, b.Server)
	dry := b.TryInput(file, append(args, "--dry-run")...)
	unchanged()
	for _, r := range []harness.Result{dry, b.TryInput(file, args...)} {
		for _, text := range want {
			if r.Code != code || !strings.Contains(r.Output(), text) {
				b.t.Fatalf("%.300s\nexits with %d, want %d and %q:\n%.2000s", rows, r.Code, code, text, r.Output())
			}
		}
	}
}

// want checks the addresses, aliases, RADIUS names, reason for being disabled and domains of an account.
func (b *billing) want(login, want string) {
	b.t.Helper()
	var a wire.AccountInfo
	if err := json.Unmarshal([]byte(b.CLI("account", "show", login, "-o", "json")), &a); err != nil {
		b.t.Fatal(err)
	}
	got := fmt.Sprintf("%v %v %v %q", a.Addresses, a.Aliases, a.RADIUSNames, a.Inactive)
	for _, d := range a.Domains {
		got += " " + string(d.Name)
	}
	if got != want {
		b.t.Errorf("account %s is %s, want %s", login, got, want)
	}
}

// wantOutput checks whether the output of a command has a text.
func (b *billing) wantOutput(command, text string, want bool) {
	b.t.Helper()
	if out := b.CLI(strings.Fields(command)...); strings.Contains(out, text) != want {
		b.t.Errorf("%s: want %q to be present: %t\n%s", command, text, want, out)
	}
}

const left = `"no longer listed in the billing file"`

func TestNamesPassBetweenRows(t *testing.T) {
	b := startBilling(t, "login,addresses,aliases,radius_names,domains")
	b.night("", "a,192.0.2.1,one,r1,a.example;b,192.0.2.2,two,r2,b.example;c,192.0.2.3,three,r3,", 0, "3 added")
	b.night("", "new,192.0.2.3,three,,;a,192.0.2.2,two,r3,b.example;b,192.0.2.1,one,r1,a.example;c,192.0.2.4,,r2,", 0, "1 added, 3 changed")
	b.want("a", `[192.0.2.2] [two] [r3] "" b.example`)
	b.want("b", `[192.0.2.1] [one] [r1] "" a.example`)
	b.want("new", `[192.0.2.3] [three] [] ""`)

	b.night("", "a,192.0.2.1,two,r3,;b,192.0.2.2,three,r1,", 1, "2 failed", "stdin:2: 2 accounts cannot exchange", "alias three belongs to account new")
	b.want("a", `[192.0.2.2] [two] [r3] "" b.example`)

	b.header = "login,mail_addresses,domains"
	b.night("", "c,,c.example(mailbox);x@c.example,info,;y@c.example,sales,", 0, "2 added")
	b.night("", "x@c.example,sales,;y@c.example,info,", 0, "2 changed")
}

// The cycle is longer than one batch.
func TestAllAccountsTakeTheNextAddress(t *testing.T) {
	b := startBilling(t, "login,addresses")
	const n = 1200
	for shift, want := range []string{"1200 added", "1200 changed"} {
		var rows []string
		for i := range n {
			address := (i + shift) % n
			rows = append(rows, fmt.Sprintf("k%d,10.0.%d.%d", i, address/200, address%200+1))
		}
		b.night("", strings.Join(rows, ";"), 0, want)
	}
	b.want("k1199", `[10.0.0.1] [] [] ""`)
}

func TestSyncDisablesAnAccountUntilItReturns(t *testing.T) {
	b := startBilling(t, "login,reference,addresses,aliases,radius_names,domains")
	const stays, a, c = "stays,1,,,,;", "a,2,192.0.2.1,one two,r1,a.example;", "c,3,,,,;"
	b.night("--sync", stays+a+c, 0, "3 added")
	b.CLI("account", "set", "c", "--inactive", "fraud")

	const successor = "new,4,192.0.2.1,one,r1,;"
	b.night("--sync", stays+successor, 0, "1 added", "2 accounts disabled")
	b.want("a", "[] [two] [] "+left+" a.example")
	b.want("c", `[] [] [] "fraud"`)
	b.want("new", `[192.0.2.1] [one] [r1] ""`)
	b.want("jansen", `[] [] [] "" jansen.example`)
	b.wantOutput("delivery list", "account/a", true)

	b.night("--sync", stays+successor+"a,99,,,,", 1, `has the reference "2"`)
	b.want("a", "[] [two] [] "+left+" a.example")
	b.night("--sync", stays+successor+"a,2,192.0.2.9,two,,a.example;"+c, 0, "2 changed")
	b.want("a", `[192.0.2.9] [two] [] "" a.example`)
	b.want("c", `[] [] [] "fraud"`)
	b.wantOutput("delivery list", "account/", false)
}

func TestSyncRemovesOnlyDomainsWithoutMailboxes(t *testing.T) {
	b := startBilling(t, "login,domains")
	b.night("--sync", "a,a.example;a,shop.example;a,box.example(mailbox);b,;x@box.example,", 0, "3 accounts: 3 added")
	b.night("--sync", "a,a.example;b,box.example jansen.example;x@box.example,", 1,
		"box.example has user mailboxes (1)", "jansen.example belongs to account jansen", "nothing was disabled or removed")
	b.want("a", `[] [] [] "" a.example box.example shop.example`)
	b.night("--sync", "a,a.example;b,", 0, "domain shop.example: removed", "box.example has left account a", "1 account disabled; 1 domain removed")
	b.want("a", `[] [] [] "" a.example box.example`)

	b.header = "login,plan"
	b.night("--sync", "a,free;b,free", 0, "2 unchanged, 0 failed")
	b.want("a", `[] [] [] "" a.example box.example`)
}

func TestSyncDistrustsADamagedFile(t *testing.T) {
	b := startBilling(t, "login,addresses,inactive,domains")
	b.night("--sync", "a,192.0.2.1,,a.example;b,192.0.2.2,,b.example;c,,,;d,,,", 0, "4 added")
	unchanged := checkUnchanged(t, b.Server)
	b.night("--sync", "", 1, "the file has no accounts")
	b.night("--sync --max-removals 2", "new,,,;a,192.0.2.1,,;c,,yes,;d,,,", 1, "nothing was changed", "--max-removals 3")
	b.night("--sync", "a,192.0.2.1,,;b,no address,,b.example;c,,yes,;new,192.0.2.2,,", 1, "2 failed", "nothing was disabled or removed")
	unchanged()
	b.night("--sync --max-removals 3", "a,192.0.2.1,,;c,,yes,;d,,,", 0, "1 changed", "2 accounts disabled; 1 domain removed")
	b.want("c", `[] [] [] "closed"`)
}

func TestRelayAndSuspendedColumns(t *testing.T) {
	b := startBilling(t, "login,addresses,relay,suspended")
	b.night("", "a,192.0.2.1,yes,yes;b,192.0.2.2,yes,no", 0, "2 added")
	b.wantOutput("relay server list a", "192.0.2.1", true)
	b.wantOutput("delivery list", "account/a", true)

	b.CLI("delivery", "suspend", "account/b", "--reason", "maintenance")
	b.night("", "a,192.0.2.2,yes,yes;b,192.0.2.1,yes,yes", 0, "2 changed", "account b keeps the suspension")
	b.wantOutput("relay server list a", "192.0.2.2", true)

	b.night("", "a,192.0.2.2,no,no;b,192.0.2.1,yes,no", 0, "1 changed, 1 unchanged")
	b.wantOutput("relay server list a", "192.0.2.2", false)
	b.wantOutput("delivery list", "account/a", false)
	b.wantOutput("delivery list", "maintenance", true)
}

func TestMailNeverFollowsAnAddressOrLoginToAnotherCustomer(t *testing.T) {
	b := startBilling(t, "login,reference,addresses,route,domains")
	const other = "b,2,,,;"
	b.night("--sync", other+"a,1,192.0.2.1,192.0.2.1:2525,a.example=192.0.2.1:26", 0, "2 added")
	b.CLI("delivery", "suspend", "all")
	if err := smtp.SendMail(b.SMTP(), nil, "sender@world.example", []string{"info@a.example"}, []byte("Subject: secret\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	b.night("--sync", "b,3,,,;a,4,192.0.2.1,192.0.2.1:2525,a.example", 1, "1 changed, 1 failed", `account a has the reference "1"`)
	b.night("--sync", other+"new,5,192.0.2.1,,", 0, "1 account disabled")
	b.night("--sync", other+"new,5,192.0.2.1,,a.example=192.0.2.1:26", 1, "a route of its former owner a")

	// The file still has the former address in the route.
	b.night("--sync", other+"new,5,192.0.2.1,,;a,1,192.0.2.9,192.0.2.1:2525,a.example", 0, "1 changed")
	b.wantOutput("account show a", "192.0.2.9:2525", true)
	b.wantOutput("account show a", "a.example via 192.0.2.9:26", true)
}

func TestSyncIsNotBlockedNightAfterNight(t *testing.T) {
	b := startBilling(t, "login,relay_networks,mail_addresses,inactive,domains")
	const box = "box,,,,box.example(mailbox);"
	b.night("--sync", box+"x@box.example,,info,,;y@box.example,,,,;z@box.example,,,,;old,192.0.2.0/28,,,", 0, "5 added")
	b.CLI("mailbox", "remove", "z@box.example", "--yes")
	b.night("--sync", box+"y@box.example,,info,,;z@box.example,,,,;new,192.0.2.0/29,,,", 0, "0 failed; 2 accounts disabled")

	const closed = "box,,,yes,box.example;y@box.example,,info,yes,;new,192.0.2.0/29,,,"
	b.night("--sync", closed, 0, "2 accounts disabled")
	b.night("--sync --max-removals 0", closed, 0, "3 unchanged")
}

func TestSyncFollowsUnusualRows(t *testing.T) {
	b := startBilling(t, "login,addresses,mail_addresses,domains")
	const a = "a,192.0.2.2,,a.example;"
	b.night("--sync", "a,192.0.2.1,,a.example;b,,,b.example;m1,,m@b.example,", 0, "3 added")

	// A mailbox moves into a new domain.
	const others = "b,,,b.example c.example;m1,,m@c.example,;"
	b.night("--sync", others+a, 0, "2 changed")
	b.wantOutput("account show m1 -o json", "inactive", false)

	// An operator's route to a former address outlasts an absence, and an export does not keep the account disabled.
	b.CLI("account", "set", "a", "--route", "192.0.2.1:1")
	b.night("--sync", others, 0, "1 account disabled")
	b.night("--sync", others+"a,192.0.2.2 192.0.2.3,,a.example", 0, "1 changed")
	b.wantOutput("account show a", "192.0.2.1:1", true)
	b.night("--sync", others, 0, "1 account disabled")
	b.TryInput(b.CLI("account", "export"), "account", "import", "-", "--format", "csv", "--sync")
	b.wantOutput("delivery list", "account/a", true)
	b.night("--sync", "jansen,,,jansen.example;"+others+"a,,,a.example", 0, "1 changed")
	b.want("a", `[] [] [] "" a.example`)
}
