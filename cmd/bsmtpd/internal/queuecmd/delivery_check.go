package queuecmd

import (
	"cmp"
	"fmt"
	"slices"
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
published TLS policy (DANE or MTA-STS) and its certificate. With smarthosts, it checks each
next hop and shows the rule that selects it. No mail is sent. The exit code is 3 if mail would be deferred.`,
		Example: "  bsmtpd delivery check example.com",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, d mail.Domain) error {
			result, err := cl.CheckOutbound(c.Context(), d)
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(result)
			} else {
				showDeliveryCheck(a, &result)
			}
			if err == nil && !result.Arrives {
				if slices.ContainsFunc(result.Servers, func(s wire.OutboundServer) bool { return s.Problem == "" }) {
					return a.NoMatch("some senders' mail for %s would be deferred", result.Domain)
				}
				return a.NoMatch("mail for %s would be deferred", result.Domain)
			}
			return err
		}),
	}
}

func showDeliveryCheck(a *cli.App, result *wire.OutboundCheck) {
	if result.Problem != "" {
		a.Println(output.Sanitize(result.Problem))
	}
	for i, s := range result.Servers {
		if i > 0 {
			a.Println()
		}
		status := "accepts mail"
		if s.Problem != "" {
			status = "cannot be used"
		}
		a.Printf("%s %s\n", output.Sanitize(s.Host), status)
		printField := func(name, value string) {
			if value != "" {
				a.Printf("  %-12s %s\n", name, output.Sanitize(value))
			}
		}
		printField("reason", s.Problem)
		printField("note", s.Remark)
		printField("next hop", s.NextHop)
		printField("rule", s.Rule)
		printField("address", s.Remote)
		printField("policy", formatTLSPolicy(&s))
		for _, l := range s.Text {
			printField("", l)
		}
		printField("TLS", s.TLS)
		if !s.Until.IsZero() {
			printField("certificate", fmt.Sprintf("for %s, expires %s", cmp.Or(strings.Join(s.Names, ", "), "no host name"), s.Until.UTC().Format(time.DateOnly)))
			printField("issued by", s.Issuer)
		}
	}
}

func formatTLSPolicy(s *wire.OutboundServer) string {
	prefix := map[string]string{"tlsa": "DANE: the TLSA records of ", "sts": "the MTA-STS policy of "}[s.Policy]
	switch {
	case s.Policy == "smarthost":
		return "not looked up: the smarthost delivers the mail"
	case prefix != "" && s.Must:
		return prefix + s.Owner
	case prefix != "":
		return prefix + s.Owner + " (testing mode)"
	case s.Must:
		return "none published; delivery.always_tls requires TLS"
	case s.Policy != "":
		return "none (opportunistic TLS)"
	}
	return ""
}
