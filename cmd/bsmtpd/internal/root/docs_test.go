package root

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	docs "bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// Every command in the manual exists and has the flags shown. In a code block, its arguments are also complete.
func TestCommandsInDocumentsAreUnderstood(t *testing.T) {
	tier.LongUnderRace(t)
	inline := regexp.MustCompile("`(?:bin/)?bsmtpd ([a-z][^`]*)`")
	inBlock := regexp.MustCompile(`(?:^ *|\| +)(?:sudo (?:-u \S+ )?)?(?:bin/)?bsmtpd ([a-z][^|]*)`)
	word := regexp.MustCompile(`"[^"]*"|'[^']*'|(?:\$\([^)]*\)|\S)+`)
	shellSyntax := regexp.MustCompile(` +(?:[#|<>&]|\\\|).*`)
	seen := 0
	check := func(page, line string, complete bool) {
		seen++
		line = shellSyntax.ReplaceAllString(line, "")
		c, rest, err := newRoot(cli.NewApp(nil, io.Discard, io.Discard, nil)).Find(word.FindAllString(line, -1))
		if err == nil {
			c.InitDefaultHelpFlag()
			if !complete && len(rest) > 0 && strings.HasPrefix(rest[len(rest)-1], "-") && !c.HasSubCommands() {
				rest = append(rest, "1") // prose may name a flag without its value
			}
			err = c.ParseFlags(rest)
		}
		if err == nil && complete {
			err = c.ValidateArgs(c.Flags().Args())
		}
		switch {
		case err != nil:
			t.Errorf("%s: bsmtpd %s: %v", page, line, err)
		case c.HasSubCommands() && c.Flags().NArg() > 0 && !strings.Contains(c.Use, " "):
			t.Errorf("%s: bsmtpd %s: unknown subcommand", page, line)
		}
	}
	for name, page := range docs.Pages(t, "../../../..") {
		for _, m := range inline.FindAllStringSubmatch(page, -1) {
			check(name, m[1], false)
		}
		for _, block := range docs.Blocks(page) {
			if block.Language != "sh" {
				continue
			}
			for _, line := range block.Commands() {
				for _, m := range inBlock.FindAllStringSubmatch(strings.ReplaceAll(line, "|", " | "), -1) {
					check(name, m[1], true)
				}
			}
		}
	}
	if seen < 100 {
		t.Errorf("found only %d commands", seen)
	}
}
