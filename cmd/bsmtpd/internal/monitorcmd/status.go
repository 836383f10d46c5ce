package monitorcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
)

// StatusCommand returns "bsmtpd status".
func StatusCommand(a *cli.App) *cobra.Command {
	all := false
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the server status",
		Long: `Show the server status. --all shows the same information as the portal's dashboard:
problems and how to fix them, queued mail by reason, mail traffic, and all nodes.

Exit code 1 means that the server is not ready or, with --all, that a problem was found.`,
		Example: `  bsmtpd status
  bsmtpd status --all
  bsmtpd status -o json | jq .messages`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if all {
				return runOverview(c.Context(), a)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			s, err := cl.Status(c.Context())
			if err != nil {
				return err
			}
			cluster := fetchCluster(c.Context(), cl)
			s.Warnings = append(s.Warnings, clockWarnings(&cluster)...)
			if a.JSON() {
				err = a.PrintJSON(s)
			} else {
				err = showStatus(a, &s, &cluster)
			}
			if err == nil && !s.Ready {
				return fmt.Errorf("the server is not ready: %s", strings.Join(s.Reasons, "; "))
			}
			return err
		},
	}
	c.Flags().BoolVar(&all, "all", false, "show the health of the whole system, with suggested fixes")
	return c
}

func showStatus(a *cli.App, s *wire.Status, cluster *wire.Cluster) error {
	now := time.Now()
	p := a.Sheet()
	p.Line("node", s.Node)
	p.Line("version", s.Version)
	if s.Protocol != 0 {
		p.Line("protocol", fmt.Sprint(s.Protocol))
	}
	p.Line("rollback", output.RollbackWindow(now, s.Rollback))
	p.Line("started", output.Since(now, s.Started))
	p.Line("leader", s.Leader)
	p.Line("ready", output.YesNo(s.Ready))
	for _, r := range s.Reasons {
		p.Line(p.Label("  reason", "  because"), r)
	}
	for _, w := range s.Warnings {
		p.Line("WARNING", w)
	}
	p.Line("WARNING", unhealthyNodesWarning(cluster))
	showSandbox(p, s.Confinement)
	p.Line(p.Label("queued", "waiting"), formatQueued(s))
	p.Line("in mailboxes", formatStored(s))
	p.Line(p.Label("active", "at work"), fmt.Sprint(s.Active))
	p.Line("failing", fmt.Sprint(s.Failing))
	if s.Refused > 0 {
		p.Line(p.Label("rejecting", "refused"), output.Plural(s.Refused, "queue")+` whose server rejects all mail; see "bsmtpd queue summary"`)
	}
	p.Line("held", formatHeld(s))
	if s.Suspensions > 0 {
		p.Line("suspensions", fmt.Sprintf(`%d; see "bsmtpd delivery list"`, s.Suspensions))
	}
	for i := range s.Rules {
		p.WrappedLine(fmt.Sprint("rule ", s.Rules[i].ID), queuecmd.FormatRule(&s.Rules[i]))
	}
	showUnmatchedLogins(p, s.UnmatchedLogins, now)
	p.Line("last sweep", output.Since(now, s.Sweep))
	p.Line("restorable", formatRecovery(s.Recovery, now))
	p.Line("encryption", s.Encryption.String())
	return p.Flush()
}

// formatRecovery says what could be restored if all nodes were lost. It returns "" if r is nil.
func formatRecovery(r *wire.Recovery, now time.Time) string {
	switch {
	case r == nil:
		return ""
	case r.Restorable == nil:
		return "no backup"
	}
	b := r.Restorable
	text := b.String() + ", " + output.Duration(max(0, now.Sub(b.At))) + " old"
	if b.Key != "" {
		text += ", key " + b.Key
	}
	if b.Checked.IsZero() {
		text += ", if you still have it"
	}
	return text
}

// showUnmatchedLogins lists the user names in recent login events that match no account.
func showUnmatchedLogins(p *output.Sheet, logins []wire.UnmatchedLogin, now time.Time) {
	for _, l := range logins {
		p.Line("unknown login", strings.Join(slices.DeleteFunc([]string{l.Name, l.Address, l.NAS, output.Since(now, l.At)}, func(s string) bool { return s == "" }), ", "))
	}
	if len(logins) > 0 {
		p.Line("  advice", "to assign a name: bsmtpd account set LOGIN --add-radius-name NAME")
	}
}

func showSandbox(p *output.Sheet, c *wire.Sandbox) {
	if c == nil {
		p.Line(p.Label("sandbox", "confined"), c.State())
		return
	}
	p.Line(p.Label("sandbox", "confined"), c.State()+": "+c.ActiveFeatures())
	for _, warning := range c.MissingFeatures() {
		p.Line(p.Label("  warning", "  but"), warning)
	}
}

// fetchCluster returns the cluster's status, which has no members if it is unavailable.
func fetchCluster(ctx context.Context, cl *client.Client) wire.Cluster {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	s, _ := cl.Cluster(ctx) // a standalone server has none
	return s
}

// clockWarnings names the members whose clocks are wrong.
func clockWarnings(s *wire.Cluster) (warnings []string) {
	for _, m := range s.Members {
		if skew, isWrong := m.ClockSkew(); isWrong {
			warnings = append(warnings, fmt.Sprintf("the clock of %s is off by %s; check that NTP is running on it", m.Node, skew))
		}
	}
	return warnings
}

// unhealthyNodesWarning names the other cluster members that are unreachable or not accepting mail. It returns ""
// if there are none.
func unhealthyNodesWarning(s *wire.Cluster) string {
	var unreachable, unready []string
	for _, m := range s.Members {
		switch {
		case !m.Reachable:
			unreachable = append(unreachable, m.Node)
		case !m.Ready && m.Node != s.Node:
			unready = append(unready, m.Node)
		}
	}
	var out []string
	if len(unreachable) > 0 {
		out = append(out, "no response from "+strings.Join(unreachable, ", "))
	}
	if len(unready) > 0 {
		out = append(out, "not accepting mail on "+strings.Join(unready, ", "))
	}
	if len(out) == 0 {
		return ""
	}
	return strings.Join(out, "; ") + `; see "bsmtpd status --all"`
}

// formatQueued summarizes the mail that is awaiting delivery.
func formatQueued(s *wire.Status) string {
	return fmt.Sprintf("%s in %s, %s", output.Plural(s.Messages-s.MailboxMessages, "message"), output.Plural(s.Queues-s.Mailboxes, "queue"), output.Size(s.Bytes-s.MailboxBytes))
}

// formatStored summarizes the mail stored in mailboxes, or returns "" if there is none.
func formatStored(s *wire.Status) string {
	if s.Mailboxes == 0 {
		return ""
	}
	return fmt.Sprintf("%s in %s, %s", output.Plural(s.MailboxMessages, "message"), output.Plural(s.Mailboxes, "account"), output.Size(s.MailboxBytes))
}

// formatHeld summarizes held messages and queues, counted as in "bsmtpd queue summary".
func formatHeld(s *wire.Status) string {
	text := output.Plural(s.HeldMessages, "message")
	if s.Held > 0 {
		text += ", " + output.Plural(s.Held, "whole queue")
	}
	return text
}
