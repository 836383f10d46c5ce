package imap_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"bsmtpd/test/mailboxtest"
)

// uidValidityPattern is the time at which a folder was made.
var uidValidityPattern = regexp.MustCompile(`(UIDVALIDITY|APPENDUID|COPYUID) \d+`)

// TestDialogues plays the files of testdata/dialogue:
//
//	keep, queue     the text arrives in the mailbox, or in the queue
//	append FOLDER   a client puts it there
//	say NAME        the client of that name, logged in, gives each line as a command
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
