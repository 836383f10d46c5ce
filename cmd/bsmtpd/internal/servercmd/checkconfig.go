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

// CheckConfigCommand returns "bsmtpd check-config".
func CheckConfigCommand(a *cli.App) *cobra.Command {
	var file string
	var sets []string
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
			source, err := source(a, file, sets)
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
			ends, err := certificates(a, cfg)
			if err = errors.Join(err, node.CheckKey(a.Host, cfg.Node)); err != nil {
				return err
			}
			for _, w := range append(ends, warnings(a, cfg, file)...) {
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
	c.Flags().StringArrayVar(&sets, "set", nil, "override a setting as key=value; takes precedence over the file and environment")
	c.Flags().BoolVar(&dump, "dump", false, "print the effective configuration with secrets redacted")
	return c
}

// certificates reads those that a server would read: with a key that does not fit it would not start.
// What is given says which of them end.
func certificates(a *cli.App, c *config.Config) (ends []string, err error) {
	for _, of := range []struct{ part, cert, key string }{
		{"smtpd", c.SMTPD.TLSCert, c.SMTPD.TLSKey}, {"relay", c.Relay.TLSCert, c.Relay.TLSKey}, {"api", c.API.TLSCert, c.API.TLSKey},
		{"mailbox", c.Mailbox.TLSCert, c.Mailbox.TLSKey},
	} {
		certs, wrong := host.LoadCerts(a.Host.FS, slog.New(slog.DiscardHandler), of.cert, of.key)
		if wrong != nil {
			err = errors.Join(err, fmt.Errorf("%s.%w", of.part, wrong))
		} else if w := certs.Warning(); w != "" {
			ends = append(ends, of.part+".tls_cert: "+w)
		}
	}
	return ends, err
}
