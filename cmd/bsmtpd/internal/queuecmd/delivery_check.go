package queuecmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func deliveryCheck(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "check DOMAIN",
		Short: "Check outbound delivery and TLS policy for a remote domain",
		Long: `Check each of a remote domain's mail servers as a delivery attempt would: its address, the
published TLS policy (DANE or MTA-STS) and its certificate. No mail is sent. The exit code
is 3 if mail would be deferred.`,
		Example: "  bsmtpd delivery check example.com",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, d mail.Domain) error {
			t, err := cl.Travel(c.Context(), d)
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(t)
			} else {
				showTravel(a, &t)
			}
			if err == nil && !t.Arrives {
				return a.NoMatch("mail for %s would be deferred", t.Domain)
			}
			return err
		}),
	}
}

func showTravel(a *cli.App, t *wire.Travel) {
	if t.Problem != "" {
		fmt.Fprintln(a.Out, output.Sanitize(t.Problem))
	}
	for i, s := range t.Servers {
		if i > 0 {
			fmt.Fprintln(a.Out)
		}
		said := "accepts mail"
		if s.Problem != "" {
			said = "cannot be used"
		}
		fmt.Fprintf(a.Out, "%s %s\n", output.Sanitize(s.Host), said)
		line := func(name, value string) {
			if value != "" {
				fmt.Fprintf(a.Out, "  %-12s %s\n", name, output.Sanitize(value))
			}
		}
		line("reason", s.Problem)
		line("note", s.Remark)
		line("address", s.Remote)
		line("policy", policyWords(&s))
		for _, l := range s.Text {
			line("", l)
		}
		line("TLS", s.TLS)
		if !s.Until.IsZero() {
			line("certificate", fmt.Sprintf("for %s, expires %s", cmp.Or(strings.Join(s.Names, ", "), "no host name"), s.Until.UTC().Format(time.DateOnly)))
			line("issued by", s.Issuer)
		}
	}
}

func policyWords(s *wire.TravelServer) string {
	words := map[string]string{"tlsa": "DANE: the TLSA records of ", "sts": "the MTA-STS policy of "}[s.Policy]
	switch {
	case s.Policy == "smarthost":
		return "not looked up: all outbound mail is sent through delivery.smarthost"
	case words != "" && s.Must:
		return words + s.Owner
	case words != "":
		return words + s.Owner + " (testing mode)"
	case s.Must:
		return "none published; delivery.always_tls requires TLS"
	case s.Policy != "":
		return "none (opportunistic TLS)"
	}
	return ""
}
