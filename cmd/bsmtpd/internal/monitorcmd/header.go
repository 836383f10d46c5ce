package monitorcmd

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
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail/mimeparse"
)

// HeaderCommand returns "bsmtpd header".
func HeaderCommand(a *cli.App) *cobra.Command {
	return cli.Group("header", "Verify that a message passed through this system", "", headerCheck(a))
}

func headerCheck(a *cli.App) *cobra.Command {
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
		Args: cli.ExactArgs("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			in, err := a.Open(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			letter, err := ReadSavedMessage(in)
			if err != nil {
				return cli.Usagef("%s: %v", args[0], err)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			is, err := letter.Verify(func(f wire.HeaderFields) (wire.HeaderCheck, error) { return cl.CheckHeader(c.Context(), f) })
			if err != nil {
				return err
			}
			if err := showHeader(a, &is); err != nil {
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
var errNotGenuine = errors.New("the message has no genuine " + policy.SummaryHeader + " header")

func showHeader(a *cli.App, is *judgement) error {
	if a.JSON() {
		return a.PrintJSON(is)
	}
	p := a.Sheet()
	if is.Judged != "" {
		p.Wrapped(p.Label("checked", "judged"), is.Judged)
	}
	p.Line(p.Label("header", "field"), is.Result)
	if is.Verdict != "" {
		p.Line("verdict", is.Verdict)
		p.Line("score", output.Score(is.Score))
		p.Line("node", is.Node)
		p.Line("time", output.Timestamp(is.Time))
	}
	if m := is.Message; m != nil {
		p.Line("message", m.ID)
		p.Line(p.Label("received", "taken"), output.Timestamp(m.Time))
		p.Line("sender", m.Sender)
		p.Line("recipient", strings.Join(m.Recipients, " "))
		p.Line("state", a.StateLabel(m.State))
	}
	p.Wrapped(p.Label("explanation", "means"), is.Means)
	p.Wrapped(p.Label("next step", "what to do"), is.Advice)
	if is.Sender != "" && !a.CSV() {
		p.Wrapped("complaint", fmt.Sprintf("to block and notify the customer and open an abuse case: bsmtpd port25 complaint %s FILE", is.Sender))
	}
	if is.around != "" {
		p.Wrapped(p.Label("outer message", "around it"), is.around)
	}
	if t := is.told; t != nil {
		p.Wrapped(p.Label("quoted message", "quoted in it"), fmt.Sprintf("a message from %s to %s, without headers. To search for it: bsmtpd history search --from %[1]s --to %[2]s", output.Sanitize(t.From), output.Sanitize(t.To)))
	}
	return p.End()
}

// Bounds of what is read of a saved message, and sent of each field.
const (
	MaxSavedBytes = 1 << 20
	maxValue      = 8 << 10
	maxSums       = 20
	maxHops       = 30
)

// ReadSavedMessage reads a message as people save it: with whatever ends of lines, in UTF-16, behind empty
// lines or the "From " line of a mailbox.
func ReadSavedMessage(r io.Reader) (l SavedMessage, err error) {
	in := bufio.NewReader(r)
	if b, _ := in.Peek(4); bytes.Equal(b, []byte{0xd0, 0xcf, 0x11, 0xe0}) {
		return l, errors.New("the Outlook .msg format is not supported; open the message in Outlook and copy its \"Internet headers\" (File > Properties) into a text file")
	}
	saved, err := io.ReadAll(io.LimitReader(textfile.NewDecoder(in), MaxSavedBytes))
	if err != nil {
		return l, err
	}
	text := wire.HeaderLines(strings.TrimLeft(string(saved), "\r\n"))
	m := mimeparse.Open(strings.NewReader(text), mimeparse.Primary)
	if m.Err() == nil && !hasFields(m.Header) { // somebody wrote some words, and pasted it behind them
		m = mimeparse.Open(strings.NewReader(pastedHeader(text)), mimeparse.Primary)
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
		l.enclose(mimeparse.Open(strings.NewReader(pastedHeader(text)), mimeparse.Primary).Header, true, 0)
	}
	return l, nil
}

// fieldsOf takes from a header what the server compares.
func fieldsOf(h mimeparse.Header) wire.HeaderFields {
	id := policy.IdentityOf(h.Get)
	out := wire.HeaderFields{Summary: []string{}, MessageID: bounded(id.MessageID), Date: bounded(id.Date), From: bounded(id.From)}
	for _, v := range h.All(policy.SummaryHeader) {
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
			if name, _, _ := strings.Cut(field, ":"); !strings.EqualFold(name, "Received") && !strings.EqualFold(name, policy.SummaryHeader) {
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
