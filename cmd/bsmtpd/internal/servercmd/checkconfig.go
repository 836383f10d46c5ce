package servercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/host/sandbox"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// CheckConfigCommand returns the "bsmtpd check-config" command.
func CheckConfigCommand(a *cli.App) *cobra.Command {
	var file string
	var overrides []string
	var dump bool
	var check startCheck
	c := &cobra.Command{
		Use:   "check-config",
		Short: "Validate the configuration",
		Long: `Load the configuration from the file and the environment as "bsmtpd serve" would, and
report what would stop the start. The exit code is 1 if there is a problem. The command
changes nothing, and is safe while the server runs.

It checks the settings, the secrets, the certificates and the encryption key, and the
identity, format and permissions of the data directory. To find damaged data, use
"bsmtpd spool verify". If the server is stopped, ports that are in use cause a warning.

Run as root, it reads the files as the server's user. By default that is node.user, or
bsmtpd if that user owns the data directory.`,
		Example: `  bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml
  bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml --dump`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if file == "" {
				file = a.Getenv("BSMTPD_CONFIG")
			}
			source, err := configSource(a, file, overrides)
			if err != nil {
				return err
			}
			cfg, err := config.Load(source)
			var problems config.Problems
			switch {
			case errors.As(err, &problems):
				return fmt.Errorf("%w\n%s", err, output.Plural(int64(len(problems)), "problem"))
			case err != nil:
				return err
			}
			warnings, err := check.run(c.Context(), a, source, cfg)
			for _, w := range append(warnings, configWarnings(a, cfg, file)...) {
				a.Note("warning: %s", w)
			}
			if dump { // also after a problem, because the effective settings may explain it
				fmt.Fprint(a.Out, config.Dump(cfg))
			}
			switch {
			case dump || err != nil:
				return err
			case file == "":
				return a.PrintResult(map[string]bool{"ok": true}, "the configuration (defaults and environment) is valid")
			}
			return a.PrintResult(map[string]bool{"ok": true}, "%s is valid", file)
		},
	}
	c.Flags().StringVar(&file, "config", "", "YAML configuration file (default $BSMTPD_CONFIG; if unset, only defaults and the environment apply)")
	c.Flags().StringArrayVar(&overrides, "set", nil, "override a setting as key=value; takes precedence over the file and environment")
	c.Flags().BoolVar(&dump, "dump", false, "print the effective configuration with secrets redacted")
	c.Flags().StringVar(&check.user, "user", "", "system user as which the server runs (needs root)")
	c.Flags().BoolVar(&check.configOnly, "config-only", false, "skip the data directory, the user and the ports, as for another machine's configuration")
	return c
}

// serviceUser is the system user of the systemd unit.
const serviceUser = "bsmtpd"

// startCheck holds the flags that select the checks outside the configuration file.
type startCheck struct {
	user       string
	configOnly bool
}

// run returns the problems that would stop a server with a valid configuration from starting.
func (s startCheck) run(ctx context.Context, a *cli.App, source config.Options, c *config.Config) (warnings []string, err error) {
	checkConfigured := func() (err error) {
		warnings, err = checkFiles(a, c)
		return errors.Join(err, node.CheckKey(a.Host, c.Node))
	}
	if s.configOnly {
		err = checkConfigured()
		return warnings, err
	}
	checkAll := func() error {
		err := checkConfigured()
		dirWarnings, dirErr := node.CheckDataDir(a.Host, c.Node)
		if warnings = append(warnings, dirWarnings...); dirErr == nil {
			dirErr = node.CheckLocalSetup(a.Host, c)
		}
		return errors.Join(err, dirErr)
	}
	switch user, userErr := s.serverUser(a, c.Node); {
	case userErr != nil:
		return nil, userErr
	case user == nil:
		err = checkAll()
	default:
		err = user.Impersonate(func() error {
			_, err := config.Load(source)
			return errors.Join(err, checkAll())
		})
		if err != nil {
			err = fmt.Errorf("%w\nchecked as user %s; if the server runs as another user, name it with --user", err, user.Name)
		}
	}
	return append(warnings, node.ListenWarnings(ctx, a.Host, c)...), err
}

// serverUser returns the user as which the server would run, or nil to check as the current user.
func (s startCheck) serverUser(a *cli.App, c config.Node) (*sandbox.User, error) {
	name, setting := s.user, "--user"
	switch {
	case name != "":
	case os.Geteuid() != 0:
		return nil, nil
	case c.User != "":
		name, setting = c.User, "node.user"
	case host.OwnerName(a.Host.FS, c.DataDir) == serviceUser:
		name = serviceUser
	default:
		return nil, nil
	}
	user, err := sandbox.TargetUser(name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", setting, err)
	}
	return user, nil
}

// checkFiles loads the certificates and tokens that the configuration names.
func checkFiles(a *cli.App, c *config.Config) (warnings []string, err error) {
	warnings, err = checkCertificates(a, c)
	return warnings, errors.Join(err, node.CheckTokensAndCA(a.Host, c))
}

// checkCertificates loads the configured TLS certificates, because a server would not start with a mismatched key.
// It returns a warning for each certificate that is about to expire.
func checkCertificates(a *cli.App, c *config.Config) (certWarnings []string, err error) {
	for _, pair := range []struct{ section, cert, key string }{
		{"smtpd", c.SMTPD.TLSCert, c.SMTPD.TLSKey}, {"relay", c.Relay.TLSCert, c.Relay.TLSKey}, {"api", c.API.TLSCert, c.API.TLSKey},
		{"mailbox", c.Mailbox.TLSCert, c.Mailbox.TLSKey},
	} {
		certs, loadErr := host.LoadCerts(a.Host.FS, slog.New(slog.DiscardHandler), pair.cert, pair.key)
		if loadErr != nil {
			err = errors.Join(err, fmt.Errorf("%s.%w", pair.section, loadErr))
		} else if w := certs.Warning(); w != "" {
			certWarnings = append(certWarnings, pair.section+".tls_cert: "+w)
		}
	}
	if c.ACME.Enabled() {
		_, rootsErr := c.ACME.Roots(a.Host.FS)
		err = errors.Join(err, rootsErr)
		if c.Node.Hostname == "" && a.Host.Name != nil {
			if _, nameErr := c.ACME.CertificateNames(a.Host.Name()); nameErr != nil {
				err = errors.Join(err, fmt.Errorf("acme: %w; set node.hostname", nameErr))
			}
		}
	}
	return certWarnings, err
}
