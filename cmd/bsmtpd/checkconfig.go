package main

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"bsmtpd/host"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

func checkConfigCommand(a *app) *cobra.Command {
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
		Args: exactly(),
		RunE: func(*cobra.Command, []string) error {
			if file == "" {
				file = a.getenv("BSMTPD_CONFIG")
			}
			source, err := a.source(file, sets)
			if err != nil {
				return err
			}
			cfg, err := config.Load(source)
			var problems config.Problems
			switch {
			case errors.As(err, &problems):
				return fmt.Errorf("%w\n%s", err, plural(int64(len(problems)), "problem"))
			case err != nil:
				return err
			}
			ends, err := a.certificates(cfg)
			if err = errors.Join(err, node.CheckKey(a.host, cfg.Node)); err != nil {
				return err
			}
			for _, w := range append(ends, a.warnings(cfg, file)...) {
				a.note("warning: %s", w)
			}
			switch {
			case dump:
				fmt.Fprint(a.out, config.Dump(cfg))
				return nil
			case file == "":
				return a.say(map[string]bool{"ok": true}, "the configuration (defaults and environment) is valid")
			}
			return a.say(map[string]bool{"ok": true}, "%s is valid", file)
		},
	}
	c.Flags().StringVar(&file, "config", "", "YAML configuration file (default $BSMTPD_CONFIG; if unset, only defaults and the environment apply)")
	c.Flags().StringArrayVar(&sets, "set", nil, "override a setting as key=value; takes precedence over the file and environment")
	c.Flags().BoolVar(&dump, "dump", false, "print the effective configuration with secrets redacted")
	return c
}

// certificates reads those that a server would read: with a key that does not fit it would not start.
// What is given says which of them end.
func (a *app) certificates(c *config.Config) (ends []string, err error) {
	for _, of := range []struct{ part, cert, key string }{
		{"smtpd", c.SMTPD.TLSCert, c.SMTPD.TLSKey}, {"relay", c.Relay.TLSCert, c.Relay.TLSKey}, {"api", c.API.TLSCert, c.API.TLSKey},
		{"mailbox", c.Mailbox.TLSCert, c.Mailbox.TLSKey},
	} {
		certs, wrong := host.LoadCerts(a.host.FS, slog.New(slog.DiscardHandler), of.cert, of.key)
		if wrong != nil {
			err = errors.Join(err, fmt.Errorf("%s.%w", of.part, wrong))
		} else if w := certs.Warning(); w != "" {
			ends = append(ends, of.part+".tls_cert: "+w)
		}
	}
	return ends, err
}
