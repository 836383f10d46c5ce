package queues

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// maxFilterText limits the length in bytes of a filter in the audit log.
const maxFilterText = 500

// formatFilter formats a filter for the audit log, as in "sender=@spam.example min_age=2h".
func formatFilter(c endpoint.Caller, f *wire.Filter) string {
	if f == nil {
		f = &wire.Filter{}
	}
	if *f == (wire.Filter{}) && c.Account == "" {
		return "ALL"
	}
	var terms []string
	add := func(name, value string) {
		if value != "" && value != "0" {
			terms = append(terms, name+"="+value)
		}
	}
	add("account", string(cmp.Or(c.Account, f.Account)))
	add("way", f.Way)
	add("sent_by", f.SentBy)
	add("queue", f.Queue)
	add("folder", f.Folder)
	add("domain", f.Domain)
	add("sender", f.Sender)
	add("recipient", f.Recipient)
	add("subject", mail.NormalizeSubject(f.Subject))
	if !f.Since.IsZero() {
		add("since", f.Since.UTC().Format(time.RFC3339))
	}
	if !f.Until.IsZero() {
		add("until", f.Until.UTC().Format(time.RFC3339))
	}
	add("whom", f.Whom)
	add("min_age", f.MinAge)
	add("max_age", f.MaxAge)
	add("min_size", strconv.FormatInt(f.MinSize, 10))
	add("max_size", strconv.FormatInt(f.MaxSize, 10))
	add("state", f.State)
	add("rule", strconv.FormatUint(f.Rule, 10))
	add("held_for", f.HeldFor)
	text := strings.Join(terms, " ")
	return mail.Truncate(text, maxFilterText)
}
