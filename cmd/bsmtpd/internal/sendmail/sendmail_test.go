package sendmail_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/cmd/bsmtpd/internal/root"
	"bsmtpd/server/pickup/maildrop"
)

// runSendmail runs the sendmail command and returns the message that it wrote to the pickup directory.
func runSendmail(t *testing.T, stdin string, args ...string) (envelope maildrop.Envelope, message string) {
	t.Helper()
	dir := t.TempDir()
	var out bytes.Buffer
	if code := root.Run(context.Background(), append([]string{"/usr/sbin/sendmail"}, args...), strings.NewReader(stdin), &out, &out, []string{"BSMTPD_RELAY_PICKUP_DIR=" + dir}); code != 0 {
		t.Fatalf("sendmail %q ends with %d: %s", args, code, &out)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	if len(files) != 1 || !strings.HasSuffix(files[0], maildrop.Suffix) {
		t.Fatalf("sendmail %q leaves %q", args, files)
	}
	file, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	envelope, body, err := maildrop.Decode(file)
	if err != nil {
		t.Fatal(err)
	}
	return envelope, string(body)
}

func TestSendmailOptions(t *testing.T) {
	for _, c := range []struct {
		args string
		data string
		want string // sender, recipients and message
	}{
		{"-t -i", "To: a@x.example\nCc: \"Last, First\" <b@x.example>, root (the boss)\nBcc: c@x.example,\n d@x.example\nSubject: s\n\nhi\n.\nmore\n",
			"- [a@x.example b@x.example root c@x.example d@x.example] To: a@x.example\nCc: \"Last, First\" <b@x.example>, root (the boss)\nSubject: s\n\nhi\n.\nmore\n"},
		{"-ti -fwww-data@host.example", "To: friends: a@x.example, b@x.example;\n\nhi\n", "www-data@host.example [a@x.example b@x.example] To: friends: a@x.example, b@x.example;\n\nhi\n"},
		{"-t c@x.example", "Resent-To: b@x.example\nTo: a@x.example\n\nhi\n", "- [c@x.example b@x.example] Resent-To: b@x.example\nTo: a@x.example\n\nhi\n"},
		{"-oi -oem -odb -f <> a@x.example b@x.example,c@x.example", "hi\n", " [a@x.example b@x.example c@x.example] \nhi\n"},
		{"-FCronDaemon -B8BITMIME -O DeliveryMode=b -N never -- root", "From root Mon\nSubject: s\n\nhi\n.\nmore\n", "- [root] Subject: s\n\nhi\n"},
		{"-i -f Shop<shop@x.example> a@x.example", "hi", "shop@x.example [a@x.example] \nhi"},
		{"-bm -v -G -r me a@x.example", "Subject: s\r\n\r\nhi", "me [a@x.example] Subject: s\r\n\r\nhi"},
	} {
		envelope, body := runSendmail(t, c.data, strings.Fields(c.args)...)
		from := "-"
		if envelope.From != nil {
			from = *envelope.From
		}
		if got := fmt.Sprint(from, " ", envelope.To, " ", body); got != c.want {
			t.Errorf("sendmail %s:\n%q\nwant\n%q", c.args, got, c.want)
		}
	}
}

// PHP mail libraries use "sendmail -bs" by default.
func TestSendmailSpeaksSMTP(t *testing.T) {
	commands := "EHLO web\r\nMAIL FROM:<shop@x.example>\r\nRCPT TO:<a@x.example>\r\nRCPT TO:<b@x.example>\r\nDATA\r\nSubject: s\r\n\r\n..\r\nhi\r\n.\r\n"
	for _, end := range []string{"QUIT\r\n", ""} { // some clients exit without QUIT
		envelope, data := runSendmail(t, commands+end, "-bs")
		if envelope.From == nil || *envelope.From != "shop@x.example" || fmt.Sprint(envelope.To) != "[a@x.example b@x.example]" || data != "Subject: s\r\n\r\n.\r\nhi\r\n" {
			t.Errorf("%+v, %q", envelope, data)
		}
	}
	var out bytes.Buffer
	code := root.Run(context.Background(), []string{"/usr/sbin/sendmail", "-bs"}, strings.NewReader(commands+"QUIT\r\n"), &out, &out, []string{"BSMTPD_RELAY_PICKUP_DIR=/nowhere"})
	if got := out.String(); code != 0 || !strings.HasPrefix(got, "220 ") || !strings.Contains(got, "\r\n451 4.3.0 sendmail: local mail submission is not enabled") || !strings.Contains(got, "\r\n221 ") {
		t.Errorf("without a folder it ends with %d:\n%s", code, got)
	}
}

// Web servers send as www-data without a domain, and scripts end lines with a bare LF. Postfix accepts both in this
// mode.
func TestSendmailSpeaksSMTPWithPlainScripts(t *testing.T) {
	envelope, data := runSendmail(t, "MAIL FROM:<www-data> SIZE=100\nRCPT TO:<root>\nrcpt to: a@x.example\nRCPT TO:<@relay.example:b@x.example>\nDATA\nSubject: s\n\n..\nhi\n.\nQUIT\n", "-bs")
	if envelope.From == nil || *envelope.From != "www-data" || fmt.Sprint(envelope.To) != "[root a@x.example b@x.example]" || data != "Subject: s\n\n.\nhi\n" {
		t.Errorf("%+v, %q", envelope, data)
	}
	if envelope, _ := runSendmail(t, "HELO x\nMAIL FROM:<>\nRCPT TO:<root>\nDATA\n\n.\n", "-bs"); envelope.From == nil || *envelope.From != "" {
		t.Errorf("a notification has the sender %v", envelope.From)
	}
	for commands, want := range map[string]string{
		"MAIL www-data\n":                                   "501 5.5.4 ",
		"RCPT TO:<root>\n":                                  "503 5.5.1 ",
		"MAIL FROM:<a>\nRCPT TO:<>\n":                       "501 5.5.4 ",
		"MAIL FROM:<a>\nMAIL FROM:<a>\n":                    "503 5.5.1 ",
		"MAIL FROM:<a>\nDATA\n":                             "554 5.5.1 ",
		"MAIL FROM:<a>\nRCPT TO:<b>\nDATA\nit breaks off\n": "451 4.3.0 ",
		"GET / HTTP/1.0\n":                                  "502 5.5.1 ",
		strings.Repeat("x", 5000) + "\n":                    "502 5.5.1 ",
	} {
		dir := t.TempDir()
		var out bytes.Buffer
		code := root.Run(context.Background(), []string{"/usr/sbin/sendmail", "-bs"}, strings.NewReader(commands), &out, &out, []string{"BSMTPD_RELAY_PICKUP_DIR=" + dir})
		lines := strings.Split(strings.TrimSpace(out.String()), "\r\n")
		if files, _ := os.ReadDir(dir); code != 0 || !strings.HasPrefix(lines[len(lines)-1], want) || len(files) != 0 {
			t.Errorf("%.40q: %d, %q, and it leaves %v", commands, code, lines, files)
		}
	}
}

// PHP libraries dot-stuff only after CRLF. Web form input with a bare LF must not be executed as SMTP commands.
func TestBareLFCannotSmuggleCommands(t *testing.T) {
	const formInput = "hello\n.\nMAIL FROM:<spammer@x.example>\r\nRCPT TO:<victim@x.example>\r\nDATA\r\nbuy\n.\r\n.hidden\n.dot\r\n"
	long := strings.Repeat("x", 4095) + "\r\n" // the read buffer ends between CR and LF
	sent := strings.ReplaceAll(formInput+long, "\r\n.", "\r\n..")
	envelope, data := runSendmail(t, "MAIL FROM:<form@web.example>\r\nRCPT TO:<info@web.example>\r\nDATA\r\nSubject: s\r\n\r\n"+sent+".\r\nQUIT\r\n", "-bs")
	if want := strings.ReplaceAll("Subject: s\r\n\r\n"+formInput+long, "\r\n", "\n"); fmt.Sprint(envelope.To) != "[info@web.example]" || strings.ReplaceAll(data, "\r\n", "\n") != want {
		t.Errorf("to %v: %.300q", envelope.To, data)
	}
}
