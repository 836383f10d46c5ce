package i18n

import (
	"cmp"
	_ "embed"
)

// The server records errors and writes SMTP replies in English. This file replaces them for Dutch readers.

//go:embed diagnostic_nl.txt
var diagnosticNL string

var dutchDiagnostics = Parse(diagnosticNL)

// Diagnostic translates the result of a connection to a remote server. That server's own reply is kept, and any other
// text is replaced by the sentence for the class of the failure.
func Diagnostic(lang, text, failure string) string {
	d := parseDiagnostic(text)
	switch {
	case lang != "nl" || d.rest == "":
		return text
	case d.reply != "":
		return d.subject + d.reply
	case failure == "":
		failure = legacyFailure(d.rest)
	}
	return d.subject + cmp.Or(dutchDiagnostics.Render(T(failure)), dutchDiagnostics["other"])
}

// statusCauses maps unambiguous enhanced status codes to keys of Causes.
var statusCauses = map[string]string{
	"4.1.2": "no-domain", "5.1.10": "no-domain", "5.2.3": "too-large", "5.3.4": "too-large", "5.4.6": "loop",
}

// Reply translates an SMTP reply of this server, keeping its codes and the addresses that it concerns.
func Reply(lang, text string) string {
	if lang != "nl" || text == "" {
		return text
	}
	d := parseDiagnostic(text)
	reason := cmp.Or(Causes(lang)[statusCauses[d.status]], dutchDiagnostics["status-"+d.status], dutchDiagnostics["other"])
	if d.reply == "" {
		return reason
	}
	return dutchDiagnostics.Render(T("reply", "subject", d.subject, "code", d.codes, "address", d.address, "reason", reason))
}
