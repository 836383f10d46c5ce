package root

import (
	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func versionCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Long:    "Print the version of this binary. For the versions of running nodes, use\n\"bsmtpd cluster status\".",
		Example: "  bsmtpd version",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			return a.PrintResult(map[string]string{"version": cli.Version()}, "bsmtpd version %s", cli.Version())
		},
	}
	a.AddOutputFlag(c)
	return c
}
