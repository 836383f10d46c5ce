package servercmd

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// CheckConfigCommand returns the "bsmtpd check-config" command.
func CheckConfigCommand(a *cli.App) *cobra.Command {
	var file string
	var overrides []string
	var dump bool
	c := &cobra.Command{
		Use:   "check-config",
		Short: "Validate the configuration",
		Long: `Load the configuration from the file and the environment as "bsmtpd serve" would, and
report all problems without starting a server. The exit code is 1 if the configuration is
invalid.`,
		Example: `  bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml
  bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml --dump`,
		Args: cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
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
			certWarnings, err := checkCertificates(a, cfg)
			if err = errors.Join(err, node.CheckKey(a.Host, cfg.Node)); err != nil {
				return err
			}
			for _, w := range append(certWarnings, configWarnings(a, cfg, file)...) {
				a.Note("warning: %s", w)
			}
			switch {
			case dump:
				fmt.Fprint(a.Out, config.Dump(cfg))
				return nil
			case file == "":
				return a.PrintResult(map[string]bool{"ok": true}, "the configuration (defaults and environment) is valid")
			}
			return a.PrintResult(map[string]bool{"ok": true}, "%s is valid", file)
		},
	}
	c.Flags().StringVar(&file, "config", "", "YAML configuration file (default $BSMTPD_CONFIG; if unset, only defaults and the environment apply)")
	c.Flags().StringArrayVar(&overrides, "set", nil, "override a setting as key=value; takes precedence over the file and environment")
	c.Flags().BoolVar(&dump, "dump", false, "print the effective configuration with secrets redacted")
	return c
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
