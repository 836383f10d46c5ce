package web

import (
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

// The server writes errors in English. This file replaces them with catalog text on pages in other languages.

// ErrorKeys maps error kinds to catalog keys.
var ErrorKeys = map[string]string{
	mail.Invalid.String(): "error.invalid", mail.NotFound.String(): "error.missing-more", mail.Exists.String(): "error.exists",
	mail.Conflict.String(): "error.conflict", mail.OverQuota.String(): "error.quota", mail.Limit.String(): "error.limit",
	mail.Unavailable.String(): "error.unavailable", mail.LowSpace.String(): "error.unavailable", mail.Denied.String(): "error.denied",
	mail.Other.String(): "error.internal", mail.Broken.String(): "error.internal",
}

// CodeKeys maps the error codes for which customers see a sentence of their own to catalog keys. A page that expects
// a code shows it with CodeText.
var CodeKeys = map[mail.Code]string{
	mail.CodeAccountDisabled:      "login.disabled",
	mail.CodeAccountMoved:         "login.moved",
	mail.CodeAccountMoving:        "login.moving",
	mail.CodeAddressNotPushed:     "inbox-links.error-not-pushed",
	mail.CodeAddressSyntax:        "compose.not-understood",
	mail.CodeAttachmentMissing:    "compose.file-gone",
	mail.CodeConfirmationRequired: "mirror.confirm-required",
	mail.CodeDomainNotInDNS:       "settings.no-domain",
	mail.CodeDomainWithoutDot:     "settings.no-dot",
	mail.CodeForwardingLoop:       "groups.error-loop",
	mail.CodeInboxCopyOverQuota:   "inbox.copy-over-quota",
	mail.CodeInboxSendLimit:       "inbox.send-limit",
	mail.CodeLoginNotRecent:       "login.recent",
	mail.CodeMailboxRemoved:       "mailboxes.error-removed",
	mail.CodeNoSpamVerdict:        "report.error-no-verdict",
	mail.CodeNotReportable:        "report.error-not-reportable",
	mail.CodeObjectStoreFailure:   "error.object-store",
	mail.CodeProviderOnly:         "settings.route-provider",
	mail.CodeTooManyInboxLinks:    "inbox-links.error-too-many",
	mail.CodeTooManyWrongCodes:    "code.limit",
	mail.CodeUpgradeIncomplete:    "groups.error-upgrade",
	mail.CodeVotesOff:             "report.error-off",
	mail.CodeWrongCurrentPassword: "profile.password-old-wrong",
}

// sharedCodes lists the codes whose sentence fits every page.
var sharedCodes = []mail.Code{mail.CodeAccountMoved, mail.CodeAccountMoving, mail.CodeObjectStoreFailure}

// errorKey returns the catalog key that describes an error on any page.
func errorKey(err error) string {
	if code := mail.CodeOf(err); slices.Contains(sharedCodes, code) {
		return CodeKeys[code]
	}
	return ErrorKeys[mail.KindOf(err).String()]
}

// CodeText returns the sentence for a code in CodeKeys. args alternates the names and values of its placeholders.
func (req *Request) CodeText(code mail.Code, args ...any) string {
	return req.Text(CodeKeys[code], args...)
}

// EnglishOr returns text on an English page, and the catalog entry for key on any other.
func (req *Request) EnglishOr(text, key string) string {
	if req.Lang == English {
		return text
	}
	return req.Text(key)
}

// SuccessNote returns the note for an action that has succeeded, with its warnings in the page's language.
func (req *Request) SuccessNote(text string, warnings wire.CodedTexts) Note {
	if len(warnings) == 0 {
		return Note{Kind: "ok", Text: text}
	}
	return Note{Kind: "look", Text: text, Advice: req.Text("mailboxes.warning", "text", warnings.In(req.Lang))}
}

// ErrorText describes an API error in the page's language.
func (req *Request) ErrorText(err error) string {
	if mail.CodeOf(err) == mail.CodeObjectStoreFailure {
		return req.EnglishOr(req.PublicErrorText(err), errorKey(err))
	}
	return req.EnglishOr(err.Error(), errorKey(err))
}

// TranslateReply returns an SMTP reply of this server in the page's language.
func (req *Request) TranslateReply(text string) string { return i18n.Reply(req.Lang, text) }

// TranslateDiagnostic returns the stored result of a connection in the page's language.
func (req *Request) TranslateDiagnostic(text string, failure wire.Failure) string {
	return i18n.Diagnostic(req.Lang, text, string(failure))
}

// DMARCAdvice returns the translated advice on a DMARC record, and reports whether its verdict has any.
func (req *Request) DMARCAdvice(check *wire.DMARCCheck) (string, bool) {
	fault := i18n.DMARCFault(req.Lang, check.Fault, check.Tag)
	return req.Site.Catalogs[req.Lang].Translate("dns.dmarc-"+check.Verdict, "fault", fault, "parent", check.Parent)
}
