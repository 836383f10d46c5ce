package root

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// wrapHelp makes the help of all commands as wide as a person's screen.
func wrapHelp(a *cli.App, root *cobra.Command) {
	width := a.TerminalWidth()
	if width <= output.MinTextWidth {
		return
	}
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", fmt.Sprintf(".FlagUsagesWrapped %d ", width)))
	help := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		c.Long = rewrap(c.Long, width)
		help(c, args)
	})
}

// rewrap breaks the lines of a help text anew where one is wider than width. A line that is less indented
// than those below it is the first of an item, whose texts begin where theirs do: "csv    a first line".
func rewrap(text string, width int) string {
	var out []string
	lines := strings.Split(text, "\n")
	for len(lines) > 0 {
		n, column := nextParagraph(lines)
		paragraph := lines[:n]
		lines = lines[n:]
		if !exceedsWidth(paragraph, width) || width-column < output.MinTextWidth {
			out = append(out, paragraph...)
			continue
		}
		prefix := paragraph[0][:column]
		for _, line := range output.Wrap(paragraph[0][column:]+" "+strings.Join(paragraph[1:], " "), width-column) {
			out = append(out, prefix+line)
			prefix = strings.Repeat(" ", column)
		}
	}
	return strings.Join(out, "\n")
}

// nextParagraph is how many of the lines belong together, and where their texts begin.
func nextParagraph(lines []string) (n, column int) {
	first := indentWidth(lines[0])
	if len(lines) == 1 || lines[0] == "" || lines[1] == "" {
		return 1, textColumn(lines[0])
	}
	column = indentWidth(lines[1])
	hasLabel := column > first && column < len(lines[0]) && lines[0][column-1] == ' ' && lines[0][column] != ' '
	if !hasLabel && (first > 0 || column > 0) { // a list or an example begins below, or this is one
		return 1, textColumn(lines[0])
	}
	for n = 1; n < len(lines) && lines[n] != "" && indentWidth(lines[n]) == column; n++ {
	}
	return n, column
}

// textColumn returns the offset of the second column of a table row, or else the line's indentation.
func textColumn(line string) int {
	first := indentWidth(line)
	if gap := strings.Index(line[first:], "  "); gap > 0 {
		return first + gap + indentWidth(line[first+gap:])
	}
	return first
}

func indentWidth(line string) int { return len(line) - len(strings.TrimLeft(line, " ")) }

func exceedsWidth(lines []string, width int) bool {
	for _, line := range lines {
		if len([]rune(line)) > width {
			return true
		}
	}
	return false
}
