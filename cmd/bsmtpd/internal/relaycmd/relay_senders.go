package relaycmd

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func relaySenders(a *cli.App) *cobra.Command {
	var since string
	var limit int
	c := &cobra.Command{
		Use:   "senders",
		Short: "Show the top senders compared with their usual volume",
		Long: `Show the customer servers that send the most mail, both outbound and to other customers.
Each server authorized by IP address counts as a separate sender. All of an account's
servers that use SMTP AUTH count as one sender.

Senders are sorted by their number of recipients since the --since time. Suspect
(throttled) and unsafe (blocked) senders come first, if they sent mail in that period.
Below the table are suggested commands for the first sender. The columns include:

  USUAL     recipients in the sender's busiest hour of the previous four weeks
  REJECTED  attempts stopped by bsmtpd's limits or checks; not counted in other columns
  BOUNCED   messages that bounced, for example after a remote server rejected them`,
		Example: `  bsmtpd relay senders
  bsmtpd relay senders --since yesterday --limit 5`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			from, err := cli.ParseTime("--since", since, time.Now(), false)
			if err != nil {
				return err
			}
			if limit <= 0 {
				limit = math.MaxInt32
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			report, err := cl.RelaySenders(c.Context(), from, limit)
			if err != nil {
				return err
			}
			if report.Partial {
				a.Note("incomplete results: too much mail to count; use a shorter period, such as --since 10m")
			}
			defer a.NoteMore(report.Left > 0)
			if a.JSON() {
				for _, s := range report.Senders {
					if err := a.PrintJSON(s); err != nil {
						return err
					}
				}
				return nil
			}
			return showSenders(a, &report)
		},
	}
	c.Flags().StringVar(&since, "since", "1h", "start time, such as 2h, yesterday, 14:30 or 2026-12-24")
	c.Flags().IntVar(&limit, "limit", 20, "maximum number of senders (0 for all)")
	return c
}

func showSenders(a *cli.App, report *wire.RelaySenders) error {
	if len(report.Senders) == 0 {
		a.Note("no outbound customer mail since %s", output.Timestamp(report.Since))
		return nil
	}
	t := a.Table("ACCOUNT", "SERVER", ">MESSAGES", ">RECIPIENTS", ">USUAL", a.Label(">REJECTED", ">REFUSED"),
		a.Label(">BOUNCED", ">RETURNED"), ">HELD", "STATUS")
	for _, s := range report.Senders {
		usual := "new"
		if s.Usual > 0 {
			usual = fmt.Sprint(s.Usual)
		}
		t.Row(string(s.Account), strings.Join(s.Servers, ", "), fmt.Sprint(s.Messages), fmt.Sprint(s.Recipients), usual,
			fmt.Sprint(s.Refused), fmt.Sprint(s.Returned), fmt.Sprint(s.Held), s.Status)
	}
	if err := t.Flush(); err != nil || a.CSV() {
		return err
	}
	if report.Left > 0 {
		a.Printf("and %s\n", output.Plural(report.Left, "more sender"))
	}
	printSenderCommands(a, &report.Senders[0], report.Since)
	return nil
}

// printSenderCommands suggests follow-up commands for a sender, from inspecting its mail to blocking it.
func printSenderCommands(a *cli.App, s *wire.RelaySender, since time.Time) {
	server := output.Sanitize(s.Servers[0])
	if len(s.Servers) > 1 {
		server = "SERVER"
	}
	setCommand := fmt.Sprintf("bsmtpd relay server set %s %s ", s.Account, server)
	a.Note("mail from this account: bsmtpd history search --account %s --sent --since %q", s.Account, since.Local().Format("2006-01-02 15:04"))
	if s.Client != "" {
		a.Note("mail from this IP:      bsmtpd history search --client %s --since %q", s.Client, since.Local().Format("2006-01-02 15:04"))
	}
	if s.Status != "unsafe" {
		a.Note("throttle the server:    %ssuspect --reason TEXT", setCommand)
		a.Note("block it and hold mail: %sunsafe --reason TEXT", setCommand)
	} else {
		a.Note("unblock the server:     %ssafe --reason TEXT", setCommand)
	}
	switch {
	case s.Status == "unsafe", s.Held > 0:
		a.Note("list its held mail:     bsmtpd queue list --state hold --sent --account %s", s.Account)
	case s.Client != "":
		a.Note("hold its queued mail:   bsmtpd queue hold --client %s", s.Client)
	}
}
