package root

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// helpFits makes the help of all commands as wide as a person's screen.
func helpFits(a *cli.App, root *cobra.Command) {
	width := a.TerminalWidth()
	if width <= output.MinTextWidth {
		return
	}
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", fmt.Sprintf(".FlagUsagesWrapped %d ", width)))
	help := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		c.Long = refold(c.Long, width)
		help(c, args)
	})
}

// refold breaks the lines of a help text anew where one is wider than width. A line that is less indented
// than those below it is the first of an item, whose texts begin where theirs do: "csv    a first line".
func refold(text string, width int) string {
	var out []string
	lines := strings.Split(text, "\n")
	for len(lines) > 0 {
		n, left := item(lines)
		part := lines[:n]
		lines = lines[n:]
		if !wider(part, width) || width-left < output.MinTextWidth {
			out = append(out, part...)
			continue
		}
		name := part[0][:left]
		for _, line := range output.Wrap(part[0][left:]+" "+strings.Join(part[1:], " "), width-left) {
			out = append(out, name+line)
			name = strings.Repeat(" ", left)
		}
	}
	return strings.Join(out, "\n")
}

// item is how many of the lines belong together, and where their texts begin.
func item(lines []string) (n, left int) {
	first := indent(lines[0])
	if len(lines) == 1 || lines[0] == "" || lines[1] == "" {
		return 1, textColumn(lines[0])
	}
	left = indent(lines[1])
	named := left > first && left < len(lines[0]) && lines[0][left-1] == ' ' && lines[0][left] != ' '
	if !named && (first > 0 || left > 0) { // a list or an example begins below, or this is one
		return 1, textColumn(lines[0])
	}
	for n = 1; n < len(lines) && lines[n] != "" && indent(lines[n]) == left; n++ {
	}
	return n, left
}

// textColumn returns the offset of the second column of a table row, or else the line's indentation.
func textColumn(line string) int {
	first := indent(line)
	if gap := strings.Index(line[first:], "  "); gap > 0 {
		return first + gap + indent(line[first+gap:])
	}
	return first
}

func indent(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

func wider(lines []string, width int) bool {
	for _, line := range lines {
		if len([]rune(line)) > width {
			return true
		}
	}
	return false
}
