package staff

import (
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// withWarnings returns n with the API's warnings about a change that has no effect or only a partial one.
func withWarnings(n web.Note, warnings []string) web.Note {
	if len(warnings) > 0 {
		n.Kind = "look"
		n.Advice = "Warning: " + strings.Join(warnings, ". Also, ") + "."
	}
	return n
}

// withListWarnings is withWarnings for a change of an allowlist or blocklist.
func withListWarnings(n web.Note, result *wire.ListResult) web.Note {
	var warnings []string
	for _, w := range result.Warnings {
		warnings = append(warnings, w.Text)
	}
	return withWarnings(n, warnings)
}
