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
	"bsmtpd/filter/policy"
)

// attachmentHelp is the help text common to all attachment flags.
const attachmentHelp = `

The filter checks attachments for certain file types and macros, even inside archives and
documents. Each type has a flag, such as --dos-programs, which can be off (accept the
message), on (quarantine it) or strict (reject it, so the sender is informed).`

// isAttachmentSetting reports whether s controls a file type or macros.
func isAttachmentSetting(s policy.Setting) bool {
	return s.Group == policy.GroupFiles || s.Group == policy.GroupMacros
}

// attachmentMode is a string flag value whose type name lists the choices, which keeps the help short.
type attachmentMode string

func (m *attachmentMode) String() string     { return string(*m) }
func (m *attachmentMode) Set(s string) error { *m = attachmentMode(s); return nil }
func (m *attachmentMode) Type() string       { return "off|on|strict" }

// addFilterFlags adds a flag for each setting of the spam filter.
func addFilterFlags(c *cobra.Command) {
	c.Long += attachmentHelp
	for _, s := range policy.AllSettings() {
		usage := s.Description
		if isAttachmentSetting(s) {
			c.Flags().Var(new(attachmentMode), s.Key, usage)
			cli.GroupFlags(c, "Filtering of attachments", s.Key)
			continue
		}
		if len(s.Values) > 0 && !strings.Contains(usage, ": "+s.Values[0]+", ") { // some descriptions list their values
			usage += " (" + strings.Join(s.Values, ", ") + ")"
		}
		c.Flags().String(s.Key, "", usage)
		cli.GroupFlags(c, wire.GroupSpam, s.Key)
	}
}

// parseFilterFlags returns the filter settings that were specified, and whether they are the command's only flags.
// Invalid values are usage errors.
func parseFilterFlags(c *cobra.Command) (filters wire.Filters, filterOnly bool, err error) {
	settings := policy.AllSettings()
	filterOnly = true
	c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Changed {
			return
		}
		i := slices.IndexFunc(settings, func(s policy.Setting) bool { return s.Key == f.Name })
		if i < 0 {
			filterOnly = false
			return
		}
		value := strings.TrimSpace(f.Value.String())
		if value != "" && err == nil {
			if value, err = settings[i].ParseValue(value); err != nil {
				err = cli.Usagef("--%v", err)
			}
		}
		if filters == nil {
			filters = wire.Filters{}
		}
		filters[f.Name] = value
	})
	return filters, filterOnly && len(filters) > 0, err
}

// warnNoRecipientList warns if filters sets recipients=listed for a domain that has no recipient list, because
// every address is then accepted. It ignores errors, since the setting has already been changed.
func warnNoRecipientList(a *cli.App, filters wire.Filters, getEffective func() (wire.EffectiveFilter, error)) {
	if filters["recipients"] != policy.Listed {
		return
	}
	effective, _ := getEffective()
	for _, d := range effective.Unlisted {
		a.Note("warning: %s has no recipient list, so every address is accepted; to create one: bsmtpd recipients add %[1]s ADDRESS...", d)
	}
}

// showAccountFilter is like showFilterSettings, but omits the provider's defaults, which would scroll the account's
// details off the screen. CSV output has them if the filter is on.
func showAccountFilter(a *cli.App, f *wire.EffectiveFilter) error {
	if a.CSV() && f.Filtered {
		return showFilterSettings(a, f)
	}
	f.Settings = slices.DeleteFunc(f.Settings, func(s wire.FilterSetting) bool { return s.From == "provider" })
	if !f.Filtered {
		return showFilterSettings(a, f)
	}
	summary := "All filter settings have their defaults."
	if len(f.Settings) > 0 {
		summary = "The other filter settings have their defaults."
		if err := showFilterSettings(a, f); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(a.Out, "\n%s To list them, add -o csv.\n", summary)
	return err
}

// showFilterSettings prints each effective filter setting with its source and description.
func showFilterSettings(a *cli.App, f *wire.EffectiveFilter) error {
	switch {
	case a.CSV():
	case f.Filtered:
		a.Println()
	case len(f.Settings) == 0:
		_, err := fmt.Fprintf(a.Out, "\nThe spam filter is off for account %s. To enable it:\nbsmtpd account set %s --filtered\n", f.Login, f.Login)
		return err
	default:
		a.Printf("\nThe spam filter is off for account %s. These settings apply once you enable it:\nbsmtpd account set %s --filtered\n\n", f.Login, f.Login)
		if slices.ContainsFunc(f.Settings, func(s wire.FilterSetting) bool { return s.Key == policy.KeyRecipients && s.Value == policy.Listed }) {
			a.Println(`recipients=listed also applies without the filter, unless "bsmtpd status" warns otherwise.`)
		}
	}
	t := a.Table("FILTER", "VALUE", a.Label("SOURCE", "FROM"), a.Label("DESCRIPTION", "WHAT IT DOES"))
	t.Width = a.TextWidth()
	group := ""
	for _, s := range f.Settings {
		if s.Group != group {
			group = s.Group
			t.Title("")
			t.Title(group)
		}
		t.Row(s.Key, cmp.Or(s.Value, "none"), s.From, s.Does)
	}
	return t.Flush()
}

// isFilterModified reports whether f is the result of an update that changed a setting.
func isFilterModified(f *wire.EffectiveFilter) bool { return f.Modified != nil && *f.Modified }
