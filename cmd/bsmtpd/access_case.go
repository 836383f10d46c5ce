package main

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
		return 0, usagef("%q is not the number of a case; \"bsmtpd access list\" has them", text)
	}
	return n, nil
}

var closureWords = map[string]string{"port": "port 25 closed", "filter": "line filtered", "relay": "mail to the world put off"}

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
	text := fmt.Sprintf("%s; %s; the %s's turn", what, strings.Join(blocks, ", "), c.Turn)
	if c.Late {
		text += ", LATE"
	}
	return text
}

func filterText(s *wire.AccessSession) string {
	switch {
	case s.Failed != "":
		return "at " + s.NAS + "; its filter was NOT changed: " + s.Failed
	case s.Filtered:
		return "at " + s.NAS + ", has the filter"
	}
	return "at " + s.NAS
}

var testWords = map[string]string{
	"wanted": "a test is about to begin", "running": "a test runs", "open": "an OPEN RELAY", "closed": "relays for no stranger",
	"waiting": "has taken a message of the test, which has an hour to arrive",
}

func testText(t *wire.AccessTest) string {
	if t == nil {
		return "not tested"
	}
	text := cmp.Or(testWords[t.State], "not known whether it relays: "+wire.AccessDoubts[t.Doubt]) + " (" + moment(t.Since) + ")"
	if len(t.Lists) > 0 {
		text += "; listed by " + strings.Join(t.Lists, ", ")
	}
	return text
}

func (a *app) dialogue(lines []wire.AccessLine) {
	for _, l := range lines {
		mark := "    <- "
		if l.Ours {
			mark = "    -> "
		} else if l.Wrong {
			mark = "!!! <- "
		}
		fmt.Fprintln(a.out, mark+harmless(l.Text))
	}
}

func accessShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "show LOGIN [CASE]",
		Short:   "show what is open and closed for a customer, or all that a case holds",
		Example: "  bsmtpd access show jansen\n  bsmtpd access show jansen 1",
		Args:    cobra.MatchAll(atLeast("LOGIN"), atMost("LOGIN", "CASE")),
		RunE: func(c *cobra.Command, args []string) error {
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			if len(args) == 2 {
				return a.showCase(c.Context(), cl, login, args[1])
			}
			of, err := cl.Access(c.Context(), login)
			if err != nil {
				return err
			}
			if a.json() {
				return a.line(of)
			}
			s := a.sheet()
			s.line("account", string(login))
			s.line("line", map[bool]string{true: "home", false: "business"}[of.Home])
			for _, one := range of.Servers {
				s.folded("address", fmt.Sprintf("%s: port 25 is %s; %s", one.Address, map[bool]string{true: "open", false: "closed"}[one.Open], testText(one.Test)))
			}
			for _, x := range of.Exceptions {
				text := fmt.Sprintf("%s (%s) is %s; %s asked %s: %s", x.Address, x.Ground, exceptionText(&x, of.Cases), x.AskedBy, moment(x.Asked), x.Why)
				if x.Reason != "" {
					text += fmt.Sprintf("; %s decided %s: %s", x.DecidedBy, moment(x.Decided), x.Reason)
				}
				s.folded("exception", text)
			}
			for _, one := range of.Cases {
				s.folded(fmt.Sprint("case ", one.Number), cmp.Or(one.Address, "the whole account")+": "+caseText(&one))
			}
			for _, one := range of.Sessions {
				s.folded("session", one.ID+" "+filterText(&one))
			}
			return s.end()
		},
	}
}

func (a *app) showCase(ctx context.Context, cl *client.Client, login mail.Login, text string) error {
	number, err := caseNumber(text)
	if err != nil {
		return err
	}
	c, err := cl.Case(ctx, login, number)
	if err != nil {
		return err
	}
	if a.json() {
		return a.line(c)
	}
	s := a.sheet()
	s.line("case", fmt.Sprintf("%d of account %s", c.Number, login))
	s.line("about", cmp.Or(c.Address, "the whole account"))
	s.line("opened", moment(c.Opened))
	if c.Closed.IsZero() {
		s.line("state", caseText(&c))
		s.line("due", moment(c.Due))
	} else {
		s.folded("closed", fmt.Sprintf("%s by %s: %s", moment(c.Closed), c.ClosedBy, c.Reason))
	}
	if err := s.end(); err != nil || a.csv() {
		return err
	}
	for _, n := range c.Notes {
		fmt.Fprintf(a.out, "\n%s, %s, by %s\n", n.Kind, moment(n.At), harmless(n.By))
		for line := range strings.Lines(n.Text) {
			fmt.Fprintln(a.out, "    "+harmless(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    ")))
		}
		if a.dialogue(n.Dialogue); len(n.Lists) > 0 {
			fmt.Fprintln(a.out, "    listed by "+harmless(strings.Join(n.Lists, ", ")))
		}
	}
	return nil
}

func accessTest(a *app) *cobra.Command {
	var put wire.PutAccessTest
	var leave bool
	c := &cobra.Command{
		Use:   "test LOGIN ADDRESS",
		Short: "test whether a customer's server relays for strangers",
		Long: `Test whether a customer's server relays for strangers, and show the dialogue. A server that
does is blocked, and the customer gets a letter.

With --queue-emptied, a test that finds the server closed lifts its block, unless there was
a complaint. Ask the customer first: spam that waits in his own queue leaves then.`,
		Example: "  bsmtpd access test jansen 192.0.2.10\n  bsmtpd access test jansen 192.0.2.10 --queue-emptied",
		Args:    exactly("LOGIN", "ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			ip, err := netip.ParseAddr(args[1])
			if err != nil {
				return usagef("%q is no IP address", args[1])
			}
			put.Address = ip.Unmap().String()
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			if err := cl.TestRelay(c.Context(), login, put); err != nil {
				return err
			}
			if leave {
				return a.say(put, "asked; the result: bsmtpd access show %s", login)
			}
			return a.watchTest(c.Context(), cl, login, put.Address)
		},
	}
	c.Flags().BoolVar(&put.QueueEmptied, "queue-emptied", false, "the customer has taken the spam out of his server's queue")
	c.Flags().BoolVar(&leave, "no-wait", false, "do not wait for the result")
	return c
}

// watchTest waits for a result, but not for the hour that a message may take.
func (a *app) watchTest(ctx context.Context, cl *client.Client, login mail.Login, address string) error {
	for end := time.Now().Add(testLongest); ; {
		of, err := cl.Access(ctx, login)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(of.Servers, func(s wire.AccessServer) bool { return s.Address == address && s.Test != nil })
		if i < 0 {
			return fmt.Errorf("%s is not an address of account %s any more", address, login)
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
		if a.json() {
			return a.line(of.Servers[i])
		}
		a.dialogue(t.Dialogue)
		fmt.Fprintf(a.out, "%s: %s\n", address, harmless(testText(t)))
		for _, c := range of.Cases {
			if c.Closed.IsZero() {
				fmt.Fprintf(a.out, "case %d is open: %s\n", c.Number, caseText(&c))
			}
		}
		return nil
	}
}

func accessComplaint(a *app) *cobra.Command {
	var put wire.PutAccessComplaint
	var anyway bool
	c := &cobra.Command{
		Use:   "complaint LOGIN FILE",
		Short: "block a customer for abuse, and then test his server",
		Long: `Open a case with a complaint, or add one to the case that is open. Port 25 is closed and mail
to the world is put off at once, until "bsmtpd access close". FILE has the complaint with all
headers ("-": standard input); the customer can read it. "bsmtpd header check FILE" tells
whose message it was; if that is another customer, nobody is blocked without --anyway.`,
		Example: "  bsmtpd access complaint jansen complaint.eml --address 192.0.2.10",
		Args:    exactly("LOGIN", "FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			f, err := a.open(args[1])
			if err != nil {
				return err
			}
			defer f.Close()
			text, err := io.ReadAll(io.LimitReader(textfile.Text(f), maxSaved))
			if err != nil {
				return fmt.Errorf("%s: %w", args[1], err)
			}
			if sender := senderOf(c.Context(), cl, text); sender != "" && sender != login && !anyway {
				return fmt.Errorf(`the message in %s was sent by customer %s, not by %s, so nobody is blocked; see "bsmtpd header check %[1]s", or say --anyway if you mean %[3]s`, args[1], sender, login)
			}
			put.Text = string(text[:min(len(text), complaintBytes)])
			one, err := cl.Complain(c.Context(), login, put)
			if err != nil {
				return err
			}
			if one.Cut() {
				a.note("the complaint is long: only its beginning is kept")
			}
			return a.say(one, "case %d of account %s: %s", one.Number, login, caseText(&one))
		},
	}
	c.Flags().StringVar(&put.Address, "address", "", "of the server; without it the whole account is blocked, and nothing is tested")
	c.Flags().BoolVar(&anyway, "anyway", false, "though the history says that another customer has sent the message")
	return c
}

// senderOf is the customer whom "header check" finds; empty: none. That it cannot look keeps no block back.
func senderOf(ctx context.Context, cl *client.Client, complaint []byte) mail.Login {
	letter, err := readSaved(bytes.NewReader(complaint))
	if err != nil {
		return ""
	}
	is, err := letter.judge(func(f wire.HeaderFields) (wire.HeaderCheck, error) { return cl.CheckHeader(ctx, f) })
	if err != nil {
		return ""
	}
	return is.Sender
}

func accessWrite(a *app) *cobra.Command {
	var put wire.PutAccessNote
	c := &cobra.Command{
		Use:     "write LOGIN CASE TEXT",
		Short:   "write to the customer in a case, or note what he has answered",
		Example: "  bsmtpd access write jansen 1 \"Which computer has 10.0.0.7?\"\n  bsmtpd access write jansen 1 \"It had a virus.\" --answer",
		Args:    exactly("LOGIN", "CASE", "TEXT"),
		RunE: func(c *cobra.Command, args []string) error {
			number, err := caseNumber(args[1])
			if err != nil {
				return err
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			put.Text = args[2]
			if err := cl.WriteInCase(c.Context(), login, number, put); err != nil {
				return err
			}
			return a.say(put, "it stands in case %d", number)
		},
	}
	c.Flags().BoolVar(&put.Customer, "answer", false, "these are the customer's words")
	return c
}

func accessClose(a *app) *cobra.Command {
	var put wire.CloseAccessCase
	c := &cobra.Command{
		Use:     "close LOGIN CASE --reason TEXT",
		Short:   "end an investigation, and lift its blocks",
		Long:    "End an investigation, and lift its blocks. Ask the customer first whether he has emptied\nhis server's queue: spam that waits there leaves now.",
		Example: `  bsmtpd access close jansen 1 --reason "the virus is gone, and the queue is empty"`,
		Args:    exactly("LOGIN", "CASE"),
		RunE: func(c *cobra.Command, args []string) error {
			number, err := caseNumber(args[1])
			if err != nil {
				return err
			}
			if put.Reason == "" {
				return usagef("say the --reason; the customer reads it")
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			if err := cl.CloseCase(c.Context(), login, number, put); err != nil {
				if strings.HasSuffix(err.Error(), " anyway") { // the server's words are for the page, too
					return fmt.Errorf("%w, with --anyway", err)
				}
				return err
			}
			return a.say(put, "case %d is closed, and its blocks are lifted", number)
		},
	}
	c.Flags().StringVar(&put.Reason, "reason", "", "for the customer, and the audit")
	c.Flags().BoolVar(&put.Anyway, "anyway", false, "though the server was found open, and no test has found it closed since")
	return c
}
