package relaycmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// SPFCommand returns "bsmtpd spf".
func SPFCommand(a *cli.App) *cobra.Command {
	return cli.Group("spf", "Generate and check SPF records", "", spfShow(a), spfCheck(a))
}

// fetchSPF parses a domain argument and fetches the analysis of its SPF record.
func fetchSPF(a *cli.App, c *cobra.Command, domain string) (out wire.SPF, err error) {
	name, err := cli.ParseDomain(domain)
	if err != nil {
		return out, err
	}
	cl, err := a.Client()
	if err != nil {
		return out, err
	}
	return cl.SPF(c.Context(), string(name))
}

func spfShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show DOMAIN",
		Short: "Print the recommended SPF record for a domain",
		Long: `Print the recommended SPF record for a domain, combining bsmtpd's outbound IP addresses
with the record now in DNS. Before you publish it, add any other services that send mail
for the domain. Includes that lead back to the domain are left out. Nothing is printed if
DNS cannot be read.

The record is printed in two versions. The strict version asks receivers to reject mail
from other sources. The loose version (softfail) asks them to treat that mail as
suspicious, and is a good choice for the first few weeks.`,
		Example: "  bsmtpd spf show jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			s, err := fetchSPF(a, c, args[0])
			if err != nil {
				return err
			}
			if len(s.Sources) == 0 {
				return errors.New("cannot generate a record because no source IPs are configured; set relay.pool or delivery.source_addresses first, or delivery.public_addresses behind NAT")
			}
			if s.Unknown != "" {
				return fmt.Errorf("cannot generate a record without the published one: %s; try again later", s.Unknown)
			}
			if a.JSON() {
				return a.PrintJSON(s)
			}
			for _, r := range []struct {
				title string
				wire.TXTRecord
			}{{"strict: receivers reject mail from other sources", s.Strict}, {"loose: receivers treat other sources as suspicious (recommended for the first few weeks)", s.Loose}} {
				a.Printf("%s\n\n  name   %s\n  type   TXT\n", r.title, output.Sanitize(r.Name))
				showTXTValue(a, &r.TXTRecord)
				a.Printf("\n  for a zone file:\n\n%s\n", r.Zone)
			}
			if len(s.Records) > 0 {
				for _, problem := range s.Problems {
					a.Note("warning: problem in the published record: %s", output.Sanitize(problem))
				}
			}
			return missingSourcesError(&s)
		},
	}
}

// missingSourcesError returns an error that names the nodes whose source IPs are unknown, or nil if there are none.
func missingSourcesError(s *wire.SPF) error {
	if len(s.Missing) == 0 {
		return nil
	}
	return fmt.Errorf("the source IPs of node %s are missing: it did not respond, or none are configured", strings.Join(s.Missing, ", "))
}

func spfCheck(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN",
		Short: "Validate a domain's published SPF record",
		Long: `Check that a domain's published SPF record has valid syntax, needs at most 10 DNS lookups,
and authorizes bsmtpd's outbound IP addresses. Each term is shown with its lookup count.
Exit code 1 means that the record has a problem or the DNS lookup failed.`,
		Example: "  bsmtpd spf check jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			s, err := fetchSPF(a, c, args[0])
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(s)
			} else {
				err = showSPF(a, &s)
			}
			switch {
			case err != nil:
				return err
			case s.Unknown != "":
				return errors.New(s.Unknown)
			case s.Verdict != wire.OK:
				return fmt.Errorf("the SPF record for %s needs updating; \"bsmtpd spf show %s\" prints the recommended record", s.Domain, s.Domain)
			}
			return missingSourcesError(&s)
		},
	}
}

func showSPF(a *cli.App, s *wire.SPF) error {
	for _, r := range s.Records {
		a.Printf("%s\n", output.Sanitize(r))
	}
	if len(s.Terms) > 0 {
		a.Printf("\n%s (limit 10), %d void (limit 2)\n\n", output.Plural(s.Lookups, "DNS lookup"), s.Voids)
		t := a.Table(a.Label("TERM", "PART"), a.Label("LOOKUPS", "LOOK-UPS"), "NOTE")
		for _, p := range s.Terms {
			t.Row(strings.Repeat("  ", p.Depth)+p.Text, fmt.Sprint(p.Lookups), p.Note)
		}
		if err := t.Flush(); err != nil {
			return err
		}
	}
	if len(s.Sources) > 0 {
		a.Println()
		t := a.Table(a.Label("SOURCE IP", "FROM"), "RESULT")
		for _, v := range s.Sources {
			t.Row(v.Address, v.Result)
		}
		if err := t.Flush(); err != nil {
			return err
		}
	}
	for i, p := range s.Problems {
		if i == 0 {
			a.Println()
		}
		a.Printf("error: %s\n", output.Sanitize(p))
	}
	switch {
	case s.Verdict != wire.OK:
	case len(s.Sources) > 0:
		a.Printf("\nOK: the record authorizes this server\n")
	case len(s.Missing) > 0:
		a.Printf("\nthe record is valid; to check that it authorizes this server, set relay.pool or delivery.source_addresses\n")
	}
	return nil
}
