package accountcmd

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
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
  support    like helpdesk, and can raise quotas, hold and release queues, release inbound and
             outbound spam, and edit a customer's allowlist and blocklist
  partner    manages accounts assigned with "bsmtpd user assign", but cannot open their
             mailboxes or set their account passwords

To run commands with a user's role, use --server with the token that POST /api/v1/sessions
returns for {"name":"NAME","password":"PASSWORD"}. The admin socket always has full access.

Customers log in with their account password and do not need a user.`,
		userAdd(a), userSet(a), userList(a), userRemove(a), userSessions(a), userReset2FA(a), userPasskeys(a), userAssign(a))
}

// userFlags holds the flags of "bsmtpd user add" and "bsmtpd user set".
type userFlags struct {
	role, email string
	stdin       bool
	reason      string
}

func (f *userFlags) request() wire.PutUser {
	return wire.PutUser{Role: f.role, Mail: mail.Address(f.email), Reason: f.reason}
}

func userAdd(a *cli.App) *cobra.Command {
	var f userFlags
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user and print a generated password",
		Example: `  bsmtpd user add marloes
  bsmtpd user add anna --role helpdesk --email anna@provider.example`,
		Args: cli.ExactArgs("NAME"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			name := strings.ToLower(args[0])
			if _, err := cl.User(c.Context(), name); mail.KindOf(err) != mail.NotFound {
				return cmp.Or(err, error(mail.Fail(mail.Exists, "user "+name+" already exists; use \"bsmtpd user set "+name+"\" to make changes")))
			}
			req := f.request()
			req.Generate = true
			result, err := cl.PutUser(c.Context(), name, req)
			if err != nil {
				return err
			}
			return PrintPassword(a, result, "user "+result.Name+" added with role "+f.role)
		}),
	}
	c.Flags().StringVar(&f.role, "role", "operator", "role: operator, support, helpdesk or partner")
	c.Flags().StringVar(&f.email, "email", "", "email address")
	return c
}

func userSet(a *cli.App) *cobra.Command {
	var f userFlags
	var disable, enable, generate bool
	c := &cobra.Command{
		Use:   "set NAME",
		Short: "Change a user's role, email address, password or status",
		Example: `  bsmtpd user set anna --role operator
  bsmtpd user set anna --generate
  bsmtpd user set anna --disable`,
		Args: cli.ExactArgs("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			if disable && enable {
				return cli.Usagef("--disable and --enable are mutually exclusive")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			req := f.request()
			if disable || enable {
				req.Closed = &disable
			}
			req.Generate = generate
			if f.stdin {
				if req.Password, err = cli.ReadPassword(a.In); err != nil {
					return err
				}
			}
			result, err := cl.PutUser(c.Context(), args[0], req)
			if err != nil {
				return err
			}
			return PrintPassword(a, result, "user "+args[0]+" changed")
		},
	}
	s := c.Flags()
	s.StringVar(&f.role, "role", "", "role: operator, support, helpdesk or partner")
	s.StringVar(&f.email, "email", "", "email address")
	s.BoolVar(&disable, "disable", false, "disable the user and revoke their sessions")
	s.BoolVar(&enable, "enable", false, "enable the user")
	s.BoolVar(&generate, "generate", false, "generate and print a new password")
	s.StringVar(&f.reason, "reason", "", "reason to record in the audit log")
	s.BoolVar(&f.stdin, "stdin", false, "read a new password from the first line of standard input")
	return c
}

func userList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List users", Example: `  bsmtpd user list`, Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			list := cli.List[wire.User]{
				Columns: []string{
					"NAME", "ROLE", a.Label("2FA", "SECOND FACTOR"), a.Label("EMAIL", "MAIL"), "PASSWORD SET",
					a.Label("ENABLED", "MAY LOG IN"),
				},
				Row: func(t *output.Table, u wire.User) {
					t.Row(u.Name, u.Role, output.YesNo(u.Factor), string(u.Mail), output.Timestamp(u.Since),
						output.YesNo(!u.Closed))
				},
				Empty:       "there are no users; add one with \"bsmtpd user add NAME\"",
				FailIfEmpty: true,
			}
			return list.Print(a, cl.Users(c.Context(), client.Page{}))
		}),
	}
}

func userRemove(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "remove NAME", Short: "Remove a user and revoke their sessions", Example: `  bsmtpd user remove anna`, Args: cli.ExactArgs("NAME"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if err := cl.RemoveUser(c.Context(), args[0], reason); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"removed": args[0]}, "user %s removed", args[0])
		}),
	}
	cli.AddReasonFlag(c, &reason)
	return c
}

func userSessions(a *cli.App) *cobra.Command {
	var user string
	var revoke bool
	c := &cobra.Command{
		Use: "sessions", Short: "List or revoke portal sessions",
		Example: `  bsmtpd user sessions
  bsmtpd user sessions --user person/anna --revoke
  bsmtpd user sessions --user account/jansen`,
		Args: cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			principal, err := resolvePrincipal(c.Context(), a, cl, user)
			if err != nil {
				return err
			}
			if revoke {
				if principal == "" {
					return cli.Usagef("--revoke requires --user with person/NAME, account/LOGIN or reader/ADDRESS")
				}
				if err := cl.EndSessions(c.Context(), "", principal); err != nil {
					return err
				}
				return a.PrintResult(map[string]string{"ended": user}, "sessions revoked for %s", user)
			}
			list := cli.List[wire.SessionInfo]{
				Columns: []string{a.Label("USER", "WHO"), "SINCE", "UNTIL", "FROM"},
				Row: func(t *output.Table, s wire.SessionInfo) {
					t.Row(s.Who, output.Timestamp(s.Since), output.Timestamp(s.Until), s.From)
				},
				Empty:       "no active sessions",
				FailIfEmpty: true,
			}
			return list.Print(a, cl.Sessions(c.Context(), principal))
		}),
	}
	c.Flags().StringVar(&user, "user", "", "select the sessions of person/NAME (staff or partner), account/LOGIN (customer), "+
		"account/ADDRESS (mailbox) or reader/ADDRESS (quarantine user for one address)")
	c.Flags().BoolVar(&revoke, "revoke", false, "revoke the selected sessions")
	return c
}

const principalHelp = `USER is person/NAME for staff and partners, account/LOGIN for customers, or account/ADDRESS
for the user of a mailbox.`

// resolvePrincipal replaces the address in account/ADDRESS with the login of that mailbox. Other users are unchanged.
func resolvePrincipal(ctx context.Context, a *cli.App, cl *client.Client, user string) (string, error) {
	name, isAccount := strings.CutPrefix(user, "account/")
	if strings.Contains(user, "@") && !strings.Contains(user, "/") {
		return "", cli.Usagef("%s: for the user of a mailbox, write account/%[1]s", user)
	}
	if !isAccount {
		return user, nil
	}
	login, err := a.ResolveLogin(name)
	if mail.KindOf(err) == mail.NotFound { // a migration names an account after its only user
		address, owner, ownerErr := cli.AddressOwner(ctx, cl, name)
		if ownerErr == nil && owner == directory.DefaultLogin(string(address)) {
			return "account/" + string(owner), nil
		}
	}
	return "account/" + string(login), err
}

func userReset2FA(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "reset-2fa USER", Short: "Reset two-factor authentication (2FA)",
		Long: `Reset two-factor authentication (2FA), for example after a lost phone. The user can then
log in with only a password and set up 2FA again. Verify the requester's identity first.

` + principalHelp,
		Example: `  bsmtpd user reset-2fa person/anna`, Args: cli.ExactArgs("USER"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			principal, err := resolvePrincipal(c.Context(), a, cl, args[0])
			if err != nil {
				return err
			}
			if err := cl.Reset2FA(c.Context(), principal, reason); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"who": args[0]}, "2FA reset; %s can now log in with only a password", args[0])
		}),
	}
	cli.AddReasonFlag(c, &reason)
	return c
}

func userAssign(a *cli.App) *cobra.Command {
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
