package cli

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestAliasFlag(t *testing.T) {
	for line, want := range map[string]string{
		"--sender a":            "--sender a",
		"--from a":              "--from a",
		"--from a --from b":     "--from b",
		"--sender a --from a":   "--from a",
		"--sender a --from b":   `--sender and --from are the same flag, and it is already set to "a"`,
		"--from a --sender=":    `--from and --sender are the same flag, and it is already set to "a"`,
		"--from= --sender=b --": `--from and --sender are the same flag, and it is already set to ""`,
	} {
		c := &cobra.Command{}
		sender := c.Flags().String("sender", "", "match this sender")
		alias := AliasFlag(c, "sender", "from")
		err := c.ParseFlags(strings.Fields(line))
		got := alias.Name() + " " + *sender
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || !c.Flags().Changed("sender") {
			t.Errorf("%s: got %q, changed %v; want %q", line, got, c.Flags().Changed("sender"), want)
		}
		if help := strings.TrimSpace(c.Flags().FlagUsages()); help != "--sender string   match this sender (alias: --from)" {
			t.Errorf("the help is %q", help)
		}
	}
}
