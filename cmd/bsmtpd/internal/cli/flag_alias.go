package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// A FlagAlias joins two names of one flag.
type FlagAlias struct {
	flag  *pflag.Flag
	value pflag.Value // the flag's original value
	given string      // the name that was last used on the command line
}

// AliasFlag adds alias as a second name of the existing flag name of c, and mentions it in that flag's help. The flag
// must take a single value. Giving both names with different values is a usage error.
func AliasFlag(c *cobra.Command, name, alias string) *FlagAlias {
	flag := c.Flags().Lookup(name)
	a := &FlagAlias{flag: flag, value: flag.Value}
	flag.Value = aliasValue{a, name}
	flag.Usage += " (alias: --" + alias + ")"
	c.Flags().AddFlag(&pflag.Flag{Name: alias, Value: aliasValue{a, alias}, Hidden: true})
	return a
}

// Name returns the flag as the user wrote it, such as "--since", for error messages.
func (a *FlagAlias) Name() string {
	if a.given == "" {
		return "--" + a.flag.Name
	}
	return "--" + a.given
}

// aliasValue is the pflag.Value behind one of the names of a FlagAlias.
type aliasValue struct {
	alias *FlagAlias
	name  string
}

func (v aliasValue) String() string { return v.alias.value.String() }
func (v aliasValue) Type() string   { return v.alias.value.Type() }

func (v aliasValue) Set(s string) error {
	a := v.alias
	otherNameGiven := a.given != "" && a.given != v.name
	if otherNameGiven && s != v.String() {
		return fmt.Errorf("--%s and --%s are the same flag, and it is already set to %q; give only one", a.given, v.name, v.String())
	}
	a.given = v.name
	if v.name != a.flag.Name { // pflag marks only the flag that was named
		a.flag.Changed = true
	}
	return a.value.Set(s)
}
