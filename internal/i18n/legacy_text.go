package i18n

import "regexp"

// This file serves the delivery and webhook attempts that have no cause: those recorded before protocol version 25 was
// finalized, and records moved from another cluster.
// It only selects the translation that replaces an English diagnostic.

// networkErrors classifies connection errors. The first match applies.
var networkErrors = []struct {
	pattern *regexp.Regexp
	key     string
}{
	{regexp.MustCompile(`(?i)connection refused`), "refused"},
	{regexp.MustCompile(`does not exist in DNS|no A or AAAA record|no DNS record|no such host`), "no-name"},
	{regexp.MustCompile(`\bDNS\b|\blook ?up `), "dns"},
	{regexp.MustCompile(`timeout|timed out|deadline exceeded|within (the time limit|\d)|\bin time\b`), "timeout"},
	{regexp.MustCompile(`unreachable|is not reached|no route to host`), "unreachable"},
	{regexp.MustCompile(`TLS\b|\btls: |certificate`), "tls"},
	{regexp.MustCompile(`connection (reset|lost|closed)|lost connection|closed the connection|hung up|broken pipe|\bEOF\b`), "lost"},
}

// legacyFailure returns the class of the text of a connection error.
func legacyFailure(text string) string {
	for _, e := range networkErrors {
		if e.pattern.MatchString(text) {
			return e.key
		}
	}
	return "other"
}
