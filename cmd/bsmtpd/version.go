package main

import "github.com/spf13/cobra"

func versionCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Long:    "Print the version of this binary. For the versions of running nodes, use\n\"bsmtpd cluster status\".",
		Example: "  bsmtpd version",
		Args:    exactly(),
		RunE: func(*cobra.Command, []string) error {
			return a.say(map[string]string{"version": version()}, "bsmtpd version %s", version())
		},
	}
	a.outputFlag(c)
	return c
}
