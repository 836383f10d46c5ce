package cli

import (
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// headingAnnotation is the annotation of a flag that holds the heading of its group.
const headingAnnotation = "heading"

// GroupFlags lists the named flags of c under a heading in its help. It panics if one does not exist.
func GroupFlags(c *cobra.Command, heading string, names ...string) {
	for _, name := range names {
		if err := c.Flags().SetAnnotation(name, headingAnnotation, []string{heading}); err != nil {
			panic(err)
		}
	}
}

// FlagUsages returns the help for flags: first those without a group, and then the groups in alphabetical order. Lines
// are wrapped at width, unless it is 0.
func FlagUsages(flags *pflag.FlagSet, width int) (text string) {
	groups := map[string]*pflag.FlagSet{}
	flags.VisitAll(func(f *pflag.Flag) {
		heading := ""
		if values := f.Annotations[headingAnnotation]; values != nil {
			heading = "\n" + values[0] + ":\n"
		}
		if groups[heading] == nil {
			groups[heading] = new(pflag.FlagSet)
		}
		groups[heading].AddFlag(f)
	})
	for _, heading := range slices.Sorted(maps.Keys(groups)) {
		text += heading + groups[heading].FlagUsagesWrapped(width)
	}
	return text
}
