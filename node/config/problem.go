package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/internal/textfile"
)

// Problem is one thing that is wrong with the configuration.
type Problem struct {
	Source  string // "bsmtpd.yaml:12", "environment BSMTPD_SMTPD_MAX_MESSAGE", "flag smtpd.max_message", "default"
	Key     string // path of the key; empty: the file as a whole
	Message string // what is wrong and what is allowed
}

// Error is "where: key: text".
func (p Problem) Error() string {
	parts := slices.DeleteFunc([]string{p.Source, p.Key, p.Message}, func(s string) bool { return s == "" })
	return strings.Join(parts, ": ")
}

// Problems is everything that is wrong, in the order in which it was found: the
// error that Load returns for a configuration that cannot be used.
type Problems []Problem

var _ error = Problems(nil)

// Error has one line for each problem.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.Error()
	}
	return strings.Join(lines, "\n")
}

// flattenErrors takes joined errors apart.
func flattenErrors(err error) []error {
	var joined interface{ Unwrap() []error }
	if err == nil {
		return nil
	}
	if errors.As(err, &joined) {
		var out []error
		for _, e := range joined.Unwrap() {
			out = append(out, flattenErrors(e)...)
		}
		return out
	}
	return []error{err}
}

// keyPrefixPattern matches the key that begins the text of an error of Check:
// "radius.clients[0].secret: must not be empty".
var keyPrefixPattern = regexp.MustCompile(`^([a-z0-9_]+(?:\[\d+\])?(?:\.[a-z0-9_]+(?:\[\d+\])?)*): (.*)$`)

// listIndexPattern matches the number of an element in a list.
var listIndexPattern = regexp.MustCompile(`\[\d+\]`)

// splitCheckError takes the key off an error of Check.
func splitCheckError(section string, err error) (path, text string) {
	// One error, one line: the text is shown in lists.
	msg := strings.ReplaceAll(err.Error(), "\n", "; ")
	if m := keyPrefixPattern.FindStringSubmatch(msg); m != nil {
		return strings.Trim(section+"."+m[1], "."), m[2]
	}
	return section, msg
}

// suggestKey is the text for a name that is not known among names.
func suggestKey(name string, names []string) string {
	if best := closestName(name, names); best != "" {
		return fmt.Sprintf("unknown key; did you mean %q?", best)
	}
	const maxNames = 15
	if len(names) > maxNames {
		return fmt.Sprintf("unknown key; valid keys: %s and %d more, see doc/reference/config.md",
			strings.Join(names[:maxNames], ", "), len(names)-maxNames)
	}
	return "unknown key; valid keys: " + strings.Join(names, ", ")
}

// closestName is the name that was probably meant, or "".
func closestName(name string, names []string) string {
	const maxLen = 64 // no key is longer, and the comparison takes the square of it
	if len(name) > maxLen {
		return ""
	}
	best, bestDistance := "", 1+max(1, len(name)/3)
	for _, n := range names {
		if d := textfile.EditDistance(strings.ToLower(name), n); d < bestDistance {
			best, bestDistance = n, d
		}
	}
	return best
}
