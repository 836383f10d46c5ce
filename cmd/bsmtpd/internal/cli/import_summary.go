package cli

import (
	"fmt"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// ImportSummary returns the summary line that is printed at the end of an import.
func ImportSummary(noun string, p wire.Progress) string {
	text := fmt.Sprintf("%s: %d added, %d changed, ", output.Plural(p.Seen, noun), p.Created, p.Done-p.Created-p.Unchanged)
	if p.Unchanged > 0 {
		text += fmt.Sprintf("%d unchanged, ", p.Unchanged)
	}
	text += fmt.Sprintf("%d failed", p.Failed)
	if noun == "account" && p.Domains > 0 {
		text += fmt.Sprintf("; %s added or changed", output.Plural(p.Domains, "domain"))
	}
	if p.Disabled > 0 {
		text += fmt.Sprintf("; %s disabled", output.Plural(p.Disabled, "account"))
	}
	if p.RemovedDomains > 0 {
		text += fmt.Sprintf("; %s removed", output.Plural(p.RemovedDomains, "domain"))
	}
	if p.KeptDomains > 0 {
		text += fmt.Sprintf("; %s with user mailboxes not removed", output.Plural(p.KeptDomains, "domain"))
	}
	if p.Moved > 0 {
		text += fmt.Sprintf("; %s of another cluster skipped", output.Plural(p.Moved, "account"))
	}
	if p.InactiveRows > 0 {
		text += fmt.Sprintf("; %s skipped", output.Plural(p.InactiveRows, "inactive row"))
	}
	if p.PlainMailboxes > 0 {
		text += fmt.Sprintf("; %s without a forward skipped", output.Plural(p.PlainMailboxes, "mailbox address"))
	}
	if p.Seen+p.Failed+p.Moved+p.InactiveRows+p.PlainMailboxes == 0 {
		text += "; the file has no records"
	}
	if p.DryRun {
		text += "; dry run, nothing was changed"
	}
	return text
}
