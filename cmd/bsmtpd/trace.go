package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func traceCommand(a *app) *cobra.Command {
	var q wire.TraceQuery
	c := &cobra.Command{
		Use:   "trace",
		Short: "Trace live SMTP sessions for a client, an account or an address",
		Long: `Trace live SMTP sessions on all nodes, including those that use TLS: inbound mail, relay
submissions, deliveries to customers, and outbound deliveries. If you combine --client,
--account and --address, all must match. A session that first matches at AUTH, MAIL or
RCPT is shown from its beginning.

Each line shows the time, node and session number. "C:" marks the SMTP client (this
server, during a delivery) and "S:" the SMTP server. Credentials and unrecognized
commands are redacted, as is the reply text for both. Message data is shown only as a size.
Tracing never delays mail; if this command cannot keep up, lines are dropped and counted.

The trace ends on Ctrl-C or when --for or --count is reached. Exit code 3 means that no
session matched.`,
		Example: `  bsmtpd trace --account jansen
  bsmtpd trace --client 192.0.2.0/24 --count 1
  bsmtpd trace --address info@jansen.example --for 10m -o json`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			switch {
			case q.Client+q.Account+q.Address == "":
				return usagef("specify the sessions to trace with --client, --account or --address")
			case q.Sessions < 0:
				return usagef("--count %d: use 1 or more", q.Sessions)
			case a.csv():
				return usagef("-o csv is not supported by this command; use -o json")
			}
			return a.trace(c.Context(), q)
		},
	}
	c.Flags().StringVar(&q.Client, "client", "", "match this IP address or network of the remote client or server")
	c.Flags().StringVar(&q.Account, "account", "", "match sessions in which this account sends, authenticates or receives mail")
	c.Flags().StringVar(&q.Address, "address", "", "match this sender or recipient address or domain")
	c.Flags().StringVar(&q.For, "for", "1h", "stop after this time (at most 24h)")
	c.Flags().IntVar(&q.Sessions, "count", 0, "stop after this many sessions have ended")
	return c
}

func (a *app) trace(ctx context.Context, q wire.TraceQuery) error {
	cl, err := a.client()
	if err != nil {
		return err
	}
	seen := false
	for l, err := range cl.Trace(ctx, q) {
		if ctx.Err() != nil { // Ctrl-C is how it usually ends
			break
		}
		if err == nil {
			err = a.traceLine(&l)
		}
		if err != nil {
			return err
		}
		seen = seen || l.Session != 0
	}
	if !seen {
		return a.nothing("no matching sessions")
	}
	return nil
}

func (a *app) traceLine(l *wire.TraceLine) error {
	if a.json() {
		if err := a.line(l); err != nil {
			return err
		}
		return a.out.Flush()
	}
	who := l.Node
	if l.Session != 0 {
		who = fmt.Sprintf("%s/%d", l.Node, l.Session)
	}
	fmt.Fprintf(a.out, "%s %s %s %s\n", l.At.Local().Format("15:04:05.000"), harmless(who), l.Mark(), harmless(l.Text))
	return a.out.Flush()
}
