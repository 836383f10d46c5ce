package root

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// formerNames keeps renamed commands and flags working for existing scripts. It is keyed by the
// current command path, without the program name.
var formerNames = map[string]struct {
	command string            // former name of the command, if it was renamed
	flags   map[string]string // former name to current name; also applies to subcommands
}{
	"account audit":        {command: "trail"},
	"account explain":      {flags: map[string]string{"say": "customer-text"}},
	"account route":        {flags: map[string]string{"anyway": "force"}},
	"allow":                {flags: map[string]string{"sure": "force"}},
	"audit list":           {flags: map[string]string{"younger": "newer"}},
	"block":                {flags: map[string]string{"sure": "force"}},
	"cluster rotate-ca":    {command: "rotate"},
	"cluster token":        {flags: map[string]string{"life": "ttl"}},
	"cluster token revoke": {command: "drop"},
	"delivery announce":    {flags: map[string]string{"soon": "force"}},
	"demo":                 {flags: map[string]string{"pages": "portal"}},
	"dkim activate":        {command: "sign"},
	"dns recheck":          {command: "round"},
	"domain route":         {flags: map[string]string{"anyway": "force"}},
	"filter test":          {command: "try"},
	"filter train":         {command: "teach", flags: map[string]string{"back": "undo"}},
	"key rotate":           {command: "exchange"},
	"login list":           {flags: map[string]string{"double": "duplicate"}},
	"port25":               {command: "access", flags: map[string]string{"anyway": "force", "ground": "category"}},
	"port25 comment":       {command: "write"},
	"port25 line-type":     {command: "line"},
	"quarantine":           {flags: map[string]string{"younger": "newer"}},
	"queue":                {flags: map[string]string{"younger": "newer"}},
	"relay explain":        {flags: map[string]string{"say": "customer-text"}},
	"top":                  {flags: map[string]string{"every": "interval"}},
	"user":                 {command: "person", flags: map[string]string{"mail": "email"}},
	"user assign":          {command: "brought", flags: map[string]string{"nobody": "none"}},
	"user passkeys":        {flags: map[string]string{"forget": "remove"}},
	"user reset-2fa":       {command: "forget-factor"},
	"user sessions":        {flags: map[string]string{"who": "user", "end": "revoke"}},
	"user set":             {flags: map[string]string{"closed": "disable", "open": "enable"}},
}

// addFormerNames applies formerNames to c and its subcommands. Both names of a flag resolve to the
// same pflag.Flag, so Changed and completion work with either.
func addFormerNames(c *cobra.Command) {
	if name := formerNames[subcommandPath(c)].command; name != "" {
		c.Aliases = append(c.Aliases, name)
	}
	flags := map[string]string{}
	for p := c; p != nil; p = p.Parent() {
		for former, current := range formerNames[subcommandPath(p)].flags {
			if c.Flags().Lookup(current) != nil {
				flags[former] = current
			}
		}
	}
	if len(flags) > 0 {
		c.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
			return pflag.NormalizedName(cmp.Or(flags[name], name))
		})
	}
	for _, sub := range c.Commands() {
		addFormerNames(sub)
	}
}

// subcommandPath returns the path of c without the program name.
func subcommandPath(c *cobra.Command) string {
	_, path, _ := strings.Cut(c.CommandPath(), " ")
	return path
}

// manPageNames returns the name of the manual page of c, followed by the names that its aliases and
// those of its parents give it.
func manPageNames(c *cobra.Command) []string {
	if !c.HasParent() {
		return []string{c.Name()}
	}
	var names []string
	for _, parent := range manPageNames(c.Parent()) {
		for _, name := range append([]string{c.Name()}, c.Aliases...) {
			names = append(names, parent+"-"+name)
		}
	}
	return names
}
