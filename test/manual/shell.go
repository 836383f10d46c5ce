package manual

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mvdan.cc/sh/v3/syntax"
)

// Command is one simple shell command. Its Line is that of the command, not of the block.
type Command struct {
	Block
	Program   string   // as written, without a wrapper such as sudo
	Args      []string // unquoted; a value that is known only at run time is a placeholder
	Variables []string // names of the environment variables that are set for the command
}

// String returns the position and the words of the command, for error messages.
func (c Command) String() string {
	return c.Position() + ": " + strings.Join(append([]string{c.Program}, c.Args...), " ")
}

// runTimeValue is the placeholder for the value of a variable or command substitution.
const runTimeValue = "VALUE"

var (
	placeholder = regexp.MustCompile(`\b[A-Z][A-Z_]*[0-9]?\b|…|\.\.\.`)
	assignment  = regexp.MustCompile(`^(\w+)=`)
)

// HasPlaceholder reports whether the reader must replace a part of word, as in account/LOGIN.
func HasPlaceholder(word string) bool {
	return !strings.HasPrefix(word, "-") && !strings.Contains(word, " ") && placeholder.MatchString(word)
}

// Commands returns the commands that run one of the programs, in the sh blocks and inline code below root.
func Commands(t testing.TB, root string, programs ...string) (commands []Command) {
	t.Helper()
	for _, b := range Code(t, root) {
		first, _, _ := strings.Cut(b.Text, " ")
		mentioned := slices.ContainsFunc(programs, func(name string) bool { return strings.Contains(b.Text, name) })
		if mayBeShell := b.Language == "sh" || b.Inline && first != b.Text; !mayBeShell || !mentioned {
			continue
		}
		all, err := b.parseShell()
		if err != nil && (!b.Inline || slices.Contains(programs, first)) { // most inline code is not a command
			t.Errorf("%s: invalid shell syntax: %v", b.Position(), err)
		}
		for _, c := range all {
			if slices.Contains(programs, path.Base(c.Program)) {
				commands = append(commands, c)
			}
		}
	}
	if len(commands) == 0 {
		t.Fatalf("found no commands that run %v", programs)
	}
	return commands
}

// parseShell returns the commands of b, including those in pipelines, loops, substitutions and "sh -c".
func (b Block) parseShell() (commands []Command, err error) {
	file, err := syntax.NewParser().Parse(strings.NewReader(b.Text), "")
	if err != nil {
		return nil, err
	}
	syntax.Walk(file, func(node syntax.Node) bool {
		call, ok := node.(*syntax.CallExpr)
		if !ok || len(call.Args) == 0 || err != nil {
			return true
		}
		c := newCommand(b, call)
		commands = append(commands, c)
		if (c.Program == "sh" || c.Program == "bash") && len(c.Args) > 1 && c.Args[0] == "-c" {
			var nested []Command
			c.Text = c.Args[1]
			nested, err = c.parseShell()
			commands = append(commands, nested...)
		}
		return true
	})
	return commands, err
}

// wrappers lists the programs that run another command, with their options that take a value.
var wrappers = map[string][]string{"sudo": {"-u", "-g"}, "runuser": {"-u"}, "env": {"-u"}, "unshare": nil, "xargs": {"-n"}}

func newCommand(b Block, call *syntax.CallExpr) Command {
	c := Command{Block: b}
	c.Line += int(call.Pos().Line()) - 1
	for _, a := range call.Assigns {
		if a.Name != nil {
			c.Variables = append(c.Variables, a.Name.Value)
		}
	}
	var words, valueOptions []string
	for _, word := range call.Args {
		words = append(words, unquote(word.Parts))
	}
	for wrapped := false; len(words) > 1; words = words[1:] {
		if options, ok := wrappers[words[0]]; ok {
			wrapped, valueOptions = true, options
			if words[0] == "xargs" {
				words = append(words, runTimeValue)
			}
		} else if m := assignment.FindStringSubmatch(words[0]); m != nil {
			c.Variables = append(c.Variables, m[1])
		} else if slices.Contains(valueOptions, words[0]) && len(words) > 2 {
			words = words[1:]
		} else if !wrapped || !strings.HasPrefix(words[0], "-") {
			break
		}
	}
	c.Program, c.Args = words[0], words[1:]
	return c
}

func unquote(parts []syntax.WordPart) (text string) {
	for _, part := range parts {
		switch part := part.(type) {
		case *syntax.Lit:
			text += part.Value
		case *syntax.SglQuoted:
			text += part.Value
		case *syntax.DblQuoted:
			text += unquote(part.Parts)
		default:
			text += runTimeValue
		}
	}
	return text
}
