package accountcmd

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

const (
	maxCAFile        = 1 << 20
	ldapPollInterval = time.Second
	ldapWait         = 5 * time.Minute // covers a sync whose node has stopped, and its repetition
)

func recipientsLDAP(a *cli.App) *cobra.Command {
	return cli.Group("ldap", "Sync a recipient list from Active Directory or LDAP", `A domain's recipient list can be synced from the customer's LDAP directory: on a schedule,
when the customer logs in, and before an unlisted address is rejected. Addresses that were
added or imported stay on the list.

If a sync fails, finds nothing or finds far fewer addresses, the previous list is kept.
Mail for other addresses is then deferred instead of rejected.`,
		ldapSet(a), ldapShow(a), ldapSync(a), ldapRemove(a))
}

// ldapFlags holds the flags of "recipients ldap set".
type ldapFlags struct {
	wire.LDAPSettings
	caFile   string
	interval time.Duration
	stdin    bool
}

func ldapSet(a *cli.App) *cobra.Command {
	var f ldapFlags
	c := &cobra.Command{
		Use:   "set DOMAIN",
		Short: "Set or change the LDAP server, and sync the list",
		Long: `Set the LDAP server from which a domain's recipient list is synced, and sync it. Settings
without a flag keep their values. The command prompts for the bind password, or reads it
with --stdin. It is needed again whenever the URL, a TLS setting or the bind DN changes.

The settings are saved even if the sync fails. The exit code is then 1.`,
		Example: `  bsmtpd recipients ldap set jansen.example --url ldaps://dc1.jansen.example --ldap-ca ca.cer \
    --bind-dn bsmtpd@jansen.example --base-dn dc=jansen,dc=example
  bsmtpd recipients ldap set jansen.example --interval 15m
  bsmtpd recipients ldap set jansen.example --stdin < new-password`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, domain mail.Domain) error {
			summary, err := cl.RecipientsSummary(c.Context(), domain)
			if err != nil {
				return err
			}
			var put wire.PutLDAP
			if summary.LDAP != nil {
				put.LDAPSettings = summary.LDAP.LDAPSettings
			}
			if err := f.applyTo(a, c.Flags(), &put); err != nil {
				return err
			}
			source, err := putLDAP(c.Context(), a, cl, domain, put)
			if err != nil {
				return err
			}
			return reportLDAPSync(c.Context(), a, cl, source, "the settings are saved, but ")
		}),
	}
	s := c.Flags()
	s.StringVar(&f.URL, "url", "", "`URL` of the server: ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS")
	s.BoolVar(&f.LoginAddress, "login-address", false, "connect to the IP address of the customer's login; HOST then only names the certificate")
	s.StringVar(&f.caFile, "ldap-ca", "", "trust the CA certificates in this PEM or DER `FILE` instead of the system's")
	s.StringVar(&f.Fingerprint, "fingerprint", "", "accept only the certificate with this `SHA256` fingerprint")
	s.BoolVar(&f.NoTLS, "no-tls", false, "skip StartTLS, which sends the password unencrypted")
	s.StringVar(&f.BindDN, "bind-dn", "", "bind as this `USER` (a DN, or user@domain for Active Directory) instead of anonymously")
	s.BoolVar(&f.stdin, "stdin", false, "read the bind password from the first line of standard input")
	s.StringVar(&f.BaseDN, "base-dn", "", "search below this `DN`")
	s.StringVar(&f.Filter, "filter", "", "LDAP search `FILTER` (default: all entries that have one of the attributes)")
	s.StringSliceVar(&f.Attributes, "attributes", nil, "`NAMES` of the attributes that hold addresses (default: mail, proxyAddresses and the usual aliases)")
	s.DurationVar(&f.interval, "interval", 0, "`DURATION` between scheduled syncs, from 1m to 24h (default 1h)")
	return c
}

// applyTo changes the settings for which a flag was given.
func (f *ldapFlags) applyTo(a *cli.App, flags *pflag.FlagSet, put *wire.PutLDAP) (err error) {
	if flags.Changed("interval") && (f.interval < time.Minute || f.interval > 24*time.Hour) {
		return cli.Usagef("--interval must be between 1m and 24h")
	}
	if f.caFile != "" {
		if f.CA, err = readCAFile(a, f.caFile); err != nil {
			return err
		}
	}
	flags.Visit(func(flag *pflag.Flag) {
		switch flag.Name {
		case "url":
			put.URL = f.URL
		case "login-address":
			put.LoginAddress = f.LoginAddress
		case "ldap-ca", "fingerprint": // one replaces the other
			put.CA, put.Fingerprint = f.CA, f.Fingerprint
		case "no-tls":
			put.NoTLS = f.NoTLS
		case "bind-dn":
			put.BindDN = f.BindDN
		case "base-dn":
			put.BaseDN = f.BaseDN
		case "filter":
			put.Filter = f.Filter
		case "attributes":
			put.Attributes = strings.Fields(strings.Join(f.Attributes, " "))
		case "interval":
			put.IntervalMinutes = int(f.interval / time.Minute)
		}
	})
	if put.URL == "" || put.BaseDN == "" {
		return cli.Usagef("specify the server with --url, and where to search with --base-dn")
	}
	if f.stdin {
		put.Password, err = cli.ReadPassword(a.In)
	}
	return err
}

// readCAFile returns a certificate file as PEM. Windows exports DER by default.
func readCAFile(a *cli.App, name string) (string, error) {
	in, err := a.Open(name)
	if err != nil {
		return "", err
	}
	defer in.Close()
	data, err := io.ReadAll(io.LimitReader(in, maxCAFile))
	if err != nil {
		return "", err
	}
	if _, err := x509.ParseCertificate(data); err == nil {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: data})), nil
	}
	decoded, err := textfile.Decode(data)
	text := textfile.ToUTF8(string(decoded))
	if err != nil || !strings.Contains(text, "-----BEGIN CERTIFICATE-----") {
		return "", fmt.Errorf("%s is not a certificate in PEM or DER format; export it as X.509 (.cer)", name)
	}
	return text, nil
}

// putLDAP saves a source. It prompts for the password if the server asks for one.
func putLDAP(ctx context.Context, a *cli.App, cl *client.Client, domain mail.Domain, put wire.PutLDAP) (wire.LDAPSource, error) {
	source, err := cl.PutLDAP(ctx, domain, put)
	if put.Password != "" || mail.KindOf(err) != mail.Invalid || mail.FieldOf(err) != "password" {
		return source, err
	}
	terminal, ok := a.In.(*os.File)
	if !ok || !output.IsTerminal(a.In) {
		return source, fmt.Errorf("%w; use --stdin", err)
	}
	if put.Password, err = a.ReadHidden(terminal, "password for "+output.Sanitize(put.BindDN)+": "); err != nil {
		return source, err
	}
	return cl.PutLDAP(ctx, domain, put)
}

// reportLDAPSync waits for a sync to end, and prints its outcome. errorPrefix precedes the reason for a failure.
func reportLDAPSync(ctx context.Context, a *cli.App, cl *client.Client, source wire.LDAPSource, errorPrefix string) (err error) {
	for deadline := time.Now().Add(ldapWait); source.Running; {
		if time.Now().After(deadline) {
			return fmt.Errorf("%sthe sync has not finished; check it later with: bsmtpd recipients ldap show %s", errorPrefix, source.Domain)
		}
		if err := host.Sleep(ctx, ldapPollInterval); err != nil {
			return err
		}
		if source, err = cl.LDAP(ctx, source.Domain); err != nil {
			return err
		}
	}
	if source.Problem == "" {
		defer a.Warn(source.NoEffect)
		return a.PrintResult(source, "%s: synced %s from %s", source.Domain, output.Plural(source.Addresses, "address"), source.URL)
	}
	if a.JSON() {
		if err := a.PrintJSON(source); err != nil {
			return err
		}
	}
	return errors.New(errorPrefix + "the sync " + ldapOutcome(source))
}

// ldapOutcome describes the last sync.
func ldapOutcome(s wire.LDAPSource) string {
	switch {
	case s.Missing > 0:
		return fmt.Sprintf("kept the previous list: %s: bsmtpd recipients ldap sync %s --accept-shrink", s.Reason, s.Domain)
	case s.Problem != "":
		return "failed, and the previous list is kept: " + output.Sanitize(s.Reason)
	case s.Running:
		return "in progress"
	}
	return "succeeded"
}

func ldapShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show DOMAIN",
		Short:   "Show the LDAP settings and the outcome of the last sync",
		Example: "  bsmtpd recipients ldap show jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, domain mail.Domain) error {
			s, err := cl.LDAP(c.Context(), domain)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(s)
			}
			defer a.Warn(s.NoEffect)
			now, p := time.Now(), a.Sheet()
			p.Line("domain", string(s.Domain))
			p.Line("URL", s.URL)
			if s.LoginAddress {
				p.Line("connects to", "the IP address of the customer's login")
			}
			p.Line("TLS", ldapTrust(s.LDAPSettings))
			p.Line("bind DN", cmp.Or(s.BindDN, "none (anonymous)"))
			p.Line("base DN", s.BaseDN)
			p.Line("filter", cmp.Or(s.Filter, "default"))
			p.Line("attributes", cmp.Or(strings.Join(s.Attributes, ", "), "default"))
			p.Line("interval", output.Plural(s.IntervalMinutes, "minute"))
			p.Line("last attempt", output.Since(now, s.Attempted))
			p.Line("result", ldapOutcome(s))
			p.Line("last success", cmp.Or(output.Since(now, s.Synced), "never"))
			p.Line("synced", output.Plural(s.Addresses, "address"))
			return p.Flush()
		}),
	}
}

func ldapTrust(s wire.LDAPSettings) string {
	switch {
	case s.NoTLS:
		return "none; the password is sent unencrypted"
	case s.Fingerprint != "":
		return "pinned to " + s.Fingerprint
	case s.CA != "":
		return "verified with the customer's CA"
	}
	return "verified with the system's CAs"
}

func ldapSync(a *cli.App) *cobra.Command {
	var req wire.SyncLDAP
	c := &cobra.Command{
		Use:   "sync DOMAIN",
		Short: "Sync the recipient list now",
		Example: `  bsmtpd recipients ldap sync jansen.example
  bsmtpd recipients ldap sync jansen.example --accept-shrink`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, domain mail.Domain) error {
			source, err := cl.SyncLDAP(c.Context(), domain, req)
			if err != nil {
				return err
			}
			return reportLDAPSync(c.Context(), a, cl, source, "")
		}),
	}
	c.Flags().BoolVar(&req.AcceptShrink, "accept-shrink", false, "accept that many addresses are no longer in the directory")
	return c
}

func ldapRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "remove DOMAIN",
		Short:   "Stop syncing and delete the bind password, but keep the list",
		Example: "  bsmtpd recipients ldap remove jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: a.WithDomain(func(c *cobra.Command, _ []string, cl *client.Client, domain mail.Domain) error {
			if err := cl.RemoveLDAP(c.Context(), domain); err != nil {
				return err
			}
			summary, err := cl.RecipientsSummary(c.Context(), domain)
			if err != nil {
				return err
			}
			return a.PrintResult(summary, "%s: no longer synced; the list keeps its %s, so add new users with \"bsmtpd recipients add\"", domain, output.Plural(summary.Listed, "address"))
		}),
	}
}
