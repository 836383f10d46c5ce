package root

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func init() { cobra.AddTemplateFunc("flagUsages", cli.FlagUsages) }

// formatHelp groups the flags in the help of all commands, and wraps the help to the width of the terminal.
func formatHelp(a *cli.App, root *cobra.Command) {
	width := a.TerminalWidth()
	if width <= output.MinTextWidth {
		width = 0
	}
	for _, flags := range []string{".LocalFlags", ".InheritedFlags"} {
		root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), flags+".FlagUsages", fmt.Sprintf("flagUsages %s %d", flags, width)))
	}
	if width == 0 {
		return
	}
	help := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		c.Long = rewrap(c.Long, width)
		help(c, args)
	})
}

// rewrap rewraps each paragraph of a help text that has a line wider than width. It preserves hanging indents: a
// line that is indented less than the following ones starts an item with a label, such as "csv" in a list of
// formats.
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

// nextParagraph returns the number of lines in the first paragraph and the column at which its text starts.
func nextParagraph(lines []string) (n, column int) {
	first := indentWidth(lines[0])
	if len(lines) == 1 || lines[0] == "" || lines[1] == "" {
		return 1, textColumn(lines[0])
	}
	column = indentWidth(lines[1])
	hasLabel := column > first && column < len(lines[0]) && lines[0][column-1] == ' ' && lines[0][column] != ' '
	if !hasLabel && (first > 0 || column > 0) { // this line or the next is part of a list or an example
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
	return slices.ContainsFunc(lines, func(line string) bool { return len([]rune(line)) > width })
}
