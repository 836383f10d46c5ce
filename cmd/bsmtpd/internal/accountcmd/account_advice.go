package accountcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func accountAdvice(a *cli.App) *cobra.Command {
	var quick bool
	var locale, software string
	c := &cobra.Command{
		Use:   "advice LOGIN",
		Short: "Print setup instructions for a customer",
		Long: `Print instructions for configuring a customer's mail server, firewall and DNS, so that
their server accepts mail from bsmtpd and spammers cannot deliver to it directly. The text
is addressed to the customer, in their language. It lists the source IPs of all nodes and
shows the instructions for the customer's server software first. With --software, it omits
the settings for other servers and for firewalls, and keeps the steps that all need.

If a node does not respond, the instructions warn that the list of source IPs is
incomplete, and the exit code is 1.`,
		Example: `  bsmtpd account advice jansen
  bsmtpd account advice jansen --software exchange | mail -s "Your mail server" boss@jansen-office.example`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			if locale != "" && locale != "en" && locale != "nl" {
				return cli.Usagef("--locale %s: use en or nl", locale)
			}
			if c.Flags().Changed("software") {
				if software, err = wire.ParseServerSoftware(software); err != nil {
					return cli.Usagef("--software: %v", err)
				}
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			adv, err := cl.SetupGuideFor(c.Context(), login, software, locale, !quick)
			if err != nil {
				return err
			}
			if !a.JSON() {
				showAdvice(a, &adv)
				suggestSoftware(a, &adv)
			} else if err := a.PrintJSON(adv); err != nil {
				return err
			}
			if len(adv.Missing) > 0 {
				return fmt.Errorf("node %s did not report its source IPs; do not send these instructions until \"bsmtpd cluster status\" shows all nodes", strings.Join(adv.Missing, ", "))
			}
			return nil
		},
	}
	c.Flags().StringVar(&locale, "locale", "", "language: en or nl (default: the account's language)")
	c.Flags().StringVar(&software, "software", "", "print only the settings for one mail server: "+strings.Join(wire.ServerSoftware(), ", "))
	c.Flags().BoolVar(&quick, "quick", false, "do not look up SPF, DMARC, or host names that spammers can guess, such as mail.DOMAIN")
	return c
}

// suggestSoftware points to --software if the instructions are for several mail servers. It writes to standard error,
// because standard output is sent to the customer.
func suggestSoftware(a *cli.App, adv *wire.SetupGuide) {
	hasAlternatives := slices.ContainsFunc(adv.Sections, func(s wire.SetupSection) bool { return len(s.Snippets) > 1 })
	if adv.Software == "" && hasAlternatives {
		a.Note("to print only one mail server's settings, add --software NAME, such as --software %s", cmp.Or(adv.Server, "postfix"))
	}
}

const adviceWidth = 76 // line width suitable for email

func showAdvice(a *cli.App, adv *wire.SetupGuide) {
	paragraph := func(text, indent string) {
		for _, line := range output.Wrap(output.Sanitize(text), adviceWidth-len(indent)) {
			a.Println(indent + line)
		}
	}
	paragraph(adv.Text, "")
	for i, s := range adv.Sections {
		a.Printf("\n%d. %s\n", i+1, output.Sanitize(s.Title))
		for _, text := range s.Text {
			a.Println()
			paragraph(text, "   ")
		}
		for _, sn := range s.Snippets {
			a.Printf("\n   %s:\n\n", sn.For)
			for line := range strings.Lines(sn.Text) {
				fmt.Fprint(a.Out, "       "+line) // not wrapped, because it will be copied
			}
		}
	}
}
