package accountcmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// UserCommand returns "bsmtpd user".
func UserCommand(a *cli.App) *cobra.Command {
	return cli.Group("user", "Manage staff and partner users of the portal", `Users log in to the portal (open api.address in a browser) with a username and password.
Their role determines their permissions:

  operator   full access
  helpdesk   can retry queues and view everything except message content
  partner    manages accounts assigned with "bsmtpd user assign", but cannot open their
             mailboxes or set their account passwords

Customers log in with their account password and do not need a user.`,
		personAdd(a), personSet(a), personList(a), personRemove(a), personSessions(a), personFactor(a), personPasskeys(a), personCustomer(a))
}

type personFlags struct {
	role, mail string
	stdin      bool
	reason     string
}

func (f *personFlags) put() wire.PutPerson {
	return wire.PutPerson{Role: f.role, Mail: mail.Address(f.mail), Reason: f.reason}
}

func personAdd(a *cli.App) *cobra.Command {
	var f personFlags
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user and print a generated password",
		Example: `  bsmtpd user add marloes
  bsmtpd user add anna --role helpdesk --email anna@provider.example`,
		Args: cli.ExactArgs("NAME"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			name := strings.ToLower(args[0])
			if _, err := cl.Person(c.Context(), name); mail.KindOf(err) != mail.NotFound {
				return cmp.Or(err, error(mail.Fail(mail.Exists, "user "+name+" already exists; use \"bsmtpd user set "+name+"\" to make changes")))
			}
			want := f.put()
			want.Generate = true
			set, err := cl.PutPerson(c.Context(), name, want)
			if err != nil {
				return err
			}
			return PrintPassword(a, set, "user "+set.Name+" added with role "+f.role)
		}),
	}
	c.Flags().StringVar(&f.role, "role", "operator", "role: operator, helpdesk or partner")
	c.Flags().StringVar(&f.mail, "email", "", "email address")
	return c
}

func personSet(a *cli.App) *cobra.Command {
	var f personFlags
	var closed, open, generate bool
	c := &cobra.Command{
		Use:   "set NAME",
		Short: "Change a user's role, email address, password or status",
		Example: `  bsmtpd user set anna --role operator
  bsmtpd user set anna --generate
  bsmtpd user set anna --disable`,
		Args: cli.ExactArgs("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			if closed && open {
				return cli.Usagef("--disable and --enable are mutually exclusive")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			want := f.put()
			if closed || open {
				want.Closed = &closed
			}
			want.Generate = generate
			if f.stdin {
				if want.Password, err = cli.ReadSecret(a.In); err != nil {
					return err
				}
			}
			set, err := cl.PutPerson(c.Context(), args[0], want)
			if err != nil {
				return err
			}
			return PrintPassword(a, set, "user "+args[0]+" changed")
		},
	}
	s := c.Flags()
	s.StringVar(&f.role, "role", "", "role: operator, helpdesk or partner")
	s.StringVar(&f.mail, "email", "", "email address")
	s.BoolVar(&closed, "disable", false, "disable the user and revoke their sessions")
	s.BoolVar(&open, "enable", false, "enable the user")
	s.BoolVar(&generate, "generate", false, "generate and print a new password")
	s.StringVar(&f.reason, "reason", "", "reason to record in the audit log")
	s.BoolVar(&f.stdin, "stdin", false, "read a new password from the first line of standard input")
	return c
}

func personList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List users", Example: `  bsmtpd user list`, Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			list := cli.List[wire.Person]{
				Columns: []string{
					"NAME", "ROLE", a.Label("2FA", "SECOND FACTOR"), a.Label("EMAIL", "MAIL"), "PASSWORD SET",
					a.Label("ENABLED", "MAY LOG IN"),
				},
				Row: func(t *output.Table, p wire.Person) {
					t.Row(p.Name, p.Role, output.YesNo(p.Factor), string(p.Mail), output.Timestamp(p.Since),
						output.YesNo(!p.Closed))
				},
				Empty:       "there are no users; add one with \"bsmtpd user add NAME\"",
				FailIfEmpty: true,
			}
			return list.Print(a, cl.People(c.Context(), client.Page{}))
		}),
	}
}

func personRemove(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "remove NAME", Short: "Remove a user and revoke their sessions", Example: `  bsmtpd user remove anna`, Args: cli.ExactArgs("NAME"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if err := cl.RemovePerson(c.Context(), args[0], reason); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"removed": args[0]}, "user %s removed", args[0])
		}),
	}
	c.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	return c
}

func personSessions(a *cli.App) *cobra.Command {
	var who string
	var end bool
	c := &cobra.Command{
		Use: "sessions", Short: "List or revoke portal sessions",
		Example: `  bsmtpd user sessions
  bsmtpd user sessions --user person/anna --revoke
  bsmtpd user sessions --user account/jansen`,
		Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			if end {
				if who == "" {
					return cli.Usagef("--revoke requires --user with person/NAME, account/LOGIN or reader/ADDRESS")
				}
				if err := cl.EndSessions(c.Context(), "", who); err != nil {
					return err
				}
				return a.PrintResult(map[string]string{"ended": who}, "sessions revoked for %s", who)
			}
			list := cli.List[wire.SessionInfo]{
				Columns: []string{a.Label("USER", "WHO"), "SINCE", "UNTIL", "FROM"},
				Row: func(t *output.Table, s wire.SessionInfo) {
					t.Row(s.Who, output.Timestamp(s.Since), output.Timestamp(s.Until), s.From)
				},
				Empty:       "no active sessions",
				FailIfEmpty: true,
			}
			return list.Print(a, cl.Sessions(c.Context(), who))
		}),
	}
	c.Flags().StringVar(&who, "user", "", "select the sessions of person/NAME (staff or partner), account/LOGIN (customer) or reader/ADDRESS (quarantine user for one address)")
	c.Flags().BoolVar(&end, "revoke", false, "revoke the selected sessions")
	return c
}

func personFactor(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "reset-2fa USER", Short: "Reset two-factor authentication (2FA)",
		Long: `Reset two-factor authentication (2FA), for example after a lost phone. The user can then
log in with only a password and set up 2FA again. Verify the requester's identity first.

USER is person/NAME for staff and partners, or account/LOGIN for customers.`,
		Example: `  bsmtpd user reset-2fa person/anna`, Args: cli.ExactArgs("USER"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if err := cl.DropFactor(c.Context(), args[0], reason); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"who": args[0]}, "2FA reset; %s can now log in with only a password", args[0])
		}),
	}
	c.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	return c
}

func personCustomer(a *cli.App) *cobra.Command {
	var none bool
	c := &cobra.Command{
		Use: "assign LOGIN [PARTNER]", Short: "Assign an account to a partner",
		Example: `  bsmtpd user assign jansen acme
  bsmtpd user assign jansen --none`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			if (len(args) == 2) == none {
				return cli.Usagef("specify either a partner or --none")
			}
			partner := ""
			if len(args) == 2 {
				partner = args[1]
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			if err := cl.SetPartner(c.Context(), login, partner); err != nil {
				return err
			}
			if partner == "" {
				return a.PrintResult(map[string]string{"account": string(login)}, "account %s is not assigned to a partner", login)
			}
			return a.PrintResult(map[string]string{"account": string(login), "partner": partner}, "partner %s now has customer access to account %s", partner, login)
		},
	}
	c.Flags().BoolVar(&none, "none", false, "remove the account's partner assignment")
	return c
}
