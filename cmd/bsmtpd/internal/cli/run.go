package cli

import (
	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/mail"
)

// RunFunc is the type of a command's RunE field.
type RunFunc func(c *cobra.Command, args []string) error

// WithClient returns a RunFunc that creates the API client and passes it to run. A command that validates its flags
// first calls Client itself, so that usage errors are reported before token or certificate errors.
func (a *App) WithClient(run func(*cobra.Command, []string, *client.Client) error) RunFunc {
	return func(c *cobra.Command, args []string) error {
		cl, err := a.Client()
		if err != nil {
			return err
		}
		return run(c, args, cl)
	}
}

// WithAccount is like WithClient for a command whose first argument is a login, which it parses and passes to run.
func (a *App) WithAccount(run func(*cobra.Command, []string, *client.Client, mail.Login) error) RunFunc {
	return func(c *cobra.Command, args []string) error {
		login, cl, err := a.AccountClient(args[0])
		if err != nil {
			return err
		}
		return run(c, args, cl, login)
	}
}

// WithDomain is like WithClient for a command whose first argument is a domain, which it parses and passes to run.
func (a *App) WithDomain(run func(*cobra.Command, []string, *client.Client, mail.Domain) error) RunFunc {
	return func(c *cobra.Command, args []string) error {
		domain, cl, err := a.DomainClient(args[0])
		if err != nil {
			return err
		}
		return run(c, args, cl, domain)
	}
}
