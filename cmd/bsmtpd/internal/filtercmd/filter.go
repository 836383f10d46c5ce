package filtercmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// FilterCommand returns "bsmtpd filter".
func FilterCommand(a *cli.App) *cobra.Command {
	return cli.Group("filter", "Test and train the spam filter", `The filter checks inbound mail before it is queued for a customer. For its settings, see
doc/howto/filter.md.`, filterTest(a), filterTrain(a), filterVotes(a))
}

func filterTest(a *cli.App) *cobra.Command {
	var q client.FilterTestOptions
	c := &cobra.Command{
		Use:   "test FILE|-...",
		Short: "Show how the filter would handle a message",
		Long: `Run a message through the filter and show the result of each stage, with the points of
each signal in the spam score. The message is not stored or used for training. Scanners,
DNS and DNSBLs are queried, but the customer's server is not contacted. The test continues
after a stage that would reject the message.

FILE is a message with full headers (.eml, .emlx, or "view source" in a mail client) or
an mbox file. The sender, recipient and client IP are read from the headers unless you use
--from, --to or --client. The output marks values from the headers with *.

--domain tests the message as mail for a customer's domain. The test uses a recipient in
that domain from the headers, or postmaster@DOMAIN if the headers have none.

The MEMORY column shows the memory that the node allocated during a stage, plus that used
by the attachment inspection processes. It is an upper bound, because on a busy node it
includes other mail.`,
		Example: `  bsmtpd filter test complaint.eml
  bsmtpd filter test complaint.eml --to info@jansen.example --from shop@example.net --client 192.0.2.7
  bsmtpd filter test complaint.eml --domain jansen.example
  bsmtpd mailbox show 000000001G000 | bsmtpd filter test -`,
		Args: cli.OneOrMoreArgs("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			if q.To != "" && q.Domain != "" {
				return cli.Usagef("use either --to or --domain, not both")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			for i, name := range args {
				if err := testFile(a, c, cl, name, q, i > 0); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
			return nil
		},
	}
	f := c.Flags()
	f.StringVar(&q.To, "to", "", "envelope recipient")
	f.StringVar(&q.Domain, "domain", "", "test as mail for this customer domain (instead of --to)")
	f.StringVar(&q.From, "from", "", "envelope sender (MAIL FROM), or <> for the null sender")
	f.StringVar(&q.Client, "client", "", "IP address of the sending server")
	f.StringVar(&q.Helo, "helo", "", "HELO name of the sending server")
	return c
}

func testFile(a *cli.App, c *cobra.Command, cl *client.Client, name string, q client.FilterTestOptions, needSeparator bool) error {
	in, err := a.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	for t, err := range cl.TestFilter(c.Context(), client.SizedReader{Reader: in, Size: a.FileSize(name)}, q) {
		if err != nil {
			return err
		}
		if a.JSON() {
			if err := a.PrintJSON(t); err != nil {
				return err
			}
			continue
		}
		if needSeparator {
			a.Println()
		}
		needSeparator = true
		if err := showTestResult(a, name, &t); err != nil {
			return err
		}
	}
	return nil
}

func showTestResult(a *cli.App, name string, t *wire.FilterTestResult) error {
	markGuessed := func(field, value string) string {
		if value != "" && slices.Contains(t.Guessed, field) {
			return value + " *"
		}
		return value
	}
	for _, line := range output.Wrap(output.Sanitize(name+": "+summarizeTest(t)), a.TextWidth()) {
		a.Println(line)
	}
	a.Println()
	p := a.Sheet()
	p.Line("from", markGuessed("from", t.From))
	p.Line("to", markGuessed("to", t.To)+", account "+string(t.Account))
	if t.Client == "" {
		p.Line("client", "unknown, so SPF and DNSBL checks are skipped; set it with --client")
	}
	p.Line("client", markGuessed("client", t.Client))
	p.Line("helo", markGuessed("helo", t.Helo))
	if err := p.Flush(); err != nil {
		return err
	}
	if len(t.Guessed) > 0 {
		a.Println("* taken from the message headers")
	}
	a.Println()
	table := a.Table("STAGE", ">TIME", ">MEMORY", ">SCORE", a.Label("FINDINGS", "FOUND"))
	table.Width = a.TextWidth()
	for _, s := range t.Stages {
		cells := []string{a.DisplayName(cli.StageNames, s.Name), fmt.Sprintf("%.1f ms", float64(s.Took)/float64(time.Millisecond)), a.OptionalSize(s.Memory)}
		for _, row := range stageRows(&s) {
			table.Row(append(cells, row[:]...)...)
			cells = make([]string, len(cells))
		}
	}
	if err := table.Flush(); err != nil {
		return err
	}
	if t.Fields != "" && t.Verdict != "reject" && t.Verdict != "defer" {
		a.Printf("\nThese headers would be added:\n\n")
		for line := range strings.Lines(t.Fields) {
			a.Printf("  %s\n", strings.ReplaceAll(output.Sanitize(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    ")), "\t", " "))
		}
	}
	return nil
}

// stageRows returns the SCORE and FINDINGS cells of a stage: a row for each signal, and one for all other findings.
func stageRows(s *wire.FilterStage) (rows [][2]string) {
	for _, signal := range s.Signals {
		rows = append(rows, [2]string{strconv.FormatFloat(signal.Points, 'f', 1, 64), signal.Text()})
	}
	notes := s.Notes
	if s.Reply != "" {
		notes = append([]string{s.Reply}, notes...)
	}
	if len(notes) > 0 || len(rows) == 0 {
		rows = append(rows, [2]string{"", strings.Join(notes, "; ")})
	}
	return rows
}

// summarizeTest returns a one-line summary of a filter test.
func summarizeTest(t *wire.FilterTestResult) string {
	summary := map[string]string{"accept": "would be accepted", "tag": "would be accepted and tagged as spam", "quarantine": "would be quarantined", "reject": "would be rejected", "defer": "would be deferred"}[t.Verdict]
	if !t.Filtered {
		summary = fmt.Sprintf(`would not be checked, because the filter is off for account %s; enable it with "bsmtpd account set %[1]s --filtered", and check that "filtering" is on for the domain`, t.Account)
	} else {
		summary += fmt.Sprintf(", score %.1f", t.Score)
	}
	if reason := cmp.Or(t.Answer, t.Why); reason != "" {
		summary += ": " + reason
	}
	if t.Reply != "" {
		return "the client would get the reply " + t.Reply + ". Otherwise the message " + summary
	}
	return summary
}

// classLabels maps the training classes to their descriptions.
var classLabels = map[string]string{wire.Spam: "spam", wire.Ham: "legitimate mail"}

// trainFlags holds --spam and --ham, which select the training class.
type trainFlags struct{ spam, ham bool }

func (f *trainFlags) addTo(c *cobra.Command) {
	c.Flags().BoolVar(&f.spam, wire.Spam, false, "train the messages as "+classLabels[wire.Spam])
	c.Flags().BoolVar(&f.ham, wire.Ham, false, "train the messages as "+classLabels[wire.Ham])
}

func (f *trainFlags) request() (client.TrainOptions, error) {
	switch {
	case f.spam == f.ham:
		return client.TrainOptions{}, cli.Usagef("specify either --spam or --ham")
	case f.spam:
		return client.TrainOptions{As: wire.Spam}, nil
	}
	return client.TrainOptions{As: wire.Ham}, nil
}

func filterTrain(a *cli.App) *cobra.Command {
	var class trainFlags
	var undo bool
	var ids []string
	var account string
	c := &cobra.Command{
		Use:   "train --spam|--ham [FILE|-...]",
		Short: "Train the spam classifier with spam or legitimate mail",
		Long: `Train the classifier with spam or legitimate mail (ham), so that all nodes recognize these
and similar messages. Train both kinds, because spam alone has little effect. Training a
message again replaces its earlier classification. FILE is a single message with headers,
or an mbox file. For a message in a queue, the quarantine or the trash, pass its queue ID
to --id.

Training applies to all accounts, or with --account to one customer. --undo reverses
training done in the last 60 days. Training also counts toward the reputation of an
authenticated sender's domain. It does not reach Rspamd, which does its own learning.

Exit code 3 means that there was nothing to train or undo.`,
		Example: `  bsmtpd filter train --spam junk.mbox
  bsmtpd filter train --ham --account jansen newsletter.eml
  bsmtpd filter train --ham --id 000000001G000
  bsmtpd filter train --spam --undo newsletter.eml`,
		Args: cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, args []string) error {
			req, err := class.request()
			if err != nil {
				return err
			}
			if len(args)+len(ids) == 0 {
				return cli.Usagef("specify message files, or stored messages with --id")
			}
			req.Back = undo
			if req.Account, err = cli.ParseLogin(account); err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			return train(a, c, cl, req, args, ids, func(id string, req client.TrainOptions) error { return cl.TrainMessage(c.Context(), id, req) })
		},
	}
	class.addTo(c)
	f := c.Flags()
	f.BoolVar(&undo, "undo", false, "undo earlier training with these messages")
	f.StringSliceVar(&ids, "id", nil, "queue IDs of stored messages, separated by commas")
	f.StringVar(&account, "account", "", "train for this account only")
	return c
}

// train trains the classifier with the messages in files, and calls trainByID for each of ids. An ID that is not
// found is reported and skipped.
func train(a *cli.App, c *cobra.Command, cl *client.Client, req client.TrainOptions, files, ids []string, trainByID func(id string, req client.TrainOptions) error) error {
	var total wire.Progress
	for _, id := range ids {
		total.Seen++
		switch err := trainByID(id, req); {
		case err == nil:
			total.Done++
		case mail.KindOf(err) == mail.NotFound:
			total.Missing++
			a.Note("%s: %s", output.Sanitize(id), output.Sanitize(err.Error()))
		default:
			return fmt.Errorf("%s: %w", id, errors.Join(err, partialTrainingError(total)))
		}
	}
	for _, name := range files {
		in, err := a.Open(name)
		if err != nil {
			return errors.Join(err, partialTrainingError(total))
		}
		p, err := cl.TrainFilter(c.Context(), client.SizedReader{Reader: in, Size: a.FileSize(name)}, name, req, func(p wire.Progress) {
			for _, text := range p.Errors {
				a.Note("%s: %s", output.Sanitize(name), output.Sanitize(text))
			}
		})
		in.Close()
		total.Seen, total.Done, total.Failed, total.Missing = total.Seen+p.Seen, total.Done+p.Done, total.Failed+p.Failed, total.Missing+p.Missing
		if err != nil {
			return fmt.Errorf("%s: %w", name, errors.Join(err, partialTrainingError(total)))
		}
	}
	return printTrainResult(a, req, &total)
}

// printTrainResult prints the totals and returns the error that determines the exit code.
func printTrainResult(a *cli.App, req client.TrainOptions, total *wire.Progress) error {
	total.Final = true
	text := output.Plural(total.Done, "message") + " trained as " + req.As
	if req.Back {
		text = req.As + " training undone for " + output.Plural(total.Done, "message")
	}
	switch {
	case total.Missing > 0 && req.Back:
		text += fmt.Sprintf("; %d not previously trained", total.Missing)
	case total.Missing > 0:
		text += fmt.Sprintf("; %d not found", total.Missing)
	}
	if err := a.PrintResult(total, "%s", text); err != nil {
		return err
	}
	switch {
	case total.Failed > 0:
		return fmt.Errorf("training failed for %s", output.Plural(total.Failed, "message"))
	case total.Done == 0:
		return cli.ErrNoMatch
	}
	return nil
}

// partialTrainingError reports how many messages were trained before a failure. It returns nil if none were.
func partialTrainingError(p wire.Progress) error {
	if p.Done == 0 {
		return nil
	}
	return fmt.Errorf("%s trained before this error; it is safe to repeat the command, because each message counts once", output.Plural(p.Done, "message"))
}
