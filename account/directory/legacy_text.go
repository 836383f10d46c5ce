package directory

import (
	"strings"

	"bsmtpd/mail"
)

// This file serves the audit records that were written before AuditBatchVersion. Commands of those protocol versions
// replay through it, so its results must not change.

// legacyMentionedOwners returns the accounts and domains in the lines of a "lists change", such as "block add
// spam@else.example for account jansen".
func legacyMentionedOwners(lines []string) (owners []ListOwner) {
	for _, line := range lines {
		_, login, _ := strings.Cut(line, " for account ")
		_, domain, _ := strings.Cut(line, " for domain ")
		owners = append(owners, ListOwner{Account: mail.Login(login), Domain: mail.Domain(domain)})
	}
	return owners
}

// legacyOwnsListLine reports whether a line of the "lists change" with number seq concerns the filter's account.
func (f *auditFilter) legacyOwnsListLine(line string, seq uint64) bool {
	_, domain, _ := strings.Cut(line, " for domain ")
	return strings.HasSuffix(line, " for account "+f.login) || f.hadDomain(domain, seq)
}
