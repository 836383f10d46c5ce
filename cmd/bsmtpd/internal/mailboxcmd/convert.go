package mailboxcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/migrate"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// convertOptions holds the flags of "mailbox convert".
type convertOptions struct {
	include, exclude []string
	dryRun           bool
}

// convertCommand returns "bsmtpd mailbox convert".
func convertCommand(a *cli.App) *cobra.Command {
	var o convertOptions
	c := &cobra.Command{
		Use:   "convert DOMAIN",
		Short: "Turn the accounts of a domain's users into mailboxes of the domain's account",
		Long: `Convert a domain whose users have accounts of their own, with a forward from each address
to LOGIN@PROVIDER. Each account becomes a mailbox of the domain's account, and keeps its mail,
UIDs, password, login and addresses. A forward to a single mailbox becomes an alias.

The domain's owner can then reset the users' passwords, and a mailbox cannot become an account
again. Only accounts that are named after their address, such as anna_school.example, and
show no sign of being another customer are converted. The others are listed with the reason.

A mailbox cannot log in through RADIUS. Use --dry-run to list the accounts without a local
password, and set their passwords first.

Mail keeps arriving during the conversion. If it is interrupted, repeat the command.`,
		Example: `  bsmtpd mailbox convert school.example --dry-run
  bsmtpd mailbox convert school.example --include jan`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error { return o.run(c.Context(), a, args[0]) },
	}
	f := c.Flags()
	f.BoolVarP(&o.dryRun, "dry-run", "n", false, "show the steps without applying them")
	f.StringSliceVar(&o.include, "include", nil, "also convert the account `LOGIN`, although it may be another customer (repeatable)")
	f.StringSliceVar(&o.exclude, "exclude", nil, "leave the account `LOGIN` alone (repeatable)")
	return c
}

// convertLine is a line of the output of "mailbox convert".
type convertLine struct {
	Type   migrate.Action `json:"type"`
	Object string         `json:"object"`
	Text   string         `json:"text"`
}

func (o *convertOptions) run(ctx context.Context, a *cli.App, domain string) (err error) {
	var opts migrate.ConvertOptions
	if opts.Include, err = parseLogins(o.include); err != nil {
		return err
	}
	if opts.Exclude, err = parseLogins(o.exclude); err != nil {
		return err
	}
	name, cl, err := a.DomainClient(domain)
	if err != nil {
		return err
	}
	steps, err := migrate.PlanConversion(ctx, cl, name, opts)
	if err != nil {
		return err
	}
	counts := map[migrate.Action]int{}
	for _, s := range steps {
		if s.Apply != nil && !o.dryRun {
			if err := s.Apply(ctx); err != nil {
				return fmt.Errorf("cannot %s %s: %w\nmail is still delivered as before; repeat the command to resume", s.Action, s.Object, err)
			}
		}
		counts[s.Action]++
		if err := a.PrintResult(convertLine{s.Action, s.Object, s.Detail}, "%s %s: %s", s.Action, output.Sanitize(s.Object), output.Sanitize(s.Detail)); err != nil {
			return err
		}
	}
	summary := fmt.Sprintf("%s: %s converted, %d kept, %s removed", name, output.Plural(counts[migrate.Convert], "account"), counts[migrate.Keep], output.Plural(counts[migrate.Remove], "forward"))
	if o.dryRun {
		summary += "; dry run, nothing was changed"
	}
	if a.JSON() {
		return nil
	}
	return a.PrintResult(nil, "%s", summary)
}

func parseLogins(args []string) (logins []mail.Login, err error) {
	for _, arg := range args {
		login, err := cli.ParseLogin(arg)
		if err != nil {
			return nil, err
		}
		logins = append(logins, login)
	}
	return logins, nil
}
