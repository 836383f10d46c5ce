package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func dkimCommand(a *app) *cobra.Command {
	return group("dkim", "keys that sign customers' outgoing mail", "", dkimAdd(a), dkimList(a), dkimShow(a), dkimSign(a), dkimRemove(a))
}

func dkimAdd(a *app) *cobra.Command {
	var more wire.AddDKIM
	c := &cobra.Command{
		Use:   "add DOMAIN",
		Short: "make a new key, and print the record that belongs in DNS",
		Long: `Make a new key for a domain, and print the record that belongs in its DNS. The key signs by
itself as soon as the record is there. A domain that has a key gets another one: the old one signs
until then, and its record stays until the mail that it has signed has arrived.

A domain of no account is taken for the provider's own: see relay.sign.domain.`,
		Example: `  bsmtpd dkim add jansen.example
  bsmtpd dkim add jansen.example --ed25519`,
		Args: exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			d, err := cl.AddDKIM(c.Context(), string(name), more)
			if err != nil || a.json() {
				return orLine(a, err, d)
			}
			a.showKeys(&d)
			a.note("\nthe key signs when this is in DNS; look with \"bsmtpd dkim show %s\"", d.Domain)
			if d.Account == "" {
				a.note("%s is no customer's domain, so it signs only what the provider sends in its name, or for others (relay.sign.domain)", d.Domain)
			}
			return nil
		},
	}
	c.Flags().BoolVar(&more.Ed25519, "ed25519", false, "sign with an Ed25519 key, too; it needs a record of its own, and helps where receivers know it")
	return c
}

// orLine prints a value as JSON where there is no error.
func orLine(a *app, err error, v any) error {
	if err != nil {
		return err
	}
	return a.line(v)
}

func dkimList(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "list the keys of all domains",
		Example: "  bsmtpd dkim list",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			t := a.table("DOMAIN", "ACCOUNT", "SELECTOR", "STATE", "ADDED")
			for d, err := range cl.DKIMDomains(c.Context()) {
				if err != nil || a.json() {
					if err := orLine(a, err, d); err != nil {
						return err
					}
					continue
				}
				for _, k := range d.Keys {
					t.row(string(d.Domain), string(d.Account), k.Selector, k.State, moment(k.Added))
				}
			}
			return t.end()
		},
	}
}

func dkimShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "show DOMAIN",
		Short: "print a domain's keys, their records, and whether these are in DNS",
		Long: `Print a domain's keys with the records that belong in DNS, ready to paste, and say whether the
live ones are right. Exit code 1: the record of a key that signs is not there, or is wrong.`,
		Example: "  bsmtpd dkim show jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			d, err := cl.DKIM(c.Context(), string(name))
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(d)
			} else {
				a.showKeys(&d)
			}
			if len(d.Keys) == 0 && !a.json() {
				a.note("%s has no key, and its mail is not signed; make one with \"bsmtpd dkim add %s\"", d.Domain, d.Domain)
			}
			for _, k := range d.Keys {
				for _, r := range k.Records {
					if err == nil && k.State == "signs" && (r.Live == "wrong" || r.Live == "absent") {
						err = fmt.Errorf("receivers cannot check the signatures of %s: %s", d.Domain, r.Found)
					}
				}
			}
			return err
		},
	}
}

// showKeys prints records whole, for they are copied.
func (a *app) showKeys(d *wire.DKIM) {
	for i, k := range d.Keys {
		if i > 0 {
			fmt.Fprintln(a.out)
		}
		fmt.Fprintf(a.out, "key %s, made %s: %s\n", harmless(k.Selector), moment(k.Added), stateOf(&k))
		for _, r := range k.Records {
			fmt.Fprintf(a.out, "\n  name   %s\n  type   TXT\n", harmless(r.Name))
			switch r.Live {
			case "":
			case "right":
				fmt.Fprintf(a.out, "  in DNS yes, and right\n")
			default:
				fmt.Fprintf(a.out, "  in DNS %s: %s\n", harmless(r.Live), harmless(r.Found))
			}
			a.showText(&r)
			fmt.Fprintf(a.out, "\n  for a zone file:\n\n%s", r.Zone)
		}
	}
}

// showText prints the text of a record as forms take it: whole, and in pieces where one string cannot
// hold it.
func (a *app) showText(r *wire.TXTRecord) {
	fmt.Fprintf(a.out, "  text   %s\n", harmless(r.Text))
	if len(r.Pieces) > 1 {
		fmt.Fprintf(a.out, "\n  the same in pieces, for forms that take no more than 255 letters in one:\n\n")
		for _, p := range r.Pieces {
			fmt.Fprintf(a.out, "  %s\n", harmless(p))
		}
	}
}

func stateOf(k *wire.DKIMKey) string {
	switch {
	case k.State == "waits":
		return "it signs when its record is in DNS"
	case k.State == "signs" && k.Forced:
		return "it signs, whatever DNS says, since " + moment(k.Signs)
	case k.State == "signs":
		return "it signs since " + moment(k.Signs)
	case k.Until.Before(time.Now()):
		return "another key signs; its record may go"
	}
	return "another key signs; leave its record in DNS until " + moment(k.Until)
}

func dkimSign(a *app) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "sign DOMAIN SELECTOR",
		Short: "let a key sign now, if its record is in DNS",
		Long: `Let a key sign now, if its record is in DNS. It begins by itself with the first message after the
record has come; --force is for a record that this server cannot see.`,
		Example: "  bsmtpd dkim sign jansen.example bsmtp1",
		Args:    exactly("DOMAIN", "SELECTOR"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			if err := cl.SignDKIM(c.Context(), string(name), args[1], force); err != nil {
				return err
			}
			return a.say(map[string]string{"domain": string(name), "selector": args[1]}, "key %s signs mail of %s", args[1], name)
		},
	}
	c.Flags().BoolVar(&force, "force", false, "whatever DNS says")
	return c
}

func dkimRemove(a *app) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "remove DOMAIN SELECTOR",
		Short: "remove a key, or all: then mail is not signed",
		Long: `Remove a key. Its record may go when the mail that it has signed has arrived, after a week.
With the word all as selector the domain loses every key, and its mail is not signed.
The private key is destroyed and cannot be restored.`,
		Example: `  bsmtpd dkim remove jansen.example bsmtp1
  bsmtpd dkim remove jansen.example all`,
		Args: exactly("DOMAIN", "SELECTOR"),
		RunE: func(c *cobra.Command, args []string) error {
			name, cl, err := a.domain(args[0])
			if err != nil {
				return err
			}
			what := "the private DKIM key " + harmless(args[1])
			if args[1] == "all" {
				what = "all private DKIM keys"
			}
			if err := a.confirmDestruction(yes, "%s of %s", what, name); err != nil {
				return err
			}
			if err := cl.RemoveDKIM(c.Context(), string(name), args[1]); err != nil {
				return err
			}
			return a.say(map[string]string{"domain": string(name), "removed": args[1]}, "key %s of %s removed", args[1], name)
		},
	}
	c.Flags().BoolVar(&yes, "yes", false, yesHelp)
	return c
}
