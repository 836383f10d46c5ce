package interop

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// expectCLI runs a bsmtpd command and checks its exit code, and that want appears on standard output or standard
// error.
func (s *server) expectCLI(code int, want string, args ...string) string {
	s.t.Helper()
	return s.expectCLIWithInput("", code, want, args...)
}

func (s *server) expectCLIWithInput(stdin string, code int, want string, args ...string) string {
	s.t.Helper()
	r := s.TryInput(stdin, args...)
	if r.Code != code || !strings.Contains(r.Output(), want) {
		s.t.Errorf("bsmtpd %s: exit code %d, want %d and %q\n%s%s", strings.Join(args, " "), r.Code, code, want, r.Stdout, r.Stderr)
	}
	return r.Stdout
}

// countByState counts an account's messages by state, including those in the trash.
func (s *server) countByState(login string) map[string]int {
	s.t.Helper()
	n := map[string]int{}
	for _, state := range []string{"", "trash"} {
		args := []string{"queue", "list", "--account", login, "-o", "json"}
		if state != "" {
			args = append(args, "--state", state)
		}
		for line := range strings.Lines(s.CLI(args...)) {
			var row wire.QueueRow
			if err := json.Unmarshal([]byte(line), &row); err != nil {
				s.t.Fatalf("%q: %v", line, err)
			}
			n[row.QueueName]++
		}
	}
	return n
}

func (s *server) waitForStates(login, want string) {
	s.t.Helper()
	harness.Retry(s.t, "the messages of "+login+" have the expected states", func() error {
		if got := fmt.Sprint(s.countByState(login)); got != "map["+want+"]" {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

func TestOperatorManagesQueue(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest := newSink(t)
	s := startServer(t, nil)
	s.expectCLI(0, "account jansen added", "account", "add", "jansen", "--address", "192.0.2.10", "--route", "127.0.0.1:1", "--quota", "1MiB",
		"--plan", "paid", "--access", "isdn", "--contact", "jan@elsewhere.example", "--locale", "nl")
	s.expectCLI(0, "domain jansen.example added to account jansen", "domain", "add", "jansen.example", "--account", "jansen")
	s.addCustomer("pietersen", dest.addr)
	var ids []string
	c := connect(t, s.SMTP()).hello()
	for i := range 6 {
		m := newMessage(fmt.Sprintf("letter %d", i), fmt.Sprintf("info%d@jansen.example", i))
		m.body = append(m.body, strings.Repeat("more\r\n", 100*i)...)
		ids = append(ids, expectQueued(t, c.sendData(m)))
	}
	s.WaitDeferred("jansen", 6)

	s.expectCLI(0, ids[5], "queue", "list")
	s.expectCLI(0, "connection refused", "queue", "list", "--account", "jansen")
	s.expectCLI(0, "account/jansen", "queue", "summary")
	s.expectCLI(0, ids[3], "queue", "search", "--recipient", "info3@jansen.example")
	s.expectCLI(0, ids[5], "queue", "search", "--larger", "2KiB", "-q")
	s.expectCLI(3, "no matching messages", "queue", "search", "--older", "3d")
	s.expectCLI(0, "info2@jansen.example", "queue", "show", ids[2])

	// Hold messages, find them by state, and release them.
	s.expectCLI(0, "2 messages held", "queue", "hold", ids[0], ids[1], "--reason", "a question")
	s.waitForStates("jansen", "deferred:4 hold:2")
	s.expectCLI(0, "a question", "queue", "show", ids[0])
	s.expectCLI(2, "add ALL to confirm", "queue", "release", "--state", "hold")
	s.expectCLI(0, "2 messages would be released", "queue", "release", "--state", "hold", "ALL", "--dry-run")
	found := s.CLI("queue", "search", "--state", "hold", "-q")
	s.expectCLIWithInput(found, 0, "2 messages released", "queue", "release", "-")
	s.waitForStates("jansen", "deferred:6")

	// A removed message can be requeued.
	s.expectCLI(0, "1 message removed", "queue", "remove", ids[2])
	s.expectCLI(3, "0 messages removed; 1 not found", "queue", "remove", ids[2])
	s.waitForStates("jansen", "deferred:5 trash:1")
	s.expectCLI(0, "1 message restored", "queue", "requeue", ids[2])
	s.waitForStates("jansen", "deferred:6")

	// A message that the operator bounces produces a DSN to its sender.
	s.expectCLI(0, "1 message bounced", "queue", "bounce", "--recipient", "info4@jansen.example")
	if got := string(dest.next().Body); !strings.Contains(got, "info4@jansen.example") || !strings.Contains(got, "Action: failed") {
		t.Errorf("pietersen did not get the bounce: %s", got)
	}

	s.WaitEmpty("pietersen")

	// Acting on all messages requires the keyword ALL.
	s.expectCLI(2, "ALL for all messages", "queue", "remove")
	s.expectCLI(0, "5 messages would be removed", "queue", "remove", "ALL", "--dry-run")

	s.checkSuspendResume(dest, c)
	s.checkAuditLog()
}

// checkSuspendResume checks that mail is accepted but not pushed while delivery is suspended, even on an explicit
// retry. When delivery resumes, it must be pushed in order of arrival.
func (s *server) checkSuspendResume(dest *sink, c *smtpClient) {
	s.t.Helper()
	s.expectCLI(0, "delivery suspended for account/jansen", "delivery", "suspend", "--account", "jansen", "--reason", "moving house")
	s.expectCLI(0, "moving house", "delivery", "list")
	s.expectCLI(0, "account jansen changed", "account", "set", "jansen", "--route", dest.addr)
	expectQueued(s.t, c.sendData(newMessage("letter 6", "info6@jansen.example")))
	s.expectCLI(3, "on hold or suspended", "queue", "retry", "--account", "jansen")
	s.waitForStates("jansen", "hold:6 trash:1") // the bounced message is in the trash
	dest.expectNone()
	s.expectCLI(0, "delivery resumed for account/jansen", "delivery", "resume", "account/jansen")
	s.CLI("queue", "retry", "account/jansen")
	var got []string
	for range 6 {
		_, subject, _ := strings.Cut(string(dest.next().Body), "\r\nSubject: ")
		subject, _, _ = strings.Cut(subject, "\r\n")
		got = append(got, subject)
	}
	if want := []string{"letter 0", "letter 1", "letter 2", "letter 3", "letter 5", "letter 6"}; !slices.Equal(got, want) {
		s.t.Errorf("delivered %q, want %q", got, want)
	}
	s.WaitEmpty("jansen")
	s.expectCLI(0, "no queued messages", "queue", "list")
}

// checkAuditLog checks that the operator's actions appear in the audit log.
func (s *server) checkAuditLog() {
	s.t.Helper()
	auditLog := s.CLI("audit", "list", "--limit", "0", "--values")
	for _, want := range []string{"account add", "domain add", "account set", "queue hold", "queue release", "queue remove", "queue requeue", "queue bounce",
		"delivery suspend", "delivery resume", "a question", "moving house"} {
		if !strings.Contains(auditLog, want) {
			s.t.Errorf("the audit lacks %q:\n%s", want, auditLog)
		}
	}
	set := s.CLI("audit", "list", "--object", "account/jansen", "--action", "account set", "-o", "json")
	var r wire.AuditRecord
	if err := json.Unmarshal([]byte(set), &r); err != nil || r.By == "" || !strings.Contains(r.Before, "127.0.0.1:1") || !strings.Contains(r.After, "127.0.0.1") {
		s.t.Errorf("the change of the route: %s (%v)", set, err)
	}
}

// Invoked as mailq or sendmail, the program behaves like those traditional commands.
func TestMailqAndSendmailCommands(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	const offlineAddr = "127.0.7.1:2525" // no listener yet, and unused by other tests
	s.addCustomer("jansen", offlineAddr)
	s.addCustomer("devries", offlineAddr)
	bin := t.TempDir()
	for _, name := range []string{"bsmtpd", "mailq", "sendmail"} {
		requireNoError(t, os.Symlink(harness.Program(t), filepath.Join(bin, name)))
	}
	runAs := func(name string, args ...string) harness.Result {
		t.Helper()
		r := harness.Run(t, "", append([]string{"/usr/bin/env", "BSMTPD_DATA=" + s.Data, filepath.Join(bin, name)}, args...)...)
		if r.Code != 0 {
			t.Errorf("%s %v: exit code %d: %s", name, args, r.Code, r.Stderr)
		}
		return r
	}
	if got := runAs("mailq").Stdout; got != "Mail queue is empty\n" {
		t.Errorf("mailq of nothing: %q", got)
	}
	one := expectQueued(t, s.send(newMessage("one", "info@jansen.example", "sales@jansen.example")))
	two := expectQueued(t, s.send(newMessage("two", "info@devries.example")))
	s.WaitDeferred("jansen", 1)
	s.WaitDeferred("devries", 1)
	got := runAs("mailq").Stdout
	for _, want := range []string{"----Queue ID-----", one, two, "anna@pietersen.example\n", " sales@jansen.example\n", "connection refused)", " Kbytes in 2 Requests.\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("mailq lacks %q:\n%s", want, got)
		}
	}
	if again := runAs("sendmail", "-bp").Stdout; again != got {
		t.Errorf("sendmail -bp differs from mailq:\n%s", again)
	}
	checkPostqueueJSON(t, runAs("mailq", "-j").Stdout, one)

	dest := newSinkAt(t, offlineAddr)
	runAs("sendmail", "-qRdevries.example")
	if d := dest.next(); !strings.Contains(string(d.Body), "Subject: two\r\n") {
		t.Errorf("-qR pushed %q", d.Body)
	}
	s.WaitEmpty("devries")
	dest.expectNone()
	runAs("sendmail", "-q")
	if d := dest.next(); len(d.To) != 2 {
		t.Errorf("-q pushed for %q: several recipients of one message go in one transaction", d.To)
	}
	s.WaitEmpty("jansen")
	r := harness.Run(t, "To: x@y.example\n\nhello\n", filepath.Join(bin, "sendmail"), "x@y.example")
	if r.Code != 73 || !strings.Contains(r.Stderr, "set relay.pickup.dir") { // EX_CANTCREAT
		t.Errorf("sendmail as a mailer: %+v", r)
	}
}

// checkPostqueueJSON checks that the JSON line for a message has the field names and types of "postqueue -j".
func checkPostqueueJSON(t *testing.T, lines, id string) {
	t.Helper()
	line := ""
	for l := range strings.Lines(lines) {
		if strings.Contains(l, id) {
			line = l
		}
	}
	var row map[string]any
	if err := json.Unmarshal([]byte(line), &row); err != nil {
		t.Fatalf("%q: %v", line, err)
	}
	to, _ := row["recipients"].([]any)
	if len(to) != 2 {
		t.Fatalf("recipients in %s", line)
	}
	first, _ := to[0].(map[string]any)
	for field, ok := range map[string]bool{
		"queue_name":              row["queue_name"] == "deferred",
		"queue_id":                row["queue_id"] == id,
		"arrival_time":            asFloat(row["arrival_time"]) > float64(time.Now().Add(-time.Hour).Unix()),
		"message_size":            asFloat(row["message_size"]) > 100,
		"sender":                  row["sender"] == "anna@pietersen.example",
		"recipients.address":      first["address"] == "info@jansen.example",
		"recipients.delay_reason": strings.Contains(fmt.Sprint(first["delay_reason"]), "refused"),
		"account (ours)":          row["account"] == "jansen",
		"attempts (ours)":         row["attempts"] != nil,
		"next_attempt (ours)":     asFloat(row["next_attempt"]) > float64(time.Now().Unix()),
		"no name that Go made up": row["QueueID"] == nil,
	} {
		if !ok {
			t.Errorf("%s is not as postqueue -j has it: %s", field, line)
		}
	}
}

func asFloat(v any) float64 {
	f, _ := v.(float64)
	return f
}

func TestExitCodesSayWhatHappened(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	s.addCustomer("jansen", "127.0.0.1:1")
	for _, c := range []struct {
		code int
		want string
		args string
	}{
		{0, "account devries added", "account add devries --route mail.devries.example:2525"},
		{1, "devries", "account add devries"}, // the account already exists
		{3, "there is no account nobody", "account show nobody"},
		{3, "nobody", "account remove nobody"},
		{1, "domain", "account remove jansen"}, // the account still has a domain
		{1, "jansen", "domain add jansen.example --account devries"},
		{3, "nobody", "domain add new.example --account nobody"},
		{2, "is not an IP address", "account add smit --address 192.0.2.300"},
		{2, "use free, paid", "account add smit --plan gold"},
		{2, "is not a number from 1 to 65535", "account add smit --route mail.example:99999"},
		{2, "--account LOGIN", "domain add new.example"},
		{2, "missing argument LOGIN", "account show"},
		{2, "unknown command", "queue delete"},
		{2, "did you mean", "queue lst"},
		{2, "unknown flag", "queue list --acount jansen"},
		{2, "use table, json or csv", "queue list -o xml"},
		{2, "--event begin", "login send jansen --event begin"},
		{3, "account nobody does not exist", "login send nobody"},
		{3, "not found", "queue retry 00000000VV000"},
		{2, "", "queue retry not-an-id"},
		{3, "", "queue hold --account jansen"},
		{3, "", "queue show 00000000VV000"},
		{0, "devries is offline", "login send devries --event stop"},
	} {
		s.expectCLI(c.code, c.want, strings.Fields(c.args)...)
	}
	s.Stop()
	s.expectCLI(1, "start the server with \"bsmtpd serve --data", "queue", "list")
	s.expectCLI(1, "", "login", "send", "jansen")
	s.Start()
	s.checkHealthy()
}
