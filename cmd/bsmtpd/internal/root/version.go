package root

import (
	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
)

func versionCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Long:    "Print the version of this binary, followed by + and the commit if that is known. For the\nversions of running nodes, use \"bsmtpd cluster status\".",
		Example: "  bsmtpd version",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			return a.PrintResult(map[string]string{"version": cli.Version(), "release": cli.Release, "commit": cli.Commit()}, "bsmtpd version %s", cli.Version())
		},
	}
	a.AddOutputFlag(c)
	return c
}
