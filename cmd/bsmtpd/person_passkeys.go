package main

import (
	"github.com/spf13/cobra"
)

func personPasskeys(a *app) *cobra.Command {
	var reason string
	var forget bool
	c := &cobra.Command{
		Use: "passkeys USER", Short: "List or remove a user's passkeys",
		Long: `List a user's passkeys, which allow login without a password or 2FA code. Remove them if a
device is stolen or an unauthorized passkey may have been added. Changing the password
does not remove passkeys.

USER is person/NAME for staff and partners, or account/LOGIN for customers.`,
		Example: `  bsmtpd user passkeys person/anna
  bsmtpd user passkeys account/jansen --remove`,
		Args: exactly("USER"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			if forget {
				if err := cl.DropPasskeys(c.Context(), args[0], "", reason); err != nil {
					return err
				}
				return a.say(map[string]string{"who": args[0]}, "all passkeys removed for %s", args[0])
			}
			t := a.table("NAME", a.label("ADDED", "SINCE"), a.label("LAST USED", "USED"))
			n := 0
			for p, err := range cl.Passkeys(c.Context(), args[0]) {
				if err != nil {
					return err
				}
				if n++; a.json() {
					if err := a.line(p); err != nil {
						return err
					}
					continue
				}
				t.row(p.Name, moment(p.Since), moment(p.Used))
			}
			if n == 0 {
				return a.nothing("%s has no passkeys", args[0])
			}
			return t.end()
		},
	}
	c.Flags().BoolVar(&forget, "remove", false, "remove all of the user's passkeys")
	c.Flags().StringVar(&reason, "reason", "", "reason to record in the audit log")
	return c
}
