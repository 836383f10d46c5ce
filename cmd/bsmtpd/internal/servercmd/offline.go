package servercmd

import (
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/node/config"
)

// offlineFlags holds the flags of commands that operate on a stopped server's data directory. The flags select that
// server's configuration.
type offlineFlags struct {
	file      string
	overrides []string
}

func (o *offlineFlags) addTo(c *cobra.Command, a *cli.App) {
	c.Flags().StringVar(&o.file, "config", a.Getenv("BSMTPD_CONFIG"), "configuration file (default $BSMTPD_CONFIG, if set)")
	c.Flags().StringArrayVar(&o.overrides, "set", nil, "override a setting as key=value; takes precedence over the file and environment")
}

// serveCommandLine returns the command line that starts a server with the same data directory. It repeats the
// settings given as flags, but not those from the environment. A value with a secret is replaced by a placeholder.
func (o *offlineFlags) serveCommandLine(a *cli.App) string {
	usesServiceSettings := o.file == config.ServiceDir+"/bsmtpd.yaml" && a.ExplicitDataDir() == "" && len(o.overrides) == 0
	if _, err := a.Host.FS.Stat("/run/systemd/system"); err == nil && usesServiceSettings {
		return "systemctl restart bsmtpd"
	}
	args := []string{"bsmtpd", "serve"}
	if o.file != "" && o.file != a.Getenv("BSMTPD_CONFIG") {
		args = append(args, "--config", output.ShellQuote(o.file))
	}
	if a.DataDir != "" {
		args = append(args, "--data", output.ShellQuote(a.DataDir))
	}
	for _, s := range o.overrides {
		if key, value, _ := strings.Cut(s, "="); config.HasSecret(key, value) {
			args = append(args, "--set", key+"=<INSERT-SECRET-SETTING>") // unquoted, so that a shell rejects it
		} else {
			args = append(args, "--set", output.ShellQuote(s))
		}
	}
	return strings.Join(args, " ")
}

func (o *offlineFlags) loadConfig(a *cli.App) (*config.Config, error) {
	source, err := configSource(a, o.file, o.overrides)
	if err != nil {
		return nil, err
	}
	return config.Load(source)
}
