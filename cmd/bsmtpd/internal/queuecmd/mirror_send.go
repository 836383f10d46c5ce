package queuecmd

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
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/mail"
)

func mirrorSend(a *cli.App) *cobra.Command {
	var req wire.SendMirror
	var since, until string
	var stdin, noWait bool
	c := &cobra.Command{
		Use:   "send DOMAIN",
		Short: "Resend mirrored mail to the customer's server",
		Long: `Resend mail that was delivered to the customer's server and then lost there. Set --since
to the time of the backup that the customer restored, and --until to the time the server
failed. Messages that are still queued, already resent or removed are skipped, so the
command is safe to repeat.

With --id, one message from the history is delivered again to its recipients in DOMAIN.

Messages are queued gradually, as earlier ones are delivered. They normally use at most
half of the account's unused quota, which leaves the rest for new mail. Resending continues
if you interrupt this command.`,
		Example: `  bsmtpd mirror send jansen.example --since 02:00 --until 16:00
  bsmtpd mirror send jansen.example --since yesterday --dry-run
  bsmtpd mirror send jansen.example --id 000000000S002`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if c.Flags().Changed("id") && (req.ID == "" || since != "" || until != "") {
				return cli.Usagef("--id needs the ID of a message, and cannot be combined with --since or --until")
			}
			if req.Since, err = cli.ParseTime("--since", since, time.Now(), false); err != nil {
				return err
			}
			if req.Until, err = cli.ParseTime("--until", until, time.Now(), true); err != nil {
				return err
			}
			if next := req.Until.AddDate(0, 0, 1); !req.Until.IsZero() && req.Until.Before(req.Since) && next.After(time.Now()) && !strings.ContainsAny(until, "-/ ") && strings.Contains(until, ":") {
				req.Until = next // at noon, "--since 02:00 --until 16:00" means today's 16:00
			}
			name, cl, err := a.DomainClient(args[0])
			if err != nil {
				return err
			}
			return sendMirror(c.Context(), a, cl, name, req, stdin, !noWait)
		},
	}
	s := c.Flags()
	s.StringVar(&since, "since", "", "start time, such as 02:00, yesterday, 12h or \"2026-12-24 02:00\" (default: the oldest copy)")
	s.StringVar(&until, "until", "", "end time (default: now)")
	s.StringVar(&req.ID, "id", "", "deliver only the message with this `ID` again (see \"bsmtpd history search\")")
	s.BoolVar(&req.Again, "again", false, "also resend messages that are still queued, already resent or removed (can cause duplicates)")
	s.BoolVar(&req.DryRun, "dry-run", false, "only count the messages (no password needed)")
	s.BoolVar(&stdin, "stdin", false, "read the password from standard input")
	s.BoolVar(&noWait, "no-wait", false, "do not wait until all mail is queued; \"bsmtpd mirror show\" shows the progress")
	return c
}

func sendMirror(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain, req wire.SendMirror, stdin, wait bool) error {
	dryRun := req
	dryRun.DryRun = true
	count, err := cl.SendMirror(ctx, name, dryRun) // prompt for the password only if there is mail to resend
	if err == nil && !req.DryRun && count.Send > 0 {
		if req.Password, err = readMirrorPassword(a, name, stdin); err == nil {
			count, err = cl.SendMirror(ctx, name, req)
		}
	}
	if err != nil {
		return err
	}
	if req.ID == "" {
		a.Note("selecting mail delivered to the customer's server from %s until %s", timestampOr(req.Since, "the oldest copy"), timestampOr(req.Until, "now"))
	}
	if skipped := formatSkippedCopies(&count); skipped != "" {
		a.Note("%s", skipped)
	}
	switch {
	case req.DryRun:
		return a.PrintResult(count, "messages that would be resent: %d", count.Send)
	case count.Send == 0 && req.ID != "":
		return a.NoMatch("message %s is already waiting for delivery", req.ID)
	case count.Send == 0:
		return a.NoMatch("no mail to resend for %s in that period", name)
	case !wait:
		return a.PrintResult(count, "messages being resent: %d; \"bsmtpd mirror show %s\" shows the progress", count.Send, name)
	}
	s, err := waitForResend(ctx, a, cl, name)
	if err != nil {
		return err
	}
	if err := a.PrintResult(s, "%s", formatResendProgress(s)); err != nil || s.State == wire.RedeliveryFinished && s.Done == s.Total {
		return err
	}
	return errors.New("some messages were not resent")
}

func readMirrorPassword(a *cli.App, name mail.Domain, stdin bool) (string, error) {
	if stdin {
		return cli.ReadPassword(a.In)
	}
	terminal, ok := a.In.(*os.File)
	if !ok || !output.IsTerminal(a.In) {
		return "", cli.Usagef("cannot prompt for the password without a terminal; use --stdin")
	}
	return a.ReadHidden(terminal, "mirror password for "+string(name)+": ")
}

func timestampOr(t time.Time, fallback string) string {
	if t.IsZero() {
		return fallback
	}
	return output.Timestamp(t)
}

func formatSkippedCopies(c *wire.MirrorCount) string {
	var parts []string
	for _, p := range []struct {
		n      int64
		reason string
	}{{c.Waiting, "still queued"}, {c.SentBefore, "already resent"}, {c.Removed, "removed from the queue"}} {
		if p.n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", p.n, p.reason))
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return "skipped: " + strings.Join(parts, ", ") + "; use --again to include them"
}

// waitForResend shows the progress of a resend until it stops, and returns its final state.
func waitForResend(ctx context.Context, a *cli.App, cl *client.Client, name mail.Domain) (*wire.MirrorRedelivery, error) {
	meter := a.Meter("queued")
	defer meter.Stop()
	for {
		m, err := cl.Mirror(ctx, name)
		switch {
		case err != nil:
			return nil, fmt.Errorf("resending started, but its progress is unavailable (try \"bsmtpd mirror show %s\"): %w", name, err)
		case m.Sending == nil:
			return nil, fmt.Errorf("the mirror for %s was disabled or its password was changed during resending", name)
		case m.Sending.State != wire.RedeliveryRunning:
			return m.Sending, nil
		}
		meter.Show(m.Sending.Done, m.Sending.Total)
		if err := host.Sleep(ctx, 2*output.MeterInterval); err != nil {
			return nil, err
		}
	}
}

func formatResendProgress(s *wire.MirrorRedelivery) string {
	text := fmt.Sprintf("%d of %d requeued", s.Done, s.Total)
	if s.TooLarge > 0 {
		text += fmt.Sprintf("; %d too large for the account's quota (raise it and resend)", s.TooLarge)
	}
	if s.Unreadable > 0 {
		text += fmt.Sprintf("; %d expired or damaged", s.Unreadable)
	}
	switch s.State {
	case wire.RedeliveryFinished:
		return text
	case wire.RedeliveryRunning:
		return text + "; the rest will follow as these are delivered"
	case wire.RedeliveryStalled:
		return text + "; not enough quota for the rest, so resend after these are delivered"
	}
	return text + "; the node stopped, so resend to queue the rest"
}
