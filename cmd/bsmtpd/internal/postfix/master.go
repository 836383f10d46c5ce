package postfix

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"bsmtpd/internal/textfile"
)

// Service is an entry of master.cf; see master(5).
type Service struct {
	*Config // main.cf with the service's -o options

	At         Position
	Name, Type string
	Command    string   // the Postfix daemon, such as smtp, lmtp or pipe
	Args       []string // what follows the options
}

// Services returns the entries of master.cf, and the standard transports that it lacks.
func (c *Config) Services() []Service { return c.services }

// Transport returns the delivery service with the given name. Command is empty if there is none.
func (c *Config) Transport(name string) Service {
	for _, s := range slices.Backward(c.services) { // the last entry applies
		if s.Name == name && s.Type == "unix" {
			return s
		}
	}
	return Service{Config: c, Name: name}
}

// maxServices limits the entries of master.cf, which Transport searches in order.
const maxServices = 10_000

func (c *Config) loadServices() error {
	for pair := range strings.FieldsSeq("smtp=smtp relay=smtp lmtp=lmtp local=local virtual=virtual error=error retry=error discard=discard") {
		name, command, _ := strings.Cut(pair, "=")
		c.services = append(c.services, Service{Config: c.newConfig(map[string]parameter{}), Name: name, Type: "unix", Command: command})
	}
	file := path.Join(c.dir, "master.cf")
	lines, err := readLines(c.fs, file)
	if errors.Is(err, fs.ErrNotExist) {
		c.Notef(Position{File: file}, "the file does not exist, so only the standard transports are known, without options")
		return nil
	}
	if len(lines) > maxServices {
		return fmt.Errorf("%s has more than %d services", file, maxServices)
	}
	for _, l := range lines {
		const commandField = 7
		at, fields := Position{file, l.number}, splitFields(l)
		if len(fields) <= commandField {
			return fmt.Errorf("%s: expected a service with eight fields; a continuation line must start with white space", at)
		}
		overrides, args := parseOptions(file, fields[commandField+1:])
		c.services = append(c.services, Service{c.newConfig(overrides), at, fields[0].text, fields[1].text, fields[commandField].text, args})
	}
	return err
}

// field is a word of master.cf, or the text within braces.
type field struct {
	text string
	line int
}

func splitFields(l logicalLine) (fields []field) {
	parts := l.parts
	if parts == nil {
		parts = []textfile.Line{{Number: l.number, Text: l.text}}
	}
	end := len(parts[0].Text) // in l.text, of parts[0]
	for rest := l.text; rest != ""; rest = strings.TrimLeft(rest, " \t") {
		for len(parts) > 1 && len(l.text)-len(rest) > end {
			parts = parts[1:]
			end += 1 + len(parts[0].Text)
		}
		text, after := cutWord(rest)
		if rest[0] == '{' {
			text, after, _ = cutGroup(rest) // an unclosed brace ends the line
		}
		fields, rest = append(fields, field{strings.TrimSpace(text), parts[0].Number}), after
	}
	return fields
}

// cutWord splits s at its first space or tab.
func cutWord(s string) (word, rest string) {
	if i := strings.IndexAny(s, " \t"); i >= 0 {
		return s[:i], s[i:]
	}
	return s, ""
}

// parseOptions separates a daemon's -o options from its arguments.
func parseOptions(file string, fields []field) (overrides map[string]parameter, args []string) {
	overrides = map[string]parameter{}
	for i := 0; i < len(fields); i++ {
		option, isOverride := strings.CutPrefix(fields[i].text, "-o")
		if !strings.HasPrefix(fields[i].text, "-") {
			for _, f := range fields[i:] {
				args = append(args, f.text)
			}
			break
		}
		if isOverride && option == "" && i+1 < len(fields) {
			i++
			option = fields[i].text
		}
		if name, value, _ := strings.Cut(option, "="); isOverride {
			overrides[strings.TrimSpace(name)] = parameter{Position: Position{file, fields[i].line}, value: strings.TrimSpace(value)}
		}
	}
	return overrides, args
}
