package config

import (
	"regexp"
	"strings"
)

// This file reads the error text of the YAML parser, which has no typed syntax errors.

var yamlErrorPattern = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)

// syntaxProblem converts an error of the YAML parser to a Problem.
func (l *loader) syntaxProblem(err error) Problem {
	p := Problem{Source: l.opts.File, Message: err.Error()}
	if m := yamlErrorPattern.FindStringSubmatch(err.Error()); m != nil {
		p.Message = "invalid YAML: " + m[2]
		if strings.Contains(m[2], "cannot start any token") {
			p.Message += "; indent with spaces, not tabs, and quote strings that begin with @, ` or %"
		}
		if m[1] != "" {
			p.Source += ":" + m[1]
		}
	}
	return p
}
