package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

func statusCommand(a *app) *cobra.Command {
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
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if all {
				return a.overview(c.Context())
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			s, err := cl.Status(c.Context())
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(s)
			} else {
				now := time.Now()
				p := a.sheet()
				p.line("node", s.Node)
				p.line("version", s.Version)
				p.line("started", since(now, s.Started))
				p.line("leader", s.Leader)
				p.line("ready", yesNo(s.Ready))
				for _, r := range s.Reasons {
					p.line(p.label("  reason", "  because"), r)
				}
				for _, w := range s.Warnings {
					p.line("WARNING", w)
				}
				p.line("WARNING", a.silentNodes(c.Context(), cl))
				tellConfinement(p, s.Confinement)
				p.line(p.label("queued", "waiting"), waitingLine(&s))
				p.line("in mailboxes", mailboxLine(&s))
				p.line(p.label("active", "at work"), fmt.Sprint(s.Active))
				p.line("failing", fmt.Sprint(s.Failing))
				if s.Refused > 0 {
					p.line(p.label("rejecting", "refused"), plural(s.Refused, "queue")+` whose server rejects all mail; see "bsmtpd queue summary"`)
				}
				p.line("held", heldLine(&s))
				for i := range s.Rules {
					p.folded(fmt.Sprint("rule ", s.Rules[i].ID), ruleLine(&s.Rules[i]))
				}
				p.line("last sweep", since(now, s.Sweep))
				p.line("encryption", s.Encryption.String())
				err = p.end()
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

func tellConfinement(p *sheet, c *wire.Confinement) {
	if c == nil {
		p.line(p.label("sandbox", "confined"), c.Word())
		return
	}
	p.line(p.label("sandbox", "confined"), c.Word()+": "+c.Has())
	for _, lack := range c.Lacks() {
		p.line(p.label("  warning", "  but"), lack)
	}
}

// silentNodes names the members of the cluster that do not answer or take no mail, the one that was asked
// excepted; empty: there is none, or nobody can tell.
func (a *app) silentNodes(ctx context.Context, cl *client.Client) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	s, err := cl.Cluster(ctx)
	if err != nil {
		return ""
	}
	var silent, unready []string
	for _, m := range s.Members {
		switch {
		case !m.Reachable:
			silent = append(silent, m.Node)
		case !m.Ready && m.Node != s.Node:
			unready = append(unready, m.Node)
		}
	}
	var out []string
	if len(silent) > 0 {
		out = append(out, "no response from "+strings.Join(silent, ", "))
	}
	if len(unready) > 0 {
		out = append(out, "not accepting mail on "+strings.Join(unready, ", "))
	}
	if len(out) == 0 {
		return ""
	}
	return strings.Join(out, "; ") + `; see "bsmtpd status --all"`
}

// waitingLine counts what is still to be handed on.
func waitingLine(s *wire.Status) string {
	return fmt.Sprintf("%s in %s, %s", plural(s.Messages-s.MailboxMessages, "message"), plural(s.Queues-s.Mailboxes, "queue"), size(s.Bytes-s.MailboxBytes))
}

// mailboxLine counts what has arrived, and stays until its customers delete it; empty: nothing.
func mailboxLine(s *wire.Status) string {
	if s.Mailboxes == 0 {
		return ""
	}
	return fmt.Sprintf("%s in %s, %s", plural(s.MailboxMessages, "message"), plural(s.Mailboxes, "account"), size(s.MailboxBytes))
}

// heldLine counts what is held as "bsmtpd queue summary" shows it.
func heldLine(s *wire.Status) string {
	text := plural(s.HeldMessages, "message")
	if s.Held > 0 {
		text += ", " + plural(s.Held, "whole queue")
	}
	return text
}
