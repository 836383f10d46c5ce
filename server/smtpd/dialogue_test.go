package smtpd

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// TestDialogues runs the SMTP scripts in testdata/dialogue. Input lines have these forms:
//
//	line            send the line with CRLF and read one reply
//	> line          send the line with CRLF and read nothing
//	"quoted\r\n"    send the string verbatim and read one reply
//	>"quoted"       send the string verbatim and read nothing
//	*               read one more reply
//
// The output shows the replies, the stored messages and any on-demand delivery requests. "customer LOGIN" assigns
// the client's IP address to that account. "relay" adds a second listener with its own settings, and "smtp relay"
// runs a dialogue on it.
func TestDialogues(t *testing.T) {
	datadriven.Walk(t, "testdata/dialogue", func(t *testing.T, path string) {
		f := newFixture(t)
		f.cfg.Postmaster = "jansen@provider.example"
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "config":
				for _, a := range d.CmdArgs {
					f.cfg.setByKey(t, a.Key, strings.Join(a.Vals, ","))
				}
				return ""
			case "relay":
				f.addSecondListener(newSecondListener(), func(c *Config) {
					for _, a := range d.CmdArgs {
						c.setByKey(t, a.Key, strings.Join(a.Vals, ","))
					}
				})
				return ""
			case "queue":
				return f.prepare(d)
			case "customer":
				f.onDemand = &fakeOnDemand{login: mail.Login(d.CmdArgs[0].Key)}
				return ""
			case "smtp":
				if f.srv == nil {
					f.serve()
				}
				if d.HasArg("relay") {
					return f.dialogueWith(f.dialAt(1), d.Input)
				}
				return f.dialogue(d.Input)
			}
			d.Fatalf(t, "unknown command %s", d.Cmd)
			return ""
		})
		f.wantClean()
	})
}

// prepare sets the next results of the fake queue and of Admit.
func (f *fixture) prepare(d *datadriven.TestData) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.admitErr = nil
	for _, a := range d.CmdArgs {
		err := error(mail.Fail(mail.ParseKind(a.Vals[0]), "disk 93% full, the watermark is 90%"))
		if a.Vals[0] == "plain" {
			err = errors.New("secret detail")
		}
		switch a.Key {
		case "fail":
			f.storeErr = err
		case "admit":
			f.admitErr = err
		case "targets":
			f.storeResult = &spool.EnqueueResult{}
			for _, v := range a.Vals {
				r := map[string]spool.Refusal{"ok": spool.Accepted, "quota": spool.OverQuota, "gone": spool.NoAccount}[v]
				f.storeResult.Targets = append(f.storeResult.Targets, spool.TargetResult{Refusal: r, Usage: 19 << 20, Quota: 20 << 20})
				if r == spool.Accepted {
					f.storeResult.ID = mail.NewID(99, 0)
				}
			}
		}
	}
	return ""
}

func (f *fixture) dialogue(input string) string { return f.dialogueWith(f.dial(), input) }

func (f *fixture) dialogueWith(c *client, input string) string {
	before := len(f.stored())
	defer c.Close()
	var out strings.Builder
	readReply := func() {
		r := c.reply()
		if r == "" {
			r = "(closed)\n"
		}
		out.WriteString(strings.ReplaceAll(r, "\r\n", "\n"))
	}
	readReply()
	for line := range strings.SplitSeq(input, "\n") {
		text, silent := strings.CutPrefix(line, ">")
		if line == "*" {
			readReply()
			continue
		}
		if silent && !strings.HasPrefix(text, `"`) {
			text = strings.TrimPrefix(text, " ")
		}
		if strings.HasPrefix(text, `"`) {
			s, err := strconv.Unquote(text)
			check(f.t, err)
			text = s
		} else {
			text += "\r\n"
		}
		c.send(text)
		if !silent {
			readReply()
		}
	}
	for _, m := range f.stored()[before:] {
		out.WriteString(m.transcript())
	}
	if a, ok := f.onDemand.(*fakeOnDemand); ok {
		out.WriteString(a.drainCalls())
	}
	return out.String()
}

var stampDate = regexp.MustCompile(`(Received: from client(?s:.*?);\r\n\t).*\r\n`)

func (m storedMessage) transcript() string {
	var b strings.Builder
	fmt.Fprintf(&b, "stored %s from=<%s>", m.ID, m.Envelope.From)
	if m.Envelope.UTF8 {
		b.WriteString(" utf8")
	}
	if m.Envelope.EightBit {
		b.WriteString(" 8bit")
	}
	if m.Envelope.Return != 0 || m.Envelope.EnvID != "" {
		fmt.Fprintf(&b, " ret=%d envid=%q", m.Envelope.Return, m.Envelope.EnvID)
	}
	b.WriteByte('\n')
	for _, t := range m.Targets {
		fmt.Fprintf(&b, "  %s:", t.Queue)
		for _, r := range t.To {
			fmt.Fprintf(&b, " <%s>", r.Address)
			if r.Notify != 0 || r.Original != "" {
				fmt.Fprintf(&b, "(notify=%d %q)", r.Notify, r.Original)
			}
		}
		b.WriteByte('\n')
	}
	body := stampDate.ReplaceAllString(m.Body, "${1}DATE\r\n")
	for line := range strings.SplitAfterSeq(body, "\n") {
		if line != "" {
			fmt.Fprintf(&b, "  | %s\n", strings.ReplaceAll(strings.TrimSuffix(line, "\r\n"), "\t", "→"))
		}
	}
	return b.String()
}
