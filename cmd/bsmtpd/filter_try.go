package main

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
	"bsmtpd/mail"
)

func filterCommand(a *app) *cobra.Command {
	return group("filter", "ask the filter about a message, and teach it", `The filter stands between the internet and customers' queues. What it does by which setting
is told in doc/filter.md.`, filterTry(a), filterTeach(a))
}

func filterTry(a *app) *cobra.Command {
	var q client.FilterTry
	c := &cobra.Command{
		Use:   "try FILE|-...",
		Short: "show what the filter would make of a message now",
		Long: `Show what the filter would make of a message if it came now, stage by stage. Nothing is
stored, delayed or remembered. Engines, DNS and block lists are asked; the customer's server
is not. A stage that would refuse the message does not end the trial.

The file is a message with its whole header, as a mail program saves it ("view source",
.eml), or a mailbox (mbox). Who has sent it to whom, and from where, is taken from the header
as far as that says it, and shown with a *. With --domain it is tried as mail for that
domain: for its recipient there in the header, or else for its postmaster.

MEMORY is what the node allocated while a stage was at work, and what the processes needed
that look into files. On a busy node other mail is in it, too: a stage never needs more.`,
		Example: `  bsmtpd filter try complaint.eml
  bsmtpd filter try complaint.eml --to info@jansen.example --from shop@example.net --client 192.0.2.7
  bsmtpd filter try complaint.eml --domain jansen.example
  bsmtpd mailbox show 000000001G000 | bsmtpd filter try -`,
		Args: atLeast("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			if q.To != "" && q.Domain != "" {
				return usagef("say --to or --domain, not both")
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			for i, name := range args {
				if err := a.tryFile(c, cl, name, q, i > 0); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
			return nil
		},
	}
	f := c.Flags()
	f.StringVar(&q.To, "to", "", "the recipient")
	f.StringVar(&q.Domain, "domain", "", "as mail for this customer's domain, instead of --to")
	f.StringVar(&q.From, "from", "", "the sender, as in MAIL FROM; <> for a notification")
	f.StringVar(&q.Client, "client", "", "address of the server that brings it")
	f.StringVar(&q.Helo, "helo", "", "what that server calls itself")
	return c
}

func (a *app) tryFile(c *cobra.Command, cl *client.Client, name string, q client.FilterTry, more bool) error {
	in, err := a.open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	for t, err := range cl.TryFilter(c.Context(), in, q) {
		if err != nil {
			return err
		}
		if a.json() {
			if err := a.line(t); err != nil {
				return err
			}
			continue
		}
		if more {
			fmt.Fprintln(a.out)
		}
		more = true
		if err := a.showTrial(name, &t); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) showTrial(name string, t *wire.FilterTrial) error {
	star := func(what, value string) string {
		if value != "" && slices.Contains(t.Guessed, what) {
			return value + " *"
		}
		return value
	}
	for _, line := range fold(harmless(name+": "+trialText(t)), a.textWidth()) {
		fmt.Fprintln(a.out, line)
	}
	fmt.Fprintln(a.out)
	p := a.sheet()
	p.line("from", star("from", t.From))
	p.line("to", star("to", t.To)+", account "+string(t.Account))
	if t.Client == "" {
		p.line("client", "not known: SPF and block lists say nothing; name it with --client")
	}
	p.line("client", star("client", t.Client))
	p.line("helo", star("helo", t.Helo))
	if err := p.end(); err != nil {
		return err
	}
	if len(t.Guessed) > 0 {
		fmt.Fprintln(a.out, "* as the message's header says it")
	}
	fmt.Fprintln(a.out)
	table := a.table("STAGE", ">TIME", ">MEMORY", ">SCORE", "FOUND")
	table.screen = a.textWidth()
	for _, s := range t.Stages {
		score := ""
		if s.Score != 0 {
			score = strconv.FormatFloat(s.Score, 'f', 1, 64)
		}
		found := s.Found
		if s.Reply != "" {
			found = append([]string{s.Reply}, found...)
		}
		table.row(s.Name, fmt.Sprintf("%.1f ms", float64(s.Took)/float64(time.Millisecond)), a.knownSize(s.Memory), score, strings.Join(found, "; "))
	}
	if err := table.end(); err != nil {
		return err
	}
	if t.Fields != "" && t.Verdict != "reject" && t.Verdict != "defer" {
		fmt.Fprintf(a.out, "\nIn front of the message would stand:\n\n")
		for line := range strings.Lines(t.Fields) {
			fmt.Fprintf(a.out, "  %s\n", strings.ReplaceAll(harmless(strings.ReplaceAll(strings.TrimRight(line, "\r\n"), "\t", "    ")), "\t", " "))
		}
	}
	return nil
}

// trialText is the answer in one line.
func trialText(t *wire.FilterTrial) string {
	what := map[string]string{"accept": "it is let in", "tag": "it is let in and marked as spam", "quarantine": "it goes to quarantine", "reject": "it is refused", "defer": "its sender is asked to come again"}[t.Verdict]
	if !t.Filtered {
		what = fmt.Sprintf(`the filter is off for account %s, so nobody looks at it; turn it on with "bsmtpd account set %[1]s --filtered", and see that "filtering" is on for the domain`, t.Account)
	} else {
		what += fmt.Sprintf(", score %.1f", t.Score)
	}
	if why := cmp.Or(t.Answer, t.Why); why != "" {
		what += ": " + why
	}
	if t.Reply != "" {
		return "the client would hear " + t.Reply + ". Without that, " + what
	}
	return what
}

// wanted says in words what a lesson is.
var wanted = map[string]string{wire.Spam: "unwanted", wire.Ham: "wanted"}

// lessonFlags say what messages were.
type lessonFlags struct{ spam, ham bool }

func (f *lessonFlags) add(c *cobra.Command) {
	c.Flags().BoolVar(&f.spam, wire.Spam, false, "they were "+wanted[wire.Spam])
	c.Flags().BoolVar(&f.ham, wire.Ham, false, "they were "+wanted[wire.Ham])
}

func (f *lessonFlags) lesson() (client.Lesson, error) {
	switch {
	case f.spam == f.ham:
		return client.Lesson{}, usagef("say --spam or --ham")
	case f.spam:
		return client.Lesson{As: wire.Spam}, nil
	}
	return client.Lesson{As: wire.Ham}, nil
}

func filterTeach(a *app) *cobra.Command {
	var as lessonFlags
	var back bool
	var ids []string
	var account string
	c := &cobra.Command{
		Use:   "teach --spam|--ham [FILE|-...]",
		Short: "tell the filter which messages were unwanted, and which were wanted",
		Long: `Tell the filter that messages were spam, or that they were wanted (ham). It knows them again,
and others that are like them, on all nodes. Teach both kinds: from spam alone it learns
little. A message counts once, as what was said last. A file is one message with its header,
or a mailbox (mbox); --id names a message that waits here, in a queue, in quarantine or in
the trash.

Lessons count for everybody's mail, or with --account for that customer's alone. --back takes
back what was taught by mistake in the last 60 days. Rspamd learns by itself: while it is in
use, this is not asked. Exit code 3: nothing was there to be taught or taken back.`,
		Example: `  bsmtpd filter teach --spam junk.mbox
  bsmtpd filter teach --ham --account jansen newsletter.eml
  bsmtpd filter teach --ham --id 000000001G000
  bsmtpd filter teach --spam --back newsletter.eml`,
		Args: cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, args []string) error {
			l, err := as.lesson()
			if err != nil {
				return err
			}
			if len(args)+len(ids) == 0 {
				return usagef("name files with messages, or waiting messages with --id")
			}
			l.Back = back
			if l.Account, err = parseLogin(account); err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			return a.teach(c, cl, l, args, ids, func(id string, l client.Lesson) error { return cl.TeachMessage(c.Context(), id, l) })
		},
	}
	as.add(c)
	f := c.Flags()
	f.BoolVar(&back, "back", false, "take it back: the same was taught before, by mistake")
	f.StringSliceVar(&ids, "id", nil, "a message that waits here; several with commas")
	f.StringVar(&account, "account", "", "for this customer's mail alone")
	return c
}

// teach teaches messages in files, and those with an ID by a call of their own. What is not there
// stops nothing.
func (a *app) teach(c *cobra.Command, cl *client.Client, l client.Lesson, files, ids []string, byID func(id string, l client.Lesson) error) error {
	var sum wire.Progress
	for _, id := range ids {
		sum.Seen++
		switch err := byID(id, l); {
		case err == nil:
			sum.Done++
		case mail.KindOf(err) == mail.NotFound:
			sum.Missing++
			a.note("%s: %s", harmless(id), harmless(err.Error()))
		default:
			return fmt.Errorf("%s: %w", id, errors.Join(err, a.taughtSoFar(sum)))
		}
	}
	for _, name := range files {
		in, err := a.open(name)
		if err != nil {
			return errors.Join(err, a.taughtSoFar(sum))
		}
		p, err := cl.TeachFilter(c.Context(), in, name, l, func(p wire.Progress) {
			for _, text := range p.Errors {
				a.note("%s: %s", harmless(name), harmless(text))
			}
		})
		in.Close()
		sum.Seen, sum.Done, sum.Failed, sum.Missing = sum.Seen+p.Seen, sum.Done+p.Done, sum.Failed+p.Failed, sum.Missing+p.Missing
		if err != nil {
			return fmt.Errorf("%s: %w", name, errors.Join(err, a.taughtSoFar(sum)))
		}
	}
	return a.taught(l, &sum)
}

// taught tells the sum and makes the exit code.
func (a *app) taught(l client.Lesson, sum *wire.Progress) error {
	sum.Final = true
	text := plural(sum.Done, "message") + " taught as " + l.As
	if l.Back {
		text = plural(sum.Done, "message") + " no longer taught as " + l.As
	}
	switch {
	case sum.Missing > 0 && l.Back:
		text += fmt.Sprintf("; %d not taught before", sum.Missing)
	case sum.Missing > 0:
		text += fmt.Sprintf("; %d not there", sum.Missing)
	}
	if err := a.say(sum, "%s", text); err != nil {
		return err
	}
	switch {
	case sum.Failed > 0:
		return fmt.Errorf("from %s nothing could be learned", plural(sum.Failed, "message"))
	case sum.Done == 0:
		return errNothing
	}
	return nil
}

// taughtSoFar says what need not be taught again; nil: nothing.
func (a *app) taughtSoFar(p wire.Progress) error {
	if p.Done == 0 {
		return nil
	}
	return fmt.Errorf("%s before it were taught; each counts once, so all may be taught again", plural(p.Done, "message"))
}
