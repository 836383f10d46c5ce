package mail

import "errors"

// Code identifies the cause of an Error more precisely than its Kind. The API sends it to clients, so the value and
// meaning of a released code never change.
type Code string

// The codes of logins, settings and webmail. api/endpoint/codes.go gives the meaning of every code.
const (
	CodeAccountDisabled      Code = "account-disabled"
	CodeAccountMoved         Code = "account-moved"
	CodeAccountMoving        Code = "account-moving"
	CodeAddressNotPushed     Code = "address-not-pushed"
	CodeAddressSyntax        Code = "address-syntax"
	CodeAttachmentMissing    Code = "attachment-missing"
	CodeConfirmationRequired Code = "confirmation-required"
	CodeDomainNotInDNS       Code = "domain-not-in-dns"
	CodeDomainWithoutDot     Code = "domain-without-dot"
	CodeForwardingLoop       Code = "forwarding-loop"
	CodeInboxCopyOverQuota   Code = "inbox-copy-over-quota"
	CodeInboxSendLimit       Code = "inbox-send-limit"
	CodeLinkExpired          Code = "link-expired"
	CodeLoginNotRecent       Code = "login-not-recent"
	CodeMailboxRemoved       Code = "mailbox-removed"
	CodeNoSpamVerdict        Code = "no-spam-verdict"
	CodeNoSuchReport         Code = "no-such-report"
	CodeNotReportable        Code = "not-reportable"
	CodeObjectStoreFailure   Code = "object-store-failure"
	CodeProviderOnly         Code = "provider-only"
	CodeRateLimited          Code = "rate-limited"
	CodeSubmissionRejected   Code = "submission-rejected"
	CodeTooManyInboxLinks    Code = "too-many-inbox-links"
	CodeTooManyWrongCodes    Code = "too-many-wrong-codes"
	CodeTooManyWrongLogins   Code = "too-many-wrong-logins"
	CodeVotesOff             Code = "votes-off"
	CodeUnknownField         Code = "unknown-field"
	CodeUpgradeIncomplete    Code = "upgrade-incomplete"
	CodeWrongCurrentPassword Code = "wrong-current-password"
)

// The codes of account moves.
const (
	// The destination of an account move sends these to the source.
	CodeMoveRevoked      Code = "move-revoked"       // the account is served, but the move's credential was revoked
	CodeMoveUnknown      Code = "move-unknown"       // no move has this credential
	CodeMoveNotOpened    Code = "move-not-opened"    // the move is staging or canceled
	CodeMoveNoAccount    Code = "move-no-account"    // the account does not exist
	CodeMoveOnward       Code = "move-onward"        // the account has moved on, and its new cluster has not confirmed it
	CodeMoveOtherCluster Code = "move-other-cluster" // the request is meant for another cluster
)

// CodeOf returns the first Code in err's chain, or "" if there is none.
func CodeOf(err error) Code {
	for {
		e, ok := errors.AsType[*Error](err)
		if !ok {
			return ""
		}
		if e.Code != "" {
			return e.Code
		}
		err = e.Err
	}
}

// WithCode sets the code of e and returns e.
func (e *Error) WithCode(code Code) *Error {
	e.Code = code
	return e
}
