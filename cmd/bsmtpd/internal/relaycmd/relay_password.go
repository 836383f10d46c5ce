package relaycmd

import (
	"context"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/accountcmd"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/mail"
)

// addSendingAccount registers a sending account and generates its password. It fails if the sending account already
// has a password, because a server may be using it.
func addSendingAccount(ctx context.Context, a *cli.App, login mail.Login, name, note string, scram bool) error {
	if _, err := netip.ParseAddr(name); err == nil {
		return cli.Usagef("--name %s is an IP address; omit --name", name)
	}
	cl, err := a.Client()
	if err != nil {
		return err
	}
	for p, err := range cl.Passwords(ctx, login) {
		if err != nil {
			return err
		}
		if strings.EqualFold(p.Name, string(login)+"/"+name) {
			return mail.Failf(mail.Exists, "sending account %s already exists; to reset its password: bsmtpd relay server password %s %s", p.Name, login, name)
		}
	}
	switch err := cl.PutRelayServer(ctx, login, name, note); {
	case mail.KindOf(err) == mail.Denied: // only operators register servers directly
		return addAsCustomer(ctx, a, cl, login, wire.AddRelayServer{Name: name, Note: note, Scram: scram})
	case err != nil:
		return err
	}
	return generateServerPassword(ctx, a, cl, login, name, scram)
}

func generateServerPassword(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, name string, scram bool) error {
	result, err := cl.SetPassword(ctx, login, name, wire.SetPassword{Scram: scram})
	if err != nil {
		return err
	}
	return accountcmd.PrintPassword(a, result, "sending account "+result.Name+" can now relay")
}

func relayServerPassword(a *cli.App) *cobra.Command {
	var scram bool
	c := &cobra.Command{
		Use:   "password LOGIN NAME",
		Short: "Generate a new password for a sending account",
		Long: `Generate and print a new password for a sending account, the SMTP AUTH user (LOGIN/NAME)
of a customer's server. The old password stops working immediately.`,
		Example: "  bsmtpd relay server password jansen exchange",
		Args:    cli.ExactArgs("LOGIN", "NAME"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			return generateServerPassword(c.Context(), a, cl, login, args[1], scram)
		}),
	}
	c.Flags().BoolVar(&scram, "scram", false, "also enable SCRAM-SHA-256 for this password")
	return c
}
