package policy

import "slices"

// The last protocol version whose new settings are in each group of ExportColumns.
const (
	firstColumnsVersion = 11
	laterColumnsVersion = 22
	lastColumnsVersion  = 24
)

// ExportColumns holds the setting keys in export order, which must be stable because programs read exports by position.
// Each group goes after the columns that existed before it. Within the groups after the first, the keys are in version order.
type ExportColumns struct{ First, Later, Last, Appended []string }

// Columns returns the keys of all settings, grouped for an export.
func Columns() (c ExportColumns) {
	all := AllSettings()
	slices.SortStableFunc(all, func(a, b Setting) int {
		return max(a.MinVersion, firstColumnsVersion) - max(b.MinVersion, firstColumnsVersion)
	})
	for _, s := range all {
		switch {
		case s.MinVersion <= firstColumnsVersion:
			c.First = append(c.First, s.Key)
		case s.MinVersion <= laterColumnsVersion:
			c.Later = append(c.Later, s.Key)
		case s.MinVersion <= lastColumnsVersion:
			c.Last = append(c.Last, s.Key)
		default:
			c.Appended = append(c.Appended, s.Key)
		}
	}
	return c
}

// All returns the keys of all groups.
func (c ExportColumns) All() []string { return slices.Concat(c.First, c.Later, c.Last, c.Appended) }
