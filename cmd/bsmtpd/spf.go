package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func spfCommand(a *app) *cobra.Command {
	return group("spf", "Generate and check SPF records", "", spfShow(a), spfCheck(a))
}

// asked gets what is known of the record of a domain.
func (a *app) asked(c *cobra.Command, domain string) (out wire.SPF, err error) {
	name, err := parseDomain(domain)
	if err != nil {
		return out, err
	}
	cl, err := a.client()
	if err != nil {
		return out, err
	}
	return cl.SPF(c.Context(), string(name))
}

func spfShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "show DOMAIN",
		Short: "Print the recommended SPF record for a domain",
		Long: `Print the recommended SPF record for a domain, combining bsmtpd's outbound IP addresses
with the record now in DNS. Before you publish it, add any other services that send mail
for the domain.

The record is printed in two versions. The strict version asks receivers to reject mail
from other sources. The loose version (softfail) asks them to treat that mail as
suspicious, and is a good choice for the first few weeks.`,
		Example: "  bsmtpd spf show jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			s, err := a.asked(c, args[0])
			if err != nil {
				return err
			}
			if len(s.Sources) == 0 {
				return errors.New("cannot generate a record because no source IPs are configured; set relay.pool or delivery.source_addresses first")
			}
			if a.json() {
				return a.line(s)
			}
			for _, r := range []struct {
				about string
				wire.TXTRecord
			}{{"strict: receivers reject mail from other sources", s.Strict}, {"loose: receivers treat other sources as suspicious (recommended for the first few weeks)", s.Loose}} {
				fmt.Fprintf(a.out, "%s\n\n  name   %s\n  type   TXT\n", r.about, harmless(r.Name))
				a.showText(&r.TXTRecord)
				fmt.Fprintf(a.out, "\n  for a zone file:\n\n%s\n", r.Zone)
			}
			if s.Unknown != "" {
				return fmt.Errorf("terms from the published record may be missing above: %s", s.Unknown)
			}
			return a.silent(&s)
		},
	}
}

// silent says which nodes' addresses are missing.
func (a *app) silent(s *wire.SPF) error {
	if len(s.Missing) == 0 {
		return nil
	}
	return fmt.Errorf("the source IPs of node %s are missing: it did not respond, or none are configured", strings.Join(s.Missing, ", "))
}

func spfCheck(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN",
		Short: "Validate a domain's published SPF record",
		Long: `Check that a domain's published SPF record has valid syntax, needs at most 10 DNS lookups,
and authorizes bsmtpd's outbound IP addresses. Each term is shown with its lookup count.
Exit code 1 means that the record has a problem or the DNS lookup failed.`,
		Example: "  bsmtpd spf check jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			s, err := a.asked(c, args[0])
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(s)
			} else {
				err = a.showSPF(&s)
			}
			switch {
			case err != nil:
				return err
			case s.Unknown != "":
				return errors.New(s.Unknown)
			case s.Verdict != wire.OK:
				return fmt.Errorf("the SPF record for %s needs updating; \"bsmtpd spf show %s\" prints the recommended record", s.Domain, s.Domain)
			}
			return a.silent(&s)
		},
	}
}

func (a *app) showSPF(s *wire.SPF) error {
	for _, r := range s.Records {
		fmt.Fprintf(a.out, "%s\n", harmless(r))
	}
	if len(s.Terms) > 0 {
		fmt.Fprintf(a.out, "\n%s (limit 10), %d void (limit 2)\n\n", plural(int64(s.Lookups), "DNS lookup"), s.Voids)
		t := a.table(a.label("TERM", "PART"), a.label("LOOKUPS", "LOOK-UPS"), "NOTE")
		for _, p := range s.Terms {
			t.row(strings.Repeat("  ", p.Depth)+p.Text, fmt.Sprint(p.Lookups), p.Note)
		}
		if err := t.end(); err != nil {
			return err
		}
	}
	if len(s.Sources) > 0 {
		fmt.Fprintln(a.out)
		t := a.table(a.label("SOURCE IP", "FROM"), "RESULT")
		for _, v := range s.Sources {
			t.row(v.Address, v.Result)
		}
		if err := t.end(); err != nil {
			return err
		}
	}
	for i, p := range s.Problems {
		if i == 0 {
			fmt.Fprintln(a.out)
		}
		fmt.Fprintf(a.out, "error: %s\n", harmless(p))
	}
	switch {
	case s.Verdict != wire.OK:
	case len(s.Sources) > 0:
		fmt.Fprintf(a.out, "\nOK: the record authorizes this server\n")
	case len(s.Missing) > 0:
		fmt.Fprintf(a.out, "\nthe record is valid; to check that it authorizes this server, set relay.pool or delivery.source_addresses\n")
	}
	return nil
}
