package relaycmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// DKIMCommand returns "bsmtpd dkim".
func DKIMCommand(a *cli.App) *cobra.Command {
	return cli.Group("dkim", "Manage DKIM signing keys", "", dkimAdd(a), dkimImport(a), dkimList(a), dkimShow(a), dkimActivate(a), dkimRemove(a))
}

func dkimAdd(a *cli.App) *cobra.Command {
	var req wire.AddDKIM
	c := &cobra.Command{
		Use:   "add DOMAIN",
		Short: "Generate a DKIM key and print its DNS record",
		Long: `Generate a DKIM key for a domain and print the DNS record to publish. The key is activated
automatically once the record is published.

To rotate a key, run this command again. The old key is used until the new one is active.
Keep the old record in DNS until all mail signed with that key has been delivered.

You can also add a key for a domain that belongs to no account, such as your own. If you
name that domain in relay.dkim.domain, its key also signs customers' mail, as a second
signature if they have a key.`,
		Example: `  bsmtpd dkim add jansen.example
  bsmtpd dkim add jansen.example --ed25519`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, name mail.Domain) error {
			d, err := cl.AddDKIM(c.Context(), string(name), req)
			if err != nil || a.JSON() {
				return printJSONOrError(a, err, d)
			}
			showKeys(a, &d)
			a.Note("\nsigning starts once the record is published; check with \"bsmtpd dkim show %s\"", d.Domain)
			if d.Account == "" {
				a.Note("%s is not a customer domain, so its key signs only mail that the provider sends from it, such as bounces and notices, or signs on behalf of others (relay.dkim.domain)", d.Domain)
			}
			return nil
		}),
	}
	c.Flags().BoolVar(&req.Ed25519, "ed25519", false, "also sign with an Ed25519 key, for receivers that support it; requires a second DNS record")
	return c
}

// printJSONOrError returns err if it is not nil, and otherwise prints v as JSON.
func printJSONOrError(a *cli.App, err error, v any) error {
	if err != nil {
		return err
	}
	return a.PrintJSON(v)
}

func dkimList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the DKIM keys of all domains",
		Example: "  bsmtpd dkim list",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			t, keys := a.Table("DOMAIN", "ACCOUNT", "SELECTOR", "STATE", "ADDED"), 0
			for d, err := range cl.DKIMDomains(c.Context()) {
				if err != nil || a.JSON() {
					if err := printJSONOrError(a, err, d); err != nil {
						return err
					}
					continue
				}
				for _, k := range d.Keys {
					t.Row(string(d.Domain), string(d.Account), k.Selector, a.DisplayName(cli.DKIMStateNames, k.State),
						output.Timestamp(k.Added))
					keys++
				}
			}
			if keys == 0 && !a.JSON() {
				a.Note("no DKIM keys; to create one, run \"bsmtpd dkim add DOMAIN\"")
			}
			return t.Flush()
		}),
	}
}

func dkimShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show DOMAIN",
		Short: "Show a domain's DKIM keys and check their DNS records",
		Long: `Show a domain's DKIM keys with ready-to-paste DNS records, and check the published
records. The exit code is 1 if the record of an active key is missing or incorrect.`,
		Example: "  bsmtpd dkim show jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, name mail.Domain) error {
			d, err := cl.DKIM(c.Context(), string(name))
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(d)
			} else {
				showKeys(a, &d)
			}
			if len(d.Keys) == 0 && !a.JSON() {
				a.Note("%s has no DKIM key, so its mail is signed only by a parent domain's or the provider's key, if any; "+
					"create one with \"bsmtpd dkim add %s\"", d.Domain, d.Domain)
			}
			for _, k := range d.Keys {
				for _, r := range k.Records {
					if err == nil && k.State == "signs" && (r.Live == "wrong" || r.Live == "absent") {
						err = fmt.Errorf("receivers cannot verify the DKIM signatures of %s: %s", d.Domain, r.Found)
					}
				}
			}
			return err
		}),
	}
}

// showKeys prints DKIM keys with their DNS records. The records are not wrapped, so that they can be copied.
func showKeys(a *cli.App, d *wire.DKIM) {
	for i, k := range d.Keys {
		if i > 0 {
			a.Println()
		}
		a.Printf("key %s, created %s: %s\n", output.Sanitize(k.Selector), output.Timestamp(k.Added), formatKeyState(&k))
		for _, r := range k.Records {
			a.Printf("\n  name   %s\n  type   TXT\n", output.Sanitize(r.Name))
			switch r.Live {
			case "":
			case "right":
				a.Printf("  status published and correct\n")
			default:
				a.Printf("  status %s: %s\n", output.Sanitize(cli.DNSStateNames.Name(r.Live)), output.Sanitize(r.Found))
			}
			showTXTValue(a, &r)
			a.Printf("\n  for a zone file:\n\n%s", r.Zone)
		}
	}
}

// showTXTValue prints the value of a TXT record for pasting into a DNS provider's form. A value too long for one
// string is also printed in pieces.
func showTXTValue(a *cli.App, r *wire.TXTRecord) {
	a.Printf("  value  %s\n", output.Sanitize(r.Text))
	if len(r.Pieces) > 1 {
		a.Printf("\n  split value, for DNS providers that limit each string to 255 characters:\n\n")
		for _, p := range r.Pieces {
			a.Printf("  %s\n", output.Sanitize(p))
		}
	}
}

func formatKeyState(k *wire.DKIMKey) string {
	switch {
	case k.State == "waits":
		return "pending until its DNS record is published"
	case k.State == "signs" && k.Forced:
		return "active since " + output.Timestamp(k.Signs) + " (DNS check skipped)"
	case k.State == "signs":
		return "active since " + output.Timestamp(k.Signs)
	case k.Until.Before(time.Now()):
		return "retired; its DNS record can be removed"
	}
	return "retired; keep its DNS record until " + output.Timestamp(k.Until)
}

func dkimActivate(a *cli.App) *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use:   "activate DOMAIN SELECTOR",
		Short: "Start signing with a key whose DNS record is published",
		Long: `Start signing with a key now, if its DNS record is published. This normally happens
automatically with the first message after publication. Use --force if this server cannot
resolve the record.`,
		Example: "  bsmtpd dkim activate jansen.example bsmtp1",
		Args:    cli.ExactArgs("DOMAIN", "SELECTOR"),
		RunE: a.WithDomain(func(c *cobra.Command, args []string, cl *client.Client, name mail.Domain) error {
			if err := cl.ActivateDKIM(c.Context(), string(name), args[1], force); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"domain": string(name), "selector": args[1]}, "key %s is now active for %s", args[1], name)
		}),
	}
	c.Flags().BoolVar(&force, "force", false, "skip the DNS check")
	return c
}

func dkimRemove(a *cli.App) *cobra.Command {
	var yes bool
	c := &cobra.Command{
		Use:   "remove DOMAIN SELECTOR",
		Short: "Remove one or all of a domain's DKIM keys",
		Long: `Remove a DKIM key. The private key is destroyed and cannot be restored. Keep its DNS
record for a week, so that signed mail still in transit can be verified.

The selector "all" removes every key, after which mail is no longer signed as that domain.`,
		Example: `  bsmtpd dkim remove jansen.example bsmtp1
  bsmtpd dkim remove jansen.example all`,
		Args: cli.ExactArgs("DOMAIN", "SELECTOR"),
		RunE: a.WithDomain(func(c *cobra.Command, args []string, cl *client.Client, name mail.Domain) error {
			description := "the private DKIM key " + output.Sanitize(args[1])
			if args[1] == "all" {
				description = "all private DKIM keys"
			}
			if err := a.ConfirmDestruction(yes, "%s of %s", description, name); err != nil {
				return err
			}
			if err := cl.RemoveDKIM(c.Context(), string(name), args[1]); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"domain": string(name), "removed": args[1]}, "key %s of %s removed", args[1], name)
		}),
	}
	cli.AddYesFlag(c, &yes)
	return c
}
