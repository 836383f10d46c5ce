package accountcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/filter/policy"
)

// settingsHelp says once what the settings about files have in common.
const settingsHelp = `

The filter checks attachments for certain file types and macros, even inside archives and
documents. Each type has a flag, such as --dos-programs, which can be off (accept the
message), on (quarantine it) or strict (reject it, so the sender is informed).`

// ofFiles reports whether a setting is about files or macros.
func ofFiles(s policy.Setting) bool {
	return s.Group == policy.GroupFiles || s.Group == policy.GroupMacros
}

// choice is the value of a flag whose help shows what there is to choose in few letters.
type choice string

func (c *choice) String() string     { return string(*c) }
func (c *choice) Set(s string) error { *c = choice(s); return nil }
func (c *choice) Type() string       { return "off|on|strict" }

// addSettings adds a flag for each setting of the spam filter.
func addSettings(c *cobra.Command) {
	c.Long += settingsHelp
	for _, s := range policy.AllSettings() {
		does := s.Description
		if ofFiles(s) {
			c.Flags().Var(new(choice), s.Key, does)
			continue
		}
		if len(s.Values) > 0 && !strings.Contains(does, ": "+s.Values[0]+", ") { // some descriptions list their values
			does += " (" + strings.Join(s.Values, ", ") + ")"
		}
		c.Flags().String(s.Key, "", does)
	}
}

// settingsGiven are those that were said, and whether nothing else was. Mistakes are of usage.
func settingsGiven(c *cobra.Command) (set wire.Filters, alone bool, err error) {
	all := policy.AllSettings()
	alone = true
	c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Changed {
			return
		}
		i := slices.IndexFunc(all, func(s policy.Setting) bool { return s.Key == f.Name })
		if i < 0 {
			alone = false
			return
		}
		value := strings.TrimSpace(f.Value.String())
		if value != "" && err == nil {
			if value, err = all[i].ParseValue(value); err != nil {
				err = cli.Usagef("--%v", err)
			}
		}
		if set == nil {
			set = wire.Filters{}
		}
		set[f.Name] = value
	})
	return set, alone && len(set) > 0, err
}

// wantsList warns who has just said that listed addresses alone get mail, and has no list: all do. The setting was
// changed, so nothing here is an error.
func wantsList(a *cli.App, set wire.Filters, inForce func() (wire.FilterInForce, error)) {
	if set["recipients"] != policy.Listed {
		return
	}
	now, _ := inForce()
	for _, d := range now.Unlisted {
		a.Note("warning: %s has no recipient list, so every address is accepted; to create one: bsmtpd recipients add %[1]s ADDRESS...", d)
	}
}

// warnNoEffect prints the server's explanation of settings that were stored but have no effect.
func warnNoEffect(a *cli.App, explanation string) {
	if explanation != "" {
		a.Note("warning: %s", output.Sanitize(explanation))
	}
}

// chosen leaves out, where the filter is off, what nobody has chosen for the account: the account itself
// would stand far above the screen.
func chosen(f *wire.FilterInForce) *wire.FilterInForce {
	if !f.Filtered {
		f.Settings = slices.DeleteFunc(f.Settings, func(s wire.FilterSetting) bool { return s.From == "provider" })
	}
	return f
}

// showSettings tells each setting in force, from whom it is and what it does.
func showSettings(a *cli.App, f *wire.FilterInForce) error {
	switch {
	case a.CSV():
	case f.Filtered:
		fmt.Fprintln(a.Out)
	case len(f.Settings) == 0:
		_, err := fmt.Fprintf(a.Out, "\nThe spam filter is off for account %s. To enable it:\nbsmtpd account set %s --filtered\n", f.Login, f.Login)
		return err
	default:
		fmt.Fprintf(a.Out, "\nThe spam filter is off for account %s. These settings apply once you enable it:\nbsmtpd account set %s --filtered\n\n", f.Login, f.Login)
		if slices.ContainsFunc(f.Settings, func(s wire.FilterSetting) bool { return s.Key == policy.KeyRecipients && s.Value == policy.Listed }) {
			fmt.Fprintln(a.Out, `recipients=listed also applies without the filter, unless "bsmtpd status" warns otherwise.`)
		}
	}
	t := a.Table("FILTER", "VALUE", a.Label("SOURCE", "FROM"), a.Label("DESCRIPTION", "WHAT IT DOES"))
	t.Width = a.TextWidth()
	group := ""
	for _, s := range f.Settings {
		if s.Group != group { // older servers have none
			group = s.Group
			t.Title("")
			t.Title(group)
		}
		t.Row(s.Key, cmp.Or(s.Value, "none"), s.From, s.Does)
	}
	return t.End()
}
