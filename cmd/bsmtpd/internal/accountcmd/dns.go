package accountcmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// DNSCommand returns "bsmtpd dns".
func DNSCommand(a *cli.App) *cobra.Command {
	return cli.Group("dns", "Monitor the DNS records of customer domains", "",
		dnsStatus(a), dnsList(a), dnsCheck(a), dnsSend(a), dnsSkip(a), dnsRecheck(a))
}

func dnsStatus(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show DNS monitoring progress and pending notifications",
		Long: `Show the progress of the current scan of customers' DNS records, the number of
misconfigured domains, and whether notifications to their owners are on hold. The exit
code is 1 if monitoring is not running or held notifications are waiting for "bsmtpd dns
send" or "bsmtpd dns skip".`,
		Example: "  bsmtpd dns status",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			s, err := cl.DNSStatus(c.Context())
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(s)
			} else if s.Off == "" {
				a.Printf("scan           %s\ndomains        %d wrong, %d unconfirmed, %d unknown\nnotifications  %d pending, %d sent in the last day, hold threshold %d\n",
					formatScanProgress(&s), s.Wrong, s.Doubted, s.Unknown, s.Waiting, s.Sent, s.Most)
			}
			switch {
			case s.Off != "" || s.Trouble != "":
				return errors.New("DNS monitoring is not running: " + s.Off + s.Trouble)
			case s.Held:
				return errors.New(`notifications are on hold because their number suggests a problem on the provider's side; review "bsmtpd dns list", then run "bsmtpd dns send" or "bsmtpd dns skip"`)
			}
			return err
		}),
	}
}

func formatScanProgress(s *wire.DNSStatus) string {
	switch {
	case s.Began.IsZero():
		return "starting soon"
	case s.Done:
		return fmt.Sprintf("checked %s, finished %s", output.Plural(s.Looked, "domain"), output.Timestamp(s.Ended))
	}
	return fmt.Sprintf("checked %d of %s, started %s", s.Looked, output.Plural(s.Domains, "domain"), output.Timestamp(s.Began))
}

func dnsList(a *cli.App) *cobra.Command {
	var account, state string
	c := &cobra.Command{
		Use:   "list",
		Short: "List domains with incorrect or unverified DNS records",
		Long: `List domains with incorrect or unverified DNS records, sorted by account. The states are:

  wrong         a second check confirmed that a record is incorrect
  unconfirmed   one check found an incorrect record, and the second is pending
  unknown       the DNS resolvers did not respond, or gave different answers
  removed       the domain was removed from its account, and the owner is not yet notified`,
		Example: "  bsmtpd dns list\n  bsmtpd dns list --state wrong --account jansen",
		Args:    cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			login, err := cli.ParseLogin(account)
			if err != nil {
				return err
			}
			if state == "unconfirmed" {
				state = "doubted" // the value that the API uses
			}
			if !slices.Contains([]string{"", "wrong", "doubted", "unknown", "removed"}, state) {
				return cli.Usagef("--state %s: use wrong, unconfirmed, unknown or removed", state)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			list := cli.List[wire.DNSDomain]{
				Columns: []string{
					"DOMAIN", "ACCOUNT", "STATE", "SINCE", a.Label("NOTIFICATION", "LETTER"),
					a.Label("PROBLEM", "WHAT"),
				},
				Row: func(t *output.Table, d wire.DNSDomain) {
					t.Row(string(d.Domain), string(d.Login), a.DisplayName(cli.DNSStateNames, d.State),
						output.Timestamp(d.Since),
						a.DisplayName(cli.DNSNoticeNames, formatNoticeState(&d)), formatDNSFaults(&d))
				},
				Empty: `no matching domains; run "bsmtpd dns status" to check that monitoring is running`,
			}
			return list.Print(a, cl.DNSDomains(c.Context(), login, state, client.Page{}))
		},
	}
	c.Flags().StringVar(&account, "account", "", "show only this account's domains")
	c.Flags().StringVar(&state, "state", "", "filter by state: wrong, unconfirmed, unknown or removed")
	return c
}

// formatNoticeState returns the state of the customer's DNS notification for a domain.
func formatNoticeState(d *wire.DNSDomain) string {
	switch {
	case d.News == "skipped":
		return "dropped"
	case d.News != "":
		return d.News
	case d.Told.IsZero():
		return "-"
	}
	return "sent " + output.Timestamp(d.Told)
}

func formatDNSFaults(d *wire.DNSDomain) string {
	var reasons []string
	for _, f := range d.Faults {
		if !slices.Contains(reasons, f.Why) {
			reasons = append(reasons, f.Why)
		}
	}
	return cmp.Or(strings.Join(reasons, "; "), "-")
}

func dnsCheck(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN",
		Short: "Compare a domain's DNS records with the expected values",
		Long: `Look up all monitored DNS records of a domain and show the actual and expected values. The
result is not stored and no notification is sent. The exit code is 1 if a record is
incorrect or cannot be verified.

The DMARC record is checked too, but only as advice: it never affects the exit code.`,
		Example: "  bsmtpd dns check jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, name mail.Domain) error {
			d, err := cl.DNSDomain(c.Context(), name, true)
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(d)
			} else {
				showDNS(a, &d)
			}
			hasState := func(state string) bool {
				return slices.ContainsFunc(d.Live, func(r wire.DNSRecord) bool { return r.State == state })
			}
			switch {
			case len(d.Live) == 0:
				return fmt.Errorf(`%s is not monitored: check that its account is active, and see "bsmtpd dns status"; you can still use "bsmtpd domain check"`, name)
			case hasState("wrong"):
				return fmt.Errorf("the DNS records of %s are incorrect", name)
			case hasState("unknown"):
				return fmt.Errorf("cannot verify all DNS records of %s; try again later", name)
			}
			return err
		}),
	}
}

func showDNS(a *cli.App, d *wire.DNSDomain) {
	a.Printf("%s (account %s)\n", idn.Display(string(d.Domain)), d.Login)
	for _, r := range d.Live {
		showDNSRecord(a, cli.DNSStateNames.Name(r.State), r.Topic, r.Name, r.Why)
		printValues := func(title string, values []string) {
			if len(values) == 0 && r.State == "wrong" {
				values = []string{"(none)"}
			}
			showDNSValues(a, title, values...)
		}
		printValues("found", r.Found)
		printValues("expected", r.Wanted)
		if r.Topic == "mx" && len(r.Wanted) > 0 {
			printValues("", []string{"(in a zone file, each name needs a trailing dot)"})
		}
	}
	if d.DMARC != nil {
		showDMARC(a, d.DMARC)
	}
	if !d.Since.IsZero() {
		a.Printf("monitoring state: %s since %s; notification: %s\n", cli.DNSStateNames.Name(d.State), output.Timestamp(d.Since), cli.DNSNoticeNames.Name(formatNoticeState(d)))
	}
}

func showDMARC(a *cli.App, c *wire.DMARCCheck) {
	state := "advice" // also after a failed lookup, because "unknown" stands for exit code 1
	if c.Applies() {
		state = "correct"
	}
	showDNSRecord(a, state, "dmarc", c.Name, c.Why)
	showDNSValues(a, "found", c.Found...)
	if c.Suggested != nil {
		showDNSValues(a, "suggested", c.Suggested.Text)
	}
}

func showDNSRecord(a *cli.App, state, topic, name, why string) {
	a.Printf("  %-7s  %-5s %s\n", state, topic, strings.TrimSuffix(output.Sanitize(name+": "+why), ": "))
}

func showDNSValues(a *cli.App, title string, values ...string) {
	for _, v := range values {
		a.Printf("%17s%-9s  %s\n", "", title, output.Sanitize(v))
		title = ""
	}
}

func dnsSend(a *cli.App) *cobra.Command {
	return dnsNoticeCommand(a, "send", "be sent", &cobra.Command{
		Short: "Release DNS notifications that are on hold",
		Long: `Send all pending notifications about customers' DNS records. bsmtpd holds these
notifications when their number exceeds the daily limit (dnswatch.max_daily_notifications), because
errors in so many domains suggest a fault on your side.

Each domain is checked again (about one domain per second) before its owner is notified.
Notifications about problems found later can be held again. On a terminal, the command
shows the number of notifications and asks for confirmation.`,
		Example: `  bsmtpd dns send --reason "all domains need to add mx3"`,
	})
}

func dnsSkip(a *cli.App) *cobra.Command {
	return dnsNoticeCommand(a, "skip", "be discarded", &cobra.Command{
		Short: "Discard pending DNS notifications",
		Long: `Discard all pending notifications about customers' DNS records, including those released
by "bsmtpd dns send" but not yet sent. The domains stay in "bsmtpd dns list", and an owner
is notified when their domain's check result next changes. On a terminal, the command asks
for confirmation.`,
		Example: `  bsmtpd dns skip --reason "they have been like that for years"`,
	})
}

// dnsNoticeCommand completes c as a command that sends or discards the pending DNS notifications.
func dnsNoticeCommand(a *cli.App, action, outcome string, c *cobra.Command) *cobra.Command {
	req := wire.DNSAction{Action: action}
	c.Use, c.Args = action, cli.ExactArgs()
	cli.AddReasonFlag(c, &req.Reason)
	c.RunE = a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
		s, err := cl.DNSStatus(c.Context())
		if err != nil {
			return err
		}
		notices := s.Waiting
		if action == "skip" {
			notices += s.Leaving
		}
		summary := fmt.Sprintf("%s will %s", output.Plural(notices, "pending notification"), outcome)
		if s.Off == "" && output.IsTerminal(a.In) {
			if a.Note("%s", summary); !a.Confirm() {
				return a.NoMatch("canceled")
			}
		}
		if err := cl.DecideDNS(c.Context(), req); err != nil {
			return err
		}
		return a.PrintResult(map[string]any{"action": action, "letters": notices}, "%s", summary)
	})
	return c
}

func dnsRecheck(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "recheck",
		Short:   "Recheck all domains, for example after a configuration fix",
		Example: "  bsmtpd dns recheck",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			if err := cl.DecideDNS(c.Context(), wire.DNSAction{Action: "round"}); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"action": "round"}, "a new scan will start within minutes; to check progress, run: bsmtpd dns status")
		}),
	}
}
