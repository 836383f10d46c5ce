package root

import (
	"strconv"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/node"
)

func versionCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Long:    "Print the version of this binary, followed by + and the commit if that is known, and its\nprotocol version. For the versions of running nodes, use \"bsmtpd cluster status\".",
		Example: "  bsmtpd version",
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			result := map[string]string{ // only strings, as in earlier releases
				"version":  cli.Version(),
				"release":  cli.Release,
				"commit":   cli.Commit(),
				"protocol": strconv.Itoa(node.ProtocolVersion),
			}
			return a.PrintResult(result, "bsmtpd version %s", output.Version(cli.Version(), node.ProtocolVersion))
		},
	}
	a.AddOutputFlag(c)
	return c
}
