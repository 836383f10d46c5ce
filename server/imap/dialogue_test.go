package imap_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"bsmtpd/test/mailboxtest"
)

// uidValidityPattern matches UIDVALIDITY values, which depend on the folder's creation time.
var uidValidityPattern = regexp.MustCompile(`(UIDVALIDITY|APPENDUID|COPYUID) \d+`)

// TestDialogues runs the scripts in testdata/dialogue. The commands are:
//
//	keep, queue     deliver the input to the mailbox or to the queue
//	append FOLDER   upload the input with APPEND
//	say NAME        send each input line as a command from the logged-in client NAME
func TestDialogues(t *testing.T) {
	datadriven.Walk(t, "testdata/dialogue", func(t *testing.T, path string) {
		s, clients := newTestServer(t, mailboxtest.Options{}), map[string]*client{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var out strings.Builder
			switch d.Cmd {
			case "keep":
				s.deliver(d.Input + "\n")
			case "queue":
				s.enqueue(d.Input + "\n")
			case "append":
				s.login("INBOX").appendMessage(d.CmdArgs[0].Key+` " 3-Feb-2007 23:30:00 -0100"`, crlf(d.Input+"\n"))
			case "say":
				name := d.CmdArgs[0].Key
				if clients[name] == nil {
					clients[name] = s.login("INBOX")
					clients[name].do("UNSELECT")
				}
				for command := range strings.SplitSeq(d.Input, "\n") {
					out.WriteString("> " + command + "\n" + clients[name].do(command))
				}
			default:
				t.Fatalf("%s: unknown", d.Pos)
			}
			return uidValidityPattern.ReplaceAllString(strings.NewReplacer("\r\n\r\n", "\n¶\n", "\r\n", "\n").Replace(out.String()), "$1 V")
		})
	})
}
