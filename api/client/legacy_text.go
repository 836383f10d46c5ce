package client

import (
	"regexp"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file serves servers before release 1.2.0, whose errors have neither a code nor a field. It derives those on which
// this package and the commands depend. The sentences are those of the older releases, and must not change.

var (
	legacyUnknownField = regexp.MustCompile(`(?:query\.(\S+): )?unknown query parameter|body\.(\S+): unexpected property`)
	legacyFieldPrefix  = regexp.MustCompile(`^([a-z_]+): `)
	legacyConfirmation = regexp.MustCompile(`(?:close the (?:case|line) anyway|confirm with (?:all|--destroy)|say all|` +
		`confirm that this is intended \(--force\)|use --force (?:if the change cannot wait|to activate the key anyway))$`)
)

// legacyCause returns the code and the field of a problem without a code. Either may be empty.
func legacyCause(p *wire.Problem) (code mail.Code, field string) {
	kind := mail.ParseKind(p.Kind)
	if kind != mail.Invalid && kind != mail.Conflict {
		return "", ""
	}
	if legacyConfirmation.MatchString(p.Detail) {
		code = mail.CodeConfirmationRequired
	}
	if kind != mail.Invalid {
		return code, ""
	}
	if m := legacyFieldPrefix.FindStringSubmatch(p.Detail); m != nil {
		return code, m[1]
	}
	if m := legacyUnknownField.FindStringSubmatch(p.Detail); m != nil {
		return mail.CodeUnknownField, m[1] + m[2]
	}
	return code, ""
}
