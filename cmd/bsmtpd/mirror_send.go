package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

func mirrorSend(a *app) *cobra.Command {
	var ask wire.SendMirror
	var from, to string
	var stdin, noWait bool
	c := &cobra.Command{
		Use:   "send DOMAIN",
		Short: "send the mail of a period to the customer's server again",
		Long: `The period is that in which his server got the mail: --since the backup that he has restored,
--until the server failed. What still waits here, was sent again before, or was removed is left out,
so it does no harm to ask twice. The mail is queued as fast as it leaves, and half of the account's
room stays free for new mail. That goes on if this command is ended.`,
		Example: `  bsmtpd mirror send jansen.example --since 02:00 --until 16:00
  bsmtpd mirror send jansen.example --since yesterday --dry-run`,
		Args: exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if ask.Since, err = parseMoment("--since", from, time.Now(), false); err != nil {
				return err
			}
			if ask.Until, err = parseMoment("--until", to, time.Now(), true); err != nil {
				return err
			}
			if next := ask.Until.AddDate(0, 0, 1); !ask.Until.IsZero() && ask.Until.Before(ask.Since) && next.After(time.Now()) && !strings.ContainsAny(to, "-/ ") && strings.Contains(to, ":") {
				ask.Until = next // 02:00 to 16:00, said at noon
			}
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			return a.sendMirror(c.Context(), cl, name, ask, stdin, !noWait)
		},
	}
	s := c.Flags()
	s.StringVar(&from, "since", "", "from then on: 02:00, yesterday, 12h, \"2026-12-24 02:00\" (default: the oldest copy)")
	s.StringVar(&to, "until", "", "up to then (default: now)")
	s.BoolVar(&ask.Again, "again", false, "leave nothing out, though it may be there twice")
	s.BoolVar(&ask.DryRun, "dry-run", false, "only count; that needs no password")
	s.BoolVar(&stdin, "stdin", false, "read the password from standard input")
	s.BoolVar(&noWait, "no-wait", false, "do not wait until all is queued; \"bsmtpd mirror show\" tells how far it is")
	return c
}

func (a *app) sendMirror(ctx context.Context, cl *client.Client, name mail.Domain, ask wire.SendMirror, stdin, wait bool) error {
	trial := ask
	trial.DryRun = true
	count, err := cl.SendMirror(ctx, name, trial) // nobody types a password for nothing
	if err == nil && !ask.DryRun && count.Send > 0 {
		if ask.Password, err = a.mirrorPassword(name, stdin); err == nil {
			count, err = cl.SendMirror(ctx, name, ask)
		}
	}
	if err != nil {
		return err
	}
	a.note("mail that his server got from %s until %s", momentOr(ask.Since, "the oldest copy"), momentOr(ask.Until, "now"))
	if left := leftOut(&count); left != "" {
		a.note("%s", left)
	}
	switch {
	case ask.DryRun:
		return a.say(count, "would send %d again", count.Send)
	case count.Send == 0:
		return a.nothing("there is nothing to send again for %s in that period", name)
	case !wait:
		return a.say(count, "sending %d again; \"bsmtpd mirror show %s\" tells how far that is", count.Send, name)
	}
	s, err := a.followSending(ctx, cl, name)
	if err != nil {
		return err
	}
	if err := a.say(s, "%s", sendingWords(s)); err != nil || s.State == wire.SendingFinished && s.Done == s.Total {
		return err
	}
	return errors.New("not all was sent")
}

func (a *app) mirrorPassword(name mail.Domain, stdin bool) (string, error) {
	if stdin {
		return readSecret(a.in)
	}
	terminal, ok := a.in.(*os.File)
	if !ok || !isTerminal(a.in) {
		return "", usagef("there is nobody to ask for the password; use --stdin")
	}
	return a.unseen(terminal, "password of the mirror of "+string(name)+": ")
}

func momentOr(t time.Time, none string) string {
	if t.IsZero() {
		return none
	}
	return moment(t)
}

func leftOut(c *wire.MirrorCount) string {
	var parts []string
	for _, p := range []struct {
		n   int64
		why string
	}{{c.Waiting, "still waiting here"}, {c.SentBefore, "sent again before"}, {c.Removed, "removed from the queue"}} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", p.n, p.why))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return "left out: " + strings.Join(parts, ", ") + "; --again sends these, too"
}

// followSending waits for its end.
func (a *app) followSending(ctx context.Context, cl *client.Client, name mail.Domain) (*wire.MirrorSending, error) {
	meter := a.meter("queued")
	defer meter.end()
	for {
		m, err := cl.Mirror(ctx, name)
		switch {
		case err != nil:
			return nil, fmt.Errorf("it has begun, but how far it is cannot be told (\"bsmtpd mirror show %s\"): %w", name, err)
		case m.Sending == nil:
			return nil, fmt.Errorf("the mirror of %s was switched off meanwhile, or has another password", name)
		case m.Sending.State != wire.SendingRuns:
			return m.Sending, nil
		}
		meter.show(m.Sending.Done, m.Sending.Total)
		if err := host.Sleep(ctx, 2*meterEvery); err != nil {
			return nil, err
		}
	}
}

func sendingWords(s *wire.MirrorSending) string {
	text := fmt.Sprintf("%d of %d queued again", s.Done, s.Total)
	if s.TooLarge > 0 {
		text += fmt.Sprintf("; %d too large for the room of the account: raise its quota, and ask again", s.TooLarge)
	}
	if s.Unreadable > 0 {
		text += fmt.Sprintf("; %d past their time, or damaged", s.Unreadable)
	}
	switch s.State {
	case wire.SendingFinished:
		return text
	case wire.SendingRuns:
		return text + "; the rest follows as these leave"
	case wire.SendingStalled:
		return text + "; the account has no room for more: ask again when these have left"
	}
	return text + "; then its node stopped: ask again for the rest"
}
