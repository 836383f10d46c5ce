package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail/mimeparse"
)

func headerCommand(a *app) *cobra.Command {
	return group("header", "Verify that a message passed through this system", "", headerCheck(a))
}

func headerCheck(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "check FILE|-",
		Short: "Verify the filter's signed header in a saved message",
		Long: `Check whether a message passed through this system. The command looks the message up in
the mail history and verifies the signed X-Bsmtpd-Filter header that the filter adds. The
history includes outbound mail, so it can identify the customer behind an abuse complaint.

FILE is a saved message (.eml, .txt or mbox), or "-" for standard input. The headers are
enough, even if they are quoted within other text. If FILE is a complaint, the command
looks for the reported message in the attachments first, then in the text.

The result for the signed header is one of:

  genuine  the message passed through this system with the verdict shown
  altered  the header was not added by this system, or belongs to another message
  absent   the message has no such header

Only the headers needed for the check are sent to the server.

Exit codes: 0 genuine or found in the history; 1 neither; 2 the input is not a message.`,
		Example: `  bsmtpd header check complaint.eml
  bsmtpd mailbox show 000000000S002 | bsmtpd header check -`,
		Args: exactly("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			in, err := a.open(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			letter, err := readSaved(in)
			if err != nil {
				return usagef("%s: %v", args[0], err)
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			is, err := letter.judge(func(f wire.HeaderFields) (wire.HeaderCheck, error) { return cl.CheckHeader(c.Context(), f) })
			if err != nil {
				return err
			}
			if err := a.showHeader(&is); err != nil {
				return err
			}
			if !is.found() {
				return errNotGenuine
			}
			return nil
		},
	}
}

// errNotGenuine ends a check that has said what it found.
var errNotGenuine = errors.New("the message has no genuine " + policy.SummaryField + " header")

func (a *app) showHeader(is *judgement) error {
	if a.json() {
		return a.line(is)
	}
	p := a.sheet()
	if is.Judged != "" {
		p.folded(p.label("checked", "judged"), is.Judged)
	}
	p.line(p.label("header", "field"), is.Result)
	if is.Verdict != "" {
		p.line("verdict", is.Verdict)
		p.line("score", score(is.Score))
		p.line("node", is.Node)
		p.line("time", moment(is.Time))
	}
	if m := is.Message; m != nil {
		p.line("message", m.ID)
		p.line(p.label("received", "taken"), moment(m.Time))
		p.line("sender", m.Sender)
		p.line("recipient", strings.Join(m.Recipients, " "))
		p.line("state", a.stateLabel(m.State))
	}
	p.folded(p.label("explanation", "means"), is.Means)
	p.folded(p.label("next step", "what to do"), is.Advice)
	if is.Sender != "" && !a.csv() {
		p.folded("complaint", fmt.Sprintf("to block and notify the customer and open an abuse case: bsmtpd port25 complaint %s FILE", is.Sender))
	}
	if is.around != "" {
		p.folded(p.label("outer message", "around it"), is.around)
	}
	if t := is.told; t != nil {
		p.folded(p.label("quoted message", "quoted in it"), fmt.Sprintf("a message from %s to %s, without headers. To search for it: bsmtpd history search --from %[1]s --to %[2]s", harmless(t.From), harmless(t.To)))
	}
	return p.end()
}

// Bounds of what is read of a saved message, and sent of each field.
const (
	maxSaved = 1 << 20
	maxValue = 8 << 10
	maxSums  = 20
	maxHops  = 30
)

// readSaved reads a message as people save it: with whatever ends of lines, in UTF-16, behind empty
// lines or the "From " line of a mailbox.
func readSaved(r io.Reader) (l savedLetter, err error) {
	in := bufio.NewReader(r)
	if b, _ := in.Peek(4); bytes.Equal(b, []byte{0xd0, 0xcf, 0x11, 0xe0}) {
		return l, errors.New("the Outlook .msg format is not supported; open the message in Outlook and copy its \"Internet headers\" (File > Properties) into a text file")
	}
	saved, err := io.ReadAll(io.LimitReader(textfile.Text(in), maxSaved))
	if err != nil {
		return l, err
	}
	text := wire.HeaderLines(strings.TrimLeft(string(saved), "\r\n"))
	m := mimeparse.Open(strings.NewReader(text), mimeparse.First)
	if m.Err() == nil && !hasFields(m.Header) { // somebody wrote some words, and pasted it behind them
		m = mimeparse.Open(strings.NewReader(pastedHeader(text)), mimeparse.First)
	}
	if m.Err() != nil {
		return l, m.Err()
	}
	if !hasFields(m.Header) {
		return l, fmt.Errorf("no headers found; save the whole message, or copy its source from your mail client")
	}
	l.outer = fieldsOf(m.Header)
	if l.lookInside(m); len(l.outer.Received)+len(l.outer.Summary)+len(l.inside) == 0 {
		// Copied from a page that moves all lines to the right, they are one field.
		l.enclose(mimeparse.Open(strings.NewReader(pastedHeader(text)), mimeparse.First).Header, true, 0)
	}
	return l, nil
}

// fieldsOf takes from a header what the server compares.
func fieldsOf(h mimeparse.Header) wire.HeaderFields {
	id := policy.IdentityOf(h.Get)
	out := wire.HeaderFields{Summary: []string{}, MessageID: bounded(id.MessageID), Date: bounded(id.Date), From: bounded(id.From)}
	for _, v := range h.All(policy.SummaryField) {
		if len(out.Summary) < maxSums {
			out.Summary = append(out.Summary, bounded(v))
		}
	}
	for _, v := range h.All("Received") {
		if len(out.Received) < maxHops {
			out.Received = append(out.Received, bounded(v))
		}
	}
	return out
}

func hasFields(h mimeparse.Header) bool {
	return slices.ContainsFunc(h, func(f mimeparse.Field) bool { return f.Name != "" })
}

// pastedHeader is a text from its first Received field on, or that of the filter, without what marks lines
// as quoted. Mail programs break long lines anew: what begins no field belongs to the one before.
func pastedHeader(text string) string {
	var b strings.Builder
	mark, found := "", false
	for line := range strings.Lines(text) {
		if !found {
			field := strings.TrimLeft(line, "> \t|")
			if name, _, _ := strings.Cut(field, ":"); !strings.EqualFold(name, "Received") && !strings.EqualFold(name, policy.SummaryField) {
				continue
			}
			mark, found = line[:len(line)-len(field)], true
		}
		if line = strings.TrimPrefix(line, mark); strings.Trim(line, "> \t|\r\n") == "" {
			break
		}
		if name, _, ok := strings.Cut(line, ":"); !ok || strings.ContainsAny(name, " \t,;([<") {
			line = " " + line
		}
		b.WriteString(line)
	}
	return b.String()
}

func bounded(value string) string { return strings.ToValidUTF8(value[:min(len(value), maxValue)], "?") }
