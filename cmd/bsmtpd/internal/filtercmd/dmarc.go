package filtercmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

const dmarcDisabled = "DMARC reports are disabled; set filter.dmarc_reports to a sender address"

// DMARCCommand returns "bsmtpd dmarc".
func DMARCCommand(a *cli.App) *cobra.Command {
	return cli.Group("dmarc", "List and send DMARC aggregate reports", `If filter.dmarc_reports is set, bsmtpd sends a daily report to each domain that requests
one. See doc/howto/dmarc-reports.md.`, dmarcList(a), dmarcSend(a))
}

// dmarcLine is one item of "dmarc list": a report and the node that holds it.
type dmarcLine struct {
	Node string `json:"node"`
	wire.DMARCReport
}

func dmarcList(a *cli.App) *cobra.Command {
	var domain string
	c := &cobra.Command{
		Use:   "list",
		Short: "List pending and recently sent DMARC reports",
		Long: `List the reports of all nodes for today and the last three days, with a line for each
destination. A report is pending until it is queued for delivery, skipped or expired.`,
		Example: "  bsmtpd dmarc list\n  bsmtpd dmarc list --domain shop.example",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			reports, err := cl.DMARCReports(c.Context(), domain)
			if err != nil {
				return err
			}
			list := cli.List[dmarcLine]{
				Columns: []string{"DAY (UTC)", "NODE", "DOMAIN", "MESSAGES", "TO", "STATE", "DETAIL"},
				Row:     dmarcRows,
				Empty:   "no DMARC reports",
			}
			err = list.Print(a, func(yield func(dmarcLine, error) bool) {
				for _, n := range reports.Nodes {
					for _, r := range n.Reports {
						if !yield(dmarcLine{n.Node, r}, nil) {
							return
						}
					}
				}
			})
			return errors.Join(err, noteDMARCNodes(a, reports.Nodes))
		}),
	}
	c.Flags().StringVar(&domain, "domain", "", "show only the reports for this policy domain")
	return c
}

func dmarcRows(t *output.Table, r dmarcLine) {
	messages := strconv.FormatInt(r.Messages, 10)
	if r.Omitted > 0 {
		messages += fmt.Sprintf(" (%d omitted)", r.Omitted)
	}
	for _, d := range r.Destinations {
		detail := cmp.Or(d.QueueID, d.Reason)
		if d.State == wire.DMARCPending {
			if detail = "due " + output.Timestamp(r.Due); d.Reason != "" {
				detail += "; " + d.Reason
			}
		}
		t.Row(r.Begin.UTC().Format("2006-01-02"), r.Node, string(r.Domain), messages, string(d.Address), d.State, detail)
	}
}

// noteDMARCNodes prints what the operator should know about each node. It returns an error if a node did not answer.
func noteDMARCNodes(a *cli.App, nodes []wire.DMARCNode) (err error) {
	for _, n := range nodes {
		switch {
		case n.Error != "":
			err = errors.Join(err, fmt.Errorf("node %s is missing from the result: %s", n.Node, n.Error))
		case n.Sender == "":
			a.Note("%s: %s", n.Node, dmarcDisabled)
		case n.Paused != "":
			a.Note("%s: reports are waiting: %s", n.Node, output.Sanitize(n.Paused))
		}
		if n.More > 0 {
			a.Note("%s: %s not listed; use --domain", n.Node, output.Plural(n.More, "report"))
		}
	}
	return err
}

func dmarcSend(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "send",
		Short: "Send all pending DMARC reports now",
		Long: `End the current reporting period on all nodes, and send all pending reports without waiting
for midnight UTC. Each node sends about one report per second. Mail that arrives later today
goes into a second report. Use this to test the setup, or before removing a node.`,
		Example: "  bsmtpd dmarc send",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			result, err := cl.SendDMARCReports(c.Context())
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(result.Nodes, func(n wire.DMARCNode) bool { return n.Sender != "" || n.Error != "" }) {
				return errors.New(dmarcDisabled)
			}
			scheduled := 0
			for _, n := range result.Nodes {
				scheduled += n.Scheduled
			}
			err = a.PrintResult(result, `sending %s; see "bsmtpd dmarc list"`, output.Plural(scheduled, "report"))
			if scheduled == 0 {
				a.Note("a report is started when filtered mail arrives from a domain whose DMARC record has a rua tag")
			}
			return errors.Join(err, noteDMARCNodes(a, result.Nodes))
		}),
	}
}
