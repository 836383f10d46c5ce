package servercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/host"
	"bsmtpd/host/sandbox"
	"bsmtpd/node"
	"bsmtpd/node/backup"
	"bsmtpd/node/config"
)

// CheckConfigCommand returns the "bsmtpd check-config" command.
func CheckConfigCommand(a *cli.App) *cobra.Command {
	var file string
	var overrides []string
	var show, tlsa bool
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
So does an unusable backup repository; an S3 service is not contacted.

Run as root, it reads the files as the server's user. By default that is node.user, or
bsmtpd if that user owns the data directory. If that user cannot read a configuration file
outside /etc/bsmtpd, this is only a warning, unless --user is given. Other users cannot
check the data directory, and get a warning.`,
		Example: `  bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml
  bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml --print`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if file == "" {
				file = a.Getenv("BSMTPD_CONFIG")
			}
			source, err := configSource(a, file, overrides)
			if err != nil {
				return err
			}
			source.User, source.Starting = check.user, true
			cfg, err := config.Load(source)
			var problems config.Problems
			switch {
			case errors.As(err, &problems):
				return fmt.Errorf("%w\n%s", err, output.Plural(len(problems), "problem"))
			case err != nil:
				return err
			}
			warnings, err := check.run(c.Context(), a, source, cfg)
			for _, w := range append(warnings, configWarnings(a, cfg, file)...) {
				a.Note("warning: %s", w)
			}
			switch {
			case show: // also after a problem, because the effective settings may explain it
				a.Note("configuration file: %s", cmp.Or(file, "none (defaults and environment); to read one, use --config"))
				fmt.Fprint(a.Out, config.Dump(cfg))
			case err == nil && tlsa:
				err = printTLSA(a, cfg)
			case err == nil && file == "":
				err = a.PrintResult(map[string]bool{"ok": true}, "the configuration (defaults and environment) is valid; to check a file, use --config")
			case err == nil:
				err = a.PrintResult(map[string]bool{"ok": true}, "%s is valid", file)
			}
			return err
		},
	}
	c.Flags().StringVar(&file, "config", "", "YAML configuration file (default $BSMTPD_CONFIG; if unset, only defaults and the environment apply)")
	c.Flags().StringArrayVar(&overrides, "set", nil, "override a setting as key=value; takes precedence over the file and environment")
	c.Flags().BoolVar(&show, "print", false, "print the effective configuration with secrets redacted")
	c.Flags().BoolVar(&tlsa, "tlsa", false, "print the TLSA records (DANE) for the RSA and ECDSA keys of the MX listener")
	c.Flags().StringVar(&check.user, "user", "", "system user as which the server runs (needs root)")
	c.Flags().BoolVar(&check.configOnly, "config-only", false, "skip the data directory, the user and the ports, as for another machine's configuration")
	return c
}

// printTLSA prints the MX listener's TLSA records in zone file format or as JSON.
func printTLSA(a *cli.App, c *config.Config) error {
	records, err := node.TLSARecords(a.Host, c, false)
	if err != nil {
		return fmt.Errorf("--tlsa: %w", err)
	}
	if a.JSON() {
		var list []map[string]string
		for _, record := range records {
			list = append(list, map[string]string{"name": record.Name, "type": record.Type, "value": record.Value})
		}
		return a.PrintJSON(list)
	}
	for _, record := range records {
		fmt.Fprint(a.Out, record.ZoneEntry())
	}
	return nil
}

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
	name, setting := s.serverUser(a, c.Node)
	isOtherUser := name != "" && name != host.UserName(os.Geteuid()) && name != strconv.Itoa(os.Geteuid())
	if cannotSwitch := isOtherUser && os.Geteuid() != 0 && s.user == ""; s.configOnly || cannotSwitch {
		if err = checkConfigured(); !s.configOnly {
			warnings = append(warnings, fmt.Sprintf("the data directory was not checked; for that, run this command as root or as %s", name))
		}
		return warnings, err
	}
	var user *sandbox.User
	if name != "" {
		if user, err = sandbox.TargetUser(name); err != nil {
			return nil, fmt.Errorf("%s: %w", setting, err)
		}
	}
	checkDataDir := func() error {
		if err := backup.CheckRepo(ctx, a.Host, c.Backup, c.Node.DataDir, a.Getenv); err != nil {
			warnings = append(warnings, fmt.Sprintf("backups will fail: %v", err))
		}
		dirWarnings, err := node.CheckDataDir(a.Host, c.Node)
		if warnings = append(warnings, dirWarnings...); err != nil {
			return err
		}
		return node.CheckLocalSetup(a.Host, c)
	}
	if user == nil {
		err = errors.Join(checkConfigured(), checkDataDir())
		return append(warnings, node.ListenWarnings(ctx, a.Host, c)...), err
	}
	_, statErr := a.Host.FS.Stat(c.Node.DataDir)
	rootCreatesDir := c.Node.User != "" && errors.Is(statErr, fs.ErrNotExist) // see switchUser
	source.User = user.Name
	err = user.Impersonate(func() error {
		err := checkConfigured()
		if s.isPrivateDraft(source) {
			warnings = append(warnings, fmt.Sprintf("user %s cannot read %s, so the server does not start with the file as it is", user.Name, source.File))
		} else if _, loadErr := config.Load(source); loadErr != nil {
			err = loadErr // names the same files, with advice
		}
		if !rootCreatesDir {
			err = errors.Join(err, checkDataDir())
		}
		return err
	})
	if err != nil {
		err = fmt.Errorf("%w\nchecked as user %s; if the server runs as another user, name it with --user", err, user.Name)
	} else if rootCreatesDir {
		err = checkDataDir()
	}
	return append(warnings, node.ListenWarnings(ctx, a.Host, c)...), err
}

// isPrivateDraft reports whether the current user cannot read a configuration file that is not the service's.
// Deployment tools validate such a temporary copy before they install it. With --user, every file must be readable.
func (s startCheck) isPrivateDraft(source config.Options) bool {
	if s.user != "" || source.File == "" || filepath.Dir(source.File) == config.ServiceDir {
		return false
	}
	_, err := config.ReadFile(source.FS, source.File)
	return errors.Is(err, fs.ErrPermission)
}

// serverUser returns the user as which the server would run, or "" if that is unknown, and the setting that names it.
func (s startCheck) serverUser(a *cli.App, c config.Node) (name, setting string) {
	switch {
	case s.user != "":
		return s.user, "--user"
	case c.User != "":
		return c.User, "node.user"
	case host.OwnerName(a.Host.FS, c.DataDir) == config.ServiceUser:
		return config.ServiceUser, "owner of node.data_dir"
	}
	return "", ""
}

// checkFiles loads the certificates and tokens that the configuration names.
func checkFiles(a *cli.App, c *config.Config) (warnings []string, err error) {
	warnings, err = checkCertificates(a, c)
	return warnings, errors.Join(err, node.CheckTokensAndCA(a.Host, c))
}

// checkCertificates loads the configured TLS certificates, because a server would not start with a mismatched key.
// It returns a warning for each certificate that is about to expire.
func checkCertificates(a *cli.App, c *config.Config) (certWarnings []string, err error) {
	check := func(section, cert, key string, second host.ECDSAFiles) {
		certs, loadErr := host.LoadCerts(a.Host.FS, slog.New(slog.DiscardHandler), cert, key, second)
		if loadErr != nil {
			err = errors.Join(err, fmt.Errorf("%s.%w", section, loadErr))
		}
		for _, w := range certs.Warnings(section + ".") {
			certWarnings = append(certWarnings, w.Text)
		}
	}
	check("smtpd", c.SMTPD.TLSCert, c.SMTPD.TLSKey, c.SMTPD.ECDSAFiles)
	check("relay", c.Relay.TLSCert, c.Relay.TLSKey, c.Relay.ECDSAFiles)
	check("api", c.API.TLSCert, c.API.TLSKey, c.API.ECDSAFiles)
	check("mailbox", c.Mailbox.TLSCert, c.Mailbox.TLSKey, c.Mailbox.ECDSAFiles)
	for i, entry := range c.Delivery.ClientCerts {
		check(fmt.Sprintf("delivery.client_certificates[%d]", i), entry.TLSCert, entry.TLSKey, host.ECDSAFiles{})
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
