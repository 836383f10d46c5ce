package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Group returns a command that only contains subcommands.
func Group(use, short, long string, subcommands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Long: long}
	c.AddCommand(subcommands...)
	return c
}

// ExactArgs requires exactly the named arguments. The names appear in error messages.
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

// OneOrMoreArgs requires at least one argument. The name appears in the error message.
func OneOrMoreArgs(name string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return Usagef("%s: missing argument %s; see \"%s --help\"", c.CommandPath(), name, c.CommandPath())
		}
		return nil
	}
}

// OptionalArgs accepts at most the named arguments. It rejects an empty one, for the same reason as RejectEmptyFlags.
func OptionalArgs(names ...string) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		if len(args) > len(names) {
			return Usagef("%s: unexpected argument %q; see \"%s --help\"", c.CommandPath(), args[len(names)], c.CommandPath())
		}
		if i := slices.Index(args, ""); i >= 0 {
			return Usagef("the argument %s is empty; give it a value or omit it", names[i])
		}
		return nil
	}
}

// RejectEmptyFlags returns a usage error if one of the named flags was given an empty value, as from an unset shell
// variable. The command would otherwise act on its default, which is often everything. It ignores flags that c lacks.
func RejectEmptyFlags(c *cobra.Command, names ...string) error {
	for _, name := range names {
		if !c.Flags().Changed(name) {
			continue
		}
		if value := strings.TrimSpace(c.Flags().Lookup(name).Value.String()); value == "" || value == "[]" {
			return Usagef("--%s is empty; give it a value or omit it", name)
		}
	}
	return nil
}

// AddDataFlag adds --data to c and its subcommands.
func (a *App) AddDataFlag(c *cobra.Command) {
	c.PersistentFlags().StringVar(&a.DataDir, "data", "",
		"data directory of the local server (default $"+EnvData+" or $"+envDataDir+", then ./data, then the installed server's directory)")
}

// AddServerFlags adds the flags for connecting to a running server to c and its subcommands.
func (a *App) AddServerFlags(c *cobra.Command) {
	f := c.PersistentFlags()
	f.StringVar(&a.server, "server", "", "API URL to use instead of the local socket (default $"+envServer+")")
	f.StringVar(&a.tokenFile, "token-file", "", "file containing the API token for --server (default: the token in $"+EnvToken+")")
	f.StringVar(&a.caFile, "ca", "", "PEM file of CA certificates to trust for an HTTPS --server (default: system CAs)")
	f.BoolVar(&a.stale, "stale", false, "read the node's local data even without quorum, and report how old it is")
	f.BoolVar(&a.plainToken, "plain-token", false, "allow sending the token to a remote host over unencrypted HTTP")
}

// AddOutputFlag adds --output to c and its subcommands.
func (a *App) AddOutputFlag(c *cobra.Command) {
	c.PersistentFlags().StringVarP(&a.Output, "output", "o", "", "output format: table, json (JSON Lines) or csv")
}

// AddYesFlag adds --yes, which skips a confirmation, to c.
func AddYesFlag(c *cobra.Command, yes *bool) { c.Flags().BoolVar(yes, "yes", false, YesHelp) }

// AddReasonFlag adds --reason, for the audit log, to c.
func AddReasonFlag(c *cobra.Command, reason *string) {
	c.Flags().StringVar(reason, "reason", "", "reason to record in the audit log")
}

// IfChanged returns value if the flag was specified, and nil otherwise.
func IfChanged[T any](c *cobra.Command, flag string, value T) *T {
	if !c.Flags().Changed(flag) {
		return nil
	}
	return &value
}

// AnyFlagChanged reports whether any of the command's own flags was specified.
func AnyFlagChanged(c *cobra.Command) bool {
	changed := false
	c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) { changed = changed || f.Changed })
	return changed
}
