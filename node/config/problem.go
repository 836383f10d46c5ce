package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/internal/textfile"
)

// Problem is one error in the configuration.
type Problem struct {
	Source  string // "bsmtpd.yaml:12", "environment BSMTPD_SMTPD_MAX_MESSAGE", "flag smtpd.max_message", "default"
	Key     string // path of the key; empty if the error concerns the whole file
	Message string // what is wrong and what is allowed
}

// Error formats the problem as "source: key: message".
func (p Problem) Error() string {
	parts := slices.DeleteFunc([]string{p.Source, p.Key, p.Message}, func(s string) bool { return s == "" })
	return strings.Join(parts, ": ")
}

// Problems lists configuration errors in the order in which they were found. Load returns it for an invalid
// configuration.
type Problems []Problem

var _ error = Problems(nil)

// Error returns one line for each problem.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.Error()
	}
	return strings.Join(lines, "\n")
}

// flattenErrors recursively splits errors that errors.Join has combined.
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

// keyPrefixPattern matches the key at the start of a Check error, as in "radius.clients[0].secret: must not be
// empty".
var keyPrefixPattern = regexp.MustCompile(`^([a-z0-9_]+(?:\[\d+\])?(?:\.[a-z0-9_]+(?:\[\d+\])?)*): (.*)$`)

// listIndexPattern matches a list index in a key path.
var listIndexPattern = regexp.MustCompile(`\[\d+\]`)

// splitCheckError splits an error from a section's Check into the full key path and the message.
func splitCheckError(section string, err error) (path, text string) { //textmatch: every Check starts its errors with the key
	// Keep each error on one line, because errors are shown as a list.
	msg := strings.ReplaceAll(err.Error(), "\n", "; ")
	if m := keyPrefixPattern.FindStringSubmatch(msg); m != nil {
		return strings.Trim(section+"."+m[1], "."), m[2]
	}
	return section, msg
}

// removedNamesHint ends the error message for an unknown setting, which an earlier release may have accepted.
const removedNamesHint = " (CHANGELOG.md lists removed names)"

// suggestKey returns the error message for an unknown key. It suggests the closest of names, or else lists them.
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

// closestName returns the element of names of which name is probably a misspelling, or "" if none is close.
func closestName(name string, names []string) string {
	const maxLen = 64 // no key is longer, and the edit distance takes quadratic time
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
