package queues

import (
	"regexp"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
)

// quotedWords matches the classifier's signal from its first quoted word up to its points; see policy.FormatSignals.
var quotedWords = regexp.MustCompile(`words: '[^()\[\]]*[^ ()\[\]]`)

// HideWords returns a filter's reason or reply as the caller may see it. For the help desk, it omits the words that the
// classifier quotes from the subject and body.
func HideWords(c endpoint.Caller, reason string) string {
	if c.Role != string(users.Helpdesk) {
		return reason
	}
	return quotedWords.ReplaceAllString(reason, "words hidden")
}
