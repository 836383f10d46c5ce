package cli

import "github.com/spf13/cobra"

// Group is a command that only has others below it.
func Group(use, short, long string, subcommands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Long: long}
	c.AddCommand(subcommands...)
	return c
}

// ExactArgs checks the number of arguments; names says what they are.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) < len(names) {
			return Usagef("%s: missing argument %s; see \"%s --help\"", c.CommandPath(), names[len(args)], c.CommandPath())
		}
		if len(args) > len(names) {
			return Usagef("%s: unexpected argument %q; see \"%s --help\"", c.CommandPath(), args[len(names)], c.CommandPath())
		}
		return nil
	}
}

// OneOrMoreArgs wants one or more arguments of a kind.
func OneOrMoreArgs(name string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return Usagef("%s: missing argument %s; see \"%s --help\"", c.CommandPath(), name, c.CommandPath())
		}
		return nil
	}
}

// OptionalArgs wants the named arguments or fewer.
func OptionalArgs(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) > len(names) {
			return Usagef("%s: unexpected argument %q; see \"%s --help\"", c.CommandPath(), args[len(names)], c.CommandPath())
		}
		return nil
	}
}

func (a *App) AddDataFlag(c *cobra.Command) {
	c.PersistentFlags().StringVar(&a.DataDir, "data", "",
		"data directory of the local server (default $"+EnvData+" or $"+envDataDir+", then ./data, then the installed server's directory)")
}

// AddServerFlags are for commands that ask a running server.
func (a *App) AddServerFlags(c *cobra.Command) {
	f := c.PersistentFlags()
	f.StringVar(&a.server, "server", "", "API URL to use instead of the local socket (default $"+envServer+")")
	f.StringVar(&a.tokenFile, "token-file", "", "file containing the API token for --server (default: the token in $"+EnvToken+")")
	f.StringVar(&a.caFile, "ca", "", "PEM file of CA certificates to trust for an HTTPS --server (default: system CAs)")
	f.BoolVar(&a.stale, "stale", false, "read the node's local data even without quorum, and report how old it is")
	f.BoolVar(&a.plainToken, "plain-token", false, "allow sending the token to a remote host over unencrypted HTTP")
}

func (a *App) AddOutputFlag(c *cobra.Command) {
	c.PersistentFlags().StringVarP(&a.Output, "output", "o", "", "output format: table, json (JSON Lines) or csv")
}
