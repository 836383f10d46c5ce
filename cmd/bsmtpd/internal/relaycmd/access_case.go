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
	complaintBytes = 128 << 10 // that are sent of a file; the server keeps the first half
	testLook       = 200 * time.Millisecond
	testWait       = time.Minute // for a message that was taken, while somebody watches
	testLongest    = 12 * time.Minute
)

func caseNumber(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, cli.Usagef("invalid case number %q; see \"bsmtpd port25 list\"", text)
	}
	return n, nil
}

var closureWords = map[string]string{"port": "port 25 closed", "filter": "line filtered", "relay": "outbound mail deferred"}

func caseText(c *wire.AccessCase) string {
	if !c.Closed.IsZero() {
		return "closed"
	}
	what := "was an open relay"
	switch {
	case c.Abused && c.Relays:
		what = "complaint, open relay"
	case c.Abused:
		what = "complaint"
	case c.Relays:
		what = "open relay"
	}
	var blocks []string
	for _, b := range c.Blocks {
		blocks = append(blocks, cmp.Or(closureWords[b], b))
	}
	text := fmt.Sprintf("%s; %s; waiting for the %s", what, strings.Join(blocks, ", "), c.Turn)
	if c.Late {
		text += ", OVERDUE"
	}
	return text
}

func filterText(s *wire.AccessSession) string {
	switch {
	case s.Failed != "":
		return "on " + s.NAS + "; filter update FAILED: " + s.Failed
	case s.Filtered:
		return "on " + s.NAS + ", filtered"
	}
	return "on " + s.NAS
}

var testWords = map[string]string{
	"wanted": "test pending", "running": "test running", "open": "OPEN RELAY", "closed": "not an open relay",
	"waiting": "test message accepted; waiting up to an hour for it to be relayed",
}

func testText(t *wire.AccessTest) string {
	if t == nil {
		return "not tested"
	}
	text := cmp.Or(testWords[t.State], "open relay test inconclusive: "+wire.AccessDoubts[t.Doubt]) + " (" + output.Timestamp(t.Since) + ")"
	if len(t.Lists) > 0 {
		text += "; listed by " + strings.Join(t.Lists, ", ")
	}
	return text
}

func dialogue(a *cli.App, lines []wire.AccessLine) {
	for _, l := range lines {
		mark := "    <- "
		if l.Ours {
			mark = "    -> "
		} else if l.Wrong {
			mark = "!!! <- "
		}
		fmt.Fprintln(a.Out, mark+output.Sanitize(l.Text))
	}
}

func accessShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show LOGIN [CASE]",
		Short:   "Show a customer's port 25 status or the details of a case",
		Example: "  bsmtpd port25 show jansen\n  bsmtpd port25 show jansen 1",
		Args:    cobra.MatchAll(cli.OneOrMoreArgs("LOGIN"), cli.OptionalArgs("LOGIN", "CASE")),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			if len(args) == 2 {
				return showCase(c.Context(), a, cl, login, args[1])
			}
			of, err := cl.Access(c.Context(), login)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(of)
			}
			s := a.Sheet()
			s.Line("account", string(login))
			s.Line("line", map[bool]string{true: "home", false: "business"}[of.Home])
			for _, one := range of.Servers {
				s.Wrapped("address", fmt.Sprintf("%s: port 25 is %s; %s", one.Address, map[bool]string{true: "open", false: "closed"}[one.Open], testText(one.Test)))
			}
			for _, x := range of.Exceptions {
				text := fmt.Sprintf("%s (%s) is %s; requested by %s at %s: %s", x.Address, x.Ground, cli.ExceptionNames.Name(exceptionText(&x, of.Cases)), x.AskedBy, output.Timestamp(x.Asked), x.Why)
				if x.Reason != "" {
					text += fmt.Sprintf("; decided by %s at %s: %s", x.DecidedBy, output.Timestamp(x.Decided), x.Reason)
				}
				s.Wrapped("exception", text)
			}
			for _, one := range of.Cases {
				s.Wrapped(fmt.Sprint("case ", one.Number), cmp.Or(one.Address, "entire account")+": "+caseText(&one))
			}
			for _, one := range of.Sessions {
				s.Wrapped("session", one.ID+" "+filterText(&one))
			}
			return s.End()
		}),
	}
}

func showCase(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, text string) error {
	number, err := caseNumber(text)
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
		s.Line("state", caseText(&c))
		s.Line("due", output.Timestamp(c.Due))
	} else {
		s.Wrapped("closed", fmt.Sprintf("%s by %s: %s", output.Timestamp(c.Closed), c.ClosedBy, c.Reason))
	}
	if err := s.End(); err != nil || a.CSV() {
		return err
	}
	for _, n := range c.Notes {
		fmt.Fprintf(a.Out, "\n%s, %s, by %s\n", cli.CaseNoteNames.Name(n.Kind), output.Timestamp(n.At), output.Sanitize(n.By))
		for line := range strings.Lines(n.Text) {
			fmt.Fprintln(a.Out, "    "+output.Sanitize(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    ")))
		}
		if dialogue(a, n.Dialogue); len(n.Lists) > 0 {
			fmt.Fprintln(a.Out, "    listed by "+output.Sanitize(strings.Join(n.Lists, ", ")))
		}
	}
	return nil
}

func accessTest(a *cli.App) *cobra.Command {
	var put wire.PutAccessTest
	var leave bool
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
			put.Address = ip.Unmap().String()
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if err := cl.TestRelay(c.Context(), login, put); err != nil {
				return err
			}
			if leave {
				return a.PrintResult(put, "test requested; for the result, run: bsmtpd port25 show %s", login)
			}
			return watchTest(c.Context(), a, cl, login, put.Address)
		},
	}
	c.Flags().BoolVar(&put.QueueEmptied, "queue-emptied", false, "confirm that the customer has removed the spam from their server's queue")
	c.Flags().BoolVar(&leave, "no-wait", false, "do not wait for the result")
	return c
}

// watchTest waits for a result, but not for the hour that a message may take.
func watchTest(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, address string) error {
	for end := time.Now().Add(testLongest); ; {
		of, err := cl.Access(ctx, login)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(of.Servers, func(s wire.AccessServer) bool { return s.Address == address && s.Test != nil })
		if i < 0 {
			return fmt.Errorf("%s no longer belongs to account %s", address, login)
		}
		t := of.Servers[i].Test
		if soon := time.Now().Add(testWait); t.State == "waiting" && soon.Before(end) {
			end = soon
		}
		if talks := t.State == "open" && len(t.Dialogue) == 0; (t.UnderWay() || talks) && time.Now().Before(end) {
			if err := host.Sleep(ctx, testLook); err != nil {
				return err
			}
			continue
		}
		if a.JSON() {
			return a.PrintJSON(of.Servers[i])
		}
		dialogue(a, t.Dialogue)
		fmt.Fprintf(a.Out, "%s: %s\n", address, output.Sanitize(testText(t)))
		for _, c := range of.Cases {
			if c.Closed.IsZero() {
				fmt.Fprintf(a.Out, "case %d is open: %s\n", c.Number, caseText(&c))
			}
		}
		return nil
	}
}

func accessComplaint(a *cli.App) *cobra.Command {
	var put wire.PutAccessComplaint
	var anyway bool
	c := &cobra.Command{
		Use:   "complaint LOGIN FILE",
		Short: "Record an abuse complaint, block the customer and test their server",
		Long: `Record a complaint about a customer's server. The complaint opens an abuse case, or is
added to the open case for that IP address. Port 25 is blocked immediately, and outbound
mail is deferred, until you run "bsmtpd port25 close". Without --address, the case and its
blocks cover the whole account.

FILE contains the complaint, including the full headers of the reported message ("-" reads
standard input). The customer can read the complaint. If the headers show that another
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
			text, err := io.ReadAll(io.LimitReader(textfile.NewDecoder(f), monitorcmd.MaxSavedBytes))
			if err != nil {
				return fmt.Errorf("%s: %w", args[1], err)
			}
			if sender := senderOf(c.Context(), cl, text); sender != "" && sender != login && !anyway {
				return fmt.Errorf(`the message in %s was sent by customer %s, not by %s, so nothing was blocked; see "bsmtpd header check %[1]s", or use --force to block %[3]s`, args[1], sender, login)
			}
			put.Text = string(text[:min(len(text), complaintBytes)])
			one, err := cl.Complain(c.Context(), login, put)
			if err != nil {
				return err
			}
			if one.Cut() {
				a.Note("the complaint is too long and was truncated")
			}
			return a.PrintResult(one, "case %d of account %s: %s", one.Number, login, caseText(&one))
		}),
	}
	c.Flags().StringVar(&put.Address, "address", "", "IP address of the server (default: block the entire account and run no test)")
	c.Flags().BoolVar(&anyway, "force", false, "block even if the history shows that another customer sent the message")
	return c
}

// senderOf is the customer whom "header check" finds; empty: none. That it cannot look keeps no block back.
func senderOf(ctx context.Context, cl *client.Client, complaint []byte) mail.Login {
	letter, err := monitorcmd.ReadSavedMessage(bytes.NewReader(complaint))
	if err != nil {
		return ""
	}
	is, err := letter.Verify(func(f wire.HeaderFields) (wire.HeaderCheck, error) { return cl.CheckHeader(ctx, f) })
	if err != nil {
		return ""
	}
	return is.Sender
}

func accessWrite(a *cli.App) *cobra.Command {
	var put wire.PutAccessNote
	c := &cobra.Command{
		Use:     "comment LOGIN CASE TEXT",
		Short:   "Write to the customer about an abuse case, or record their reply",
		Example: "  bsmtpd port25 comment jansen 1 \"Which computer has 10.0.0.7?\"\n  bsmtpd port25 comment jansen 1 \"It had a virus.\" --answer",
		Args:    cli.ExactArgs("LOGIN", "CASE", "TEXT"),
		RunE: func(c *cobra.Command, args []string) error {
			number, err := caseNumber(args[1])
			if err != nil {
				return err
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			put.Text = args[2]
			if err := cl.WriteInCase(c.Context(), login, number, put); err != nil {
				return err
			}
			return a.PrintResult(put, "comment added to case %d", number)
		},
	}
	c.Flags().BoolVar(&put.Customer, "answer", false, "record the text as the customer's reply")
	return c
}

func accessClose(a *cli.App) *cobra.Command {
	var put wire.CloseAccessCase
	c := &cobra.Command{
		Use:   "close LOGIN CASE --reason TEXT",
		Short: "Close an abuse case and lift its blocks",
		Long: "Close an abuse case and lift its blocks. First check that the customer has emptied their\n" +
			"server's queue: any spam left in it is sent as soon as the blocks are lifted.",
		Example: `  bsmtpd port25 close jansen 1 --reason "the virus is gone, and the queue is empty"`,
		Args:    cli.ExactArgs("LOGIN", "CASE"),
		RunE: func(c *cobra.Command, args []string) error {
			number, err := caseNumber(args[1])
			if err != nil {
				return err
			}
			if put.Reason == "" {
				return cli.Usagef("--reason is required; it is shown to the customer")
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if err := cl.CloseCase(c.Context(), login, number, put); err != nil {
				if strings.HasSuffix(err.Error(), " anyway") { // the server's words are for the page, too
					return fmt.Errorf("%w with --force", err)
				}
				return err
			}
			return a.PrintResult(put, "case %d closed and its blocks lifted", number)
		},
	}
	c.Flags().StringVar(&put.Reason, "reason", "", "reason, shown to the customer and recorded in the audit log")
	c.Flags().BoolVar(&put.Anyway, "force", false, "close even if the server was an open relay and has not passed a test since")
	return c
}
