package relaycmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/monitorcmd"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

const (
	maxComplaintBytes  = 128 << 10 // bytes of the file that are sent; the server stores at most half as many
	testPollInterval   = 200 * time.Millisecond
	relayedMessageWait = time.Minute // how long the command waits for an accepted test message to be relayed
	testTimeout        = 12 * time.Minute
)

func parseCaseNumber(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, cli.Usagef("invalid case number %q; see \"bsmtpd port25 list\"", text)
	}
	return n, nil
}

// withCase is like App.WithAccount for a command whose second argument is a case number. Its flag --reason, if any, is required.
func withCase(a *cli.App, run func(c *cobra.Command, args []string, cl *client.Client, login mail.Login, number int) error) cli.RunFunc {
	return func(c *cobra.Command, args []string) error {
		number, err := parseCaseNumber(args[1])
		if err != nil {
			return err
		}
		if reason, err := c.Flags().GetString("reason"); err == nil && reason == "" {
			return cli.Usagef("--reason is required; it is shown to the customer")
		}
		login, cl, err := a.AccountClient(args[0])
		if err != nil {
			return err
		}
		return run(c, args, cl, login, number)
	}
}

func formatCaseState(c *wire.Port25Case) string {
	if !c.Closed.IsZero() {
		return "closed"
	}
	cause := "was an open relay"
	switch {
	case c.Abused && c.Relays:
		cause = "complaint, open relay"
	case c.Abused:
		cause = "complaint"
	case c.Relays:
		cause = "open relay"
	case c.Listed:
		cause = "listed as an open relay"
	}
	text := fmt.Sprintf("%s; %s; waiting for the %s", cause, c.DescribeBlocks(), c.Turn)
	if c.Late {
		text += ", OVERDUE"
	}
	return text
}

func formatSessionFilter(s *wire.Port25Session) string {
	switch {
	case s.Failed != "":
		return "on " + s.NAS + "; filter update or disconnect FAILED: " + s.Failed
	case s.Filtered:
		return "on " + s.NAS + ", filtered"
	}
	return "on " + s.NAS
}

var testStateLabels = map[string]string{
	"wanted": "test pending", "running": "test running", "open": "OPEN RELAY", "closed": "not an open relay",
	"waiting": "test message accepted; waiting up to an hour for it to be relayed",
}

func formatRelayTest(t *wire.RelayTest) string {
	if t == nil {
		return "not tested"
	}
	text := cmp.Or(testStateLabels[t.State], "open relay test inconclusive: "+wire.InconclusiveReasons[t.Doubt]) + " (" + output.Timestamp(t.Since) + ")"
	if len(t.Lists) > 0 {
		text += "; listed by " + strings.Join(t.Lists, ", ")
	}
	return text
}

func printTranscript(a *cli.App, lines []wire.RelayTestLine) {
	for _, l := range lines {
		prefix := "    <- "
		if l.Ours {
			prefix = "    -> "
		} else if l.Wrong {
			prefix = "!!! <- "
		}
		a.Println(prefix + output.Sanitize(l.Text))
	}
}

func port25Show(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show LOGIN [CASE]",
		Short:   "Show a customer's port 25 status or the details of a case",
		Example: "  bsmtpd port25 show jansen\n  bsmtpd port25 show jansen 1",
		Args:    cobra.MatchAll(cli.OneOrMoreArgs("LOGIN"), cli.OptionalArgs("LOGIN", "CASE")),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			if len(args) == 2 {
				return showCase(c.Context(), a, cl, login, args[1])
			}
			record, err := cl.Port25Status(c.Context(), login)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(record)
			}
			s := a.Sheet()
			s.Line("account", string(login))
			s.Line("line", map[bool]string{true: "home", false: "business"}[record.Home])
			for _, item := range record.Servers {
				s.WrappedLine("address", fmt.Sprintf("%s: port 25 is %s; %s", item.Address, map[bool]string{true: "open", false: "closed"}[item.Open], formatRelayTest(item.Test)))
			}
			for _, x := range record.Exceptions {
				text := fmt.Sprintf("%s (%s) is %s; requested by %s at %s: %s", x.Address, x.Ground, cli.ExceptionNames.Name(formatExceptionState(&x, record.Cases)), x.AskedBy, output.Timestamp(x.Asked), x.Why)
				if x.Reason != "" {
					text += fmt.Sprintf("; decided by %s at %s: %s", x.DecidedBy, output.Timestamp(x.Decided), x.Reason)
				}
				s.WrappedLine("exception", text)
				for _, q := range x.Questions {
					s.WrappedLine("question", fmt.Sprintf("by %s at %s: %s", q.AskedBy, output.Timestamp(q.Asked), q.Text))
					if q.Answer != "" {
						s.WrappedLine("answer", fmt.Sprintf("by %s at %s: %s", q.AnsweredBy, output.Timestamp(q.Answered), q.Answer))
					}
				}
			}
			for _, item := range record.Cases {
				s.WrappedLine(fmt.Sprint("case ", item.Number), cmp.Or(item.Address, "entire account")+": "+formatCaseState(&item))
			}
			for _, item := range record.Sessions {
				s.WrappedLine("session", item.ID+" "+formatSessionFilter(&item))
			}
			return s.Flush()
		}),
	}
}

func showCase(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, arg string) error {
	number, err := parseCaseNumber(arg)
	if err != nil {
		return err
	}
	c, err := cl.Case(ctx, login, number)
	if err != nil {
		return err
	}
	if a.JSON() {
		return a.PrintJSON(c)
	}
	s := a.Sheet()
	s.Line("case", fmt.Sprintf("%d of account %s", c.Number, login))
	s.Line(a.Label("address", "about"), cmp.Or(c.Address, "entire account"))
	s.Line("opened", output.Timestamp(c.Opened))
	if c.Closed.IsZero() {
		s.Line("state", formatCaseState(&c))
		s.Line("due", output.Timestamp(c.Due))
		if l := c.LineClosure; l != nil {
			s.WrappedLine("line", fmt.Sprintf("closed %s by %s: %s", output.Timestamp(l.At), l.By, l.Reason))
		}
	} else {
		s.WrappedLine("closed", fmt.Sprintf("%s by %s: %s", output.Timestamp(c.Closed), c.ClosedBy, c.Reason))
	}
	if err := s.Flush(); err != nil || a.CSV() {
		return err
	}
	for _, n := range c.Notes {
		a.Printf("\n%s, %s, by %s\n", cli.CaseNoteNames.Name(n.Kind), output.Timestamp(n.At), output.Sanitize(n.By))
		for line := range strings.Lines(n.Text) {
			a.Println("    " + output.Sanitize(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    ")))
		}
		if printTranscript(a, n.Dialogue); len(n.Lists) > 0 {
			a.Println("    listed by " + output.Sanitize(strings.Join(n.Lists, ", ")))
		}
	}
	return nil
}

func port25Test(a *cli.App) *cobra.Command {
	var req wire.PutRelayTest
	var noWait bool
	c := &cobra.Command{
		Use:   "test LOGIN ADDRESS",
		Short: "Run an open relay test on a customer's server",
		Long: `Run an open relay test on a customer's server and show the SMTP transcript. If the server
is an open relay, it is blocked and the customer is notified.

To unblock a server that has been fixed, first have the customer remove the spam from its
queue. Otherwise, the spam is sent when the block is lifted. Then test again with
--queue-emptied. If the server passes, its abuse case is closed and the block is lifted. A
case that includes a complaint stays open until you run "bsmtpd port25 close".`,
		Example: "  bsmtpd port25 test jansen 192.0.2.10\n  bsmtpd port25 test jansen 192.0.2.10 --queue-emptied",
		Args:    cli.ExactArgs("LOGIN", "ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			ip, err := netip.ParseAddr(args[1])
			if err != nil {
				return cli.Usagef("%q is not an IP address", args[1])
			}
			req.Address = ip.Unmap().String()
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if err := cl.TestRelay(c.Context(), login, req); err != nil {
				return err
			}
			if noWait {
				return a.PrintResult(req, "test requested; for the result, run: bsmtpd port25 show %s", login)
			}
			return waitForRelayTest(c.Context(), a, cl, login, req.Address)
		},
	}
	c.Flags().BoolVar(&req.QueueEmptied, "queue-emptied", false, "confirm that the customer has removed the spam from their server's queue")
	c.Flags().BoolVar(&noWait, "no-wait", false, "do not wait for the result")
	return c
}

// waitForRelayTest waits for an open relay test and prints its result. If the server accepts the test message, it
// waits only relayedMessageWait, not the full hour that relaying may take.
func waitForRelayTest(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, address string) error {
	for deadline := time.Now().Add(testTimeout); ; {
		record, err := cl.Port25Status(ctx, login)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(record.Servers, func(s wire.Port25Server) bool { return s.Address == address && s.Test != nil })
		if i < 0 {
			return fmt.Errorf("%s no longer belongs to account %s", address, login)
		}
		t := record.Servers[i].Test
		if relayDeadline := time.Now().Add(relayedMessageWait); t.State == "waiting" && relayDeadline.Before(deadline) {
			deadline = relayDeadline
		}
		if inSession := t.State == "open" && len(t.Dialogue) == 0; (t.IsRunning() || inSession) && time.Now().Before(deadline) {
			if err := host.Sleep(ctx, testPollInterval); err != nil {
				return err
			}
			continue
		}
		if a.JSON() {
			return a.PrintJSON(record.Servers[i])
		}
		printTranscript(a, t.Dialogue)
		a.Printf("%s: %s\n", address, output.Sanitize(formatRelayTest(t)))
		for _, c := range record.Cases {
			if c.Closed.IsZero() {
				a.Printf("case %d is open: %s\n", c.Number, formatCaseState(&c))
			}
		}
		return nil
	}
}

func port25Complaint(a *cli.App) *cobra.Command {
	var req wire.PutPort25Complaint
	var force bool
	c := &cobra.Command{
		Use:   "complaint LOGIN FILE",
		Short: "Record an abuse complaint, block the customer and test their server",
		Long: `Record a complaint about a customer's server. The complaint opens an abuse case, or is
added to the open case for that IP address. Port 25 is blocked immediately, and outbound
mail is deferred, until you run "bsmtpd port25 close". Without --address, the case and its
blocks cover the whole account.

FILE contains the complaint, including the full headers of the reported message ("-" reads
standard input). Only operators can read the complaint. If the headers show that another
customer sent the message, this command fails unless you use --force. To find out who sent
it, run "bsmtpd header check FILE".`,
		Example: "  bsmtpd port25 complaint jansen complaint.eml --address 192.0.2.10",
		Args:    cli.ExactArgs("LOGIN", "FILE"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			f, err := a.Open(args[1])
			if err != nil {
				return err
			}
			defer f.Close()
			data, err := io.ReadAll(io.LimitReader(textfile.NewDecoder(f), monitorcmd.MaxSavedBytes))
			if err != nil {
				return fmt.Errorf("%s: %w", args[1], err)
			}
			if sender := findSendingAccount(c.Context(), cl, data); sender != "" && sender != login && !force {
				return fmt.Errorf(`the message in %s was sent by customer %s, not by %s, so nothing was blocked; see "bsmtpd header check %[1]s", or use --force to block %[3]s`, args[1], sender, login)
			}
			req.Text = string(data[:min(len(data), maxComplaintBytes)])
			abuseCase, err := cl.Complain(c.Context(), login, req)
			if err != nil {
				return err
			}
			if abuseCase.IsTruncated() {
				a.Note("the complaint is too long and was truncated")
			}
			return a.PrintResult(abuseCase, "case %d of account %s: %s", abuseCase.Number, login, formatCaseState(&abuseCase))
		}),
	}
	c.Flags().StringVar(&req.Address, "address", "", "IP address of the server (default: block the entire account and run no test)")
	c.Flags().BoolVar(&force, "force", false, "block even if the history shows that another customer sent the message")
	return c
}

// findSendingAccount returns the customer who sent the reported message, as "bsmtpd header check" does, or "" if
// there is none. It ignores errors, because a failed lookup must not prevent the block.
func findSendingAccount(ctx context.Context, cl *client.Client, complaint []byte) mail.Login {
	msg, err := monitorcmd.ReadSavedMessage(bytes.NewReader(complaint))
	if err != nil {
		return ""
	}
	result, err := msg.Verify(func(f wire.HeaderFields) (wire.HeaderCheck, error) { return cl.CheckHeader(ctx, f) })
	if err != nil {
		return ""
	}
	return result.Sender
}

func port25Comment(a *cli.App) *cobra.Command {
	var req wire.PutPort25Note
	c := &cobra.Command{
		Use:     "comment LOGIN CASE TEXT",
		Short:   "Write to the customer about an abuse case, or record their reply",
		Example: "  bsmtpd port25 comment jansen 1 \"Which computer has 10.0.0.7?\"\n  bsmtpd port25 comment jansen 1 \"It had a virus.\" --answer",
		Args:    cli.ExactArgs("LOGIN", "CASE", "TEXT"),
		RunE: withCase(a, func(c *cobra.Command, args []string, cl *client.Client, login mail.Login, number int) error {
			req.Text = args[2]
			if err := cl.CommentOnCase(c.Context(), login, number, req); err != nil {
				return err
			}
			return a.PrintResult(req, "comment added to case %d", number)
		}),
	}
	c.Flags().BoolVar(&req.Customer, "answer", false, "record the text as the customer's reply")
	return c
}

func port25Close(a *cli.App) *cobra.Command {
	var req wire.ClosePort25Case
	c := &cobra.Command{
		Use:   "close LOGIN CASE --reason TEXT",
		Short: "Close an abuse case and lift its blocks",
		Long: "Close an abuse case and lift its blocks. First check that the customer has emptied their\n" +
			"server's queue: any spam left in it is sent as soon as the blocks are lifted.",
		Example: `  bsmtpd port25 close jansen 1 --reason "the virus is gone, and the queue is empty"`,
		Args:    cli.ExactArgs("LOGIN", "CASE"),
		RunE: withCase(a, func(c *cobra.Command, args []string, cl *client.Client, login mail.Login, number int) error {
			var warnings []string
			if err := cl.CollectWarnings(&warnings).CloseCase(c.Context(), login, number, req); err != nil {
				return withForceHint(err)
			}
			if len(warnings) > 0 {
				defer a.Warn(warnings...)
				return a.PrintResult(req, "case %d closed", number)
			}
			return a.PrintResult(req, "case %d closed and its blocks lifted", number)
		}),
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "reason, shown to the customer and recorded in the audit log")
	c.Flags().BoolVar(&req.Anyway, "force", false, "close even if the server was an open relay and has not passed a test since")
	return c
}
