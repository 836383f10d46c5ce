package queues

import (
	"cmp"
	"strings"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// maxFilterText limits the length in bytes of a filter in the audit log.
const maxFilterText = 500

// formatFilter formats a filter for the audit log, as in "sender=@spam.example min_age=2h".
func formatFilter(c endpoint.Caller, filter *wire.Filter) string {
	var f wire.Filter
	if filter != nil {
		f = *filter
	}
	f.Account = cmp.Or(c.Account, f.Account)
	if f == (wire.Filter{}) {
		return "ALL"
	}
	f.Subject = mail.NormalizeSubject(f.Subject)
	var terms []string
	for _, term := range f.Terms(time.RFC3339) {
		terms = append(terms, term.Name+"="+term.Value)
	}
	return mail.Truncate(strings.Join(terms, " "), maxFilterText)
}
