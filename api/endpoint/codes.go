package endpoint

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// kindMeanings describes the generic codes, which are the names of the kinds.
var kindMeanings = map[mail.Kind]string{
	mail.Other:       "an internal error",
	mail.Invalid:     "the request is wrong, and fails again if it is repeated",
	mail.NotFound:    "the resource does not exist, or belongs to another customer",
	mail.Exists:      "the name is taken",
	mail.Conflict:    "the resource has changed, or is in use",
	mail.OverQuota:   "the account's quota is exhausted",
	mail.Limit:       "a limit is reached; a later attempt may succeed",
	mail.Unavailable: "the node cannot answer now; retry, or use another node",
	mail.LowSpace:    "the node is short of disk space",
	mail.Denied:      "the credentials are wrong, or do not permit the request",
	mail.Broken:      "a stored record or file is damaged",
}

// codeMeanings describes every code that package mail declares.
var codeMeanings = map[mail.Code]string{
	mail.CodeAccountDisabled:      "the credentials are correct, but the account is disabled",
	mail.CodeAccountMoved:         "the account has moved to another cluster",
	mail.CodeAccountMoving:        "the account is being moved to another cluster; retry later",
	mail.CodeAddressNotPushed:     "the address cannot have an emergency inbox, because its mail is not pushed to the account's server",
	mail.CodeAddressSyntax:        "an address list contains `value`, which is not an address",
	mail.CodeAttachmentMissing:    "the attachment named in `value` is no longer available",
	mail.CodeConfirmationRequired: "nothing was changed, because the request lacks a confirmation such as `force`",
	mail.CodeDomainNotInDNS:       "the domain of the address does not exist in DNS",
	mail.CodeDomainWithoutDot:     "the domain of the address is not fully qualified",
	mail.CodeForwardingLoop:       "the forward or group would create a loop",
	mail.CodeInboxCopyOverQuota:   "nothing was sent from the emergency inbox, because the author's copy does not fit the quota",
	mail.CodeInboxSendLimit:       "nothing was sent, because the emergency inbox would exceed its recipients for 24 hours",
	mail.CodeLinkExpired:          "the login link or emergency inbox link is unknown, has expired, or was used up or revoked",
	mail.CodeLoginNotRecent:       "the request requires a recent login",
	mail.CodeMailboxRemoved:       "the mailbox was removed, and can still be recovered",
	mail.CodeNoSpamVerdict:        "the message cannot be reported as not spam, because it was neither tagged nor quarantined as spam",
	mail.CodeNoSuchReport:         "the account has no report about the message to withdraw",
	mail.CodeNotReportable:        "the history entry cannot be reported: it is outbound, refused or unsafe, or has no fingerprint",
	mail.CodeObjectStoreFailure:   "the message cannot be read from the object store; retry later",
	mail.CodeVotesOff:             "the account takes no part in shared spam votes",
	mail.CodeProviderOnly:         "only the provider can change this route, forward or filter setting",
	mail.CodeRateLimited:          "nothing was done, because of the API's rate limit; see `retry_after`",
	mail.CodeSubmissionRejected:   "the message was not sent; `detail` contains the SMTP reply",
	mail.CodeTooManyInboxLinks:    "the account has too many emergency inbox links",
	mail.CodeTooManyWrongCodes:    "the user has entered too many wrong two-factor codes",
	mail.CodeTooManyWrongLogins:   "too many logins have failed for this username or from this address",
	mail.CodeUnknownField:         "the endpoint has no parameter or property `field`",
	mail.CodeUpgradeIncomplete:    "the change requires that all nodes are upgraded and the upgrade is finalized",
	mail.CodeWrongCurrentPassword: "the current password in a password change is wrong",

	mail.CodeMoveNoAccount:    "the destination of a move does not have the account",
	mail.CodeMoveNotOpened:    "the destination of a move has not opened the account",
	mail.CodeMoveOnward:       "the account has moved on from the destination, and its new cluster has not confirmed it",
	mail.CodeMoveOtherCluster: "the request belongs to a move to another cluster",
	mail.CodeMoveRevoked:      "the destination serves the account, but has revoked the credential of the move",
	mail.CodeMoveUnknown:      "no move has this credential",
}

// genericCode returns the code of an error that has only a kind.
func genericCode(kind mail.Kind) mail.Code { return mail.Code(kind.String()) }

// codeOf returns the code of an error response, which is never empty. It drops a code that this release does not
// declare, such as the generic code in an error that another server has returned.
func codeOf(kind mail.Kind, err error) mail.Code {
	if kind == mail.Unavailable && body.IsRemoteError(err) {
		return mail.CodeObjectStoreFailure
	}
	if code := mail.CodeOf(err); codeMeanings[code] != "" {
		return code
	}
	return genericCode(kind)
}

// DescribeCodes returns the documentation of wire.Problem.Code in Markdown. The OpenAPI document does not make the codes
// an enum, because a generated client would then reject a code that a later release adds.
func DescribeCodes() string {
	var b strings.Builder
	b.WriteString("The cause. It is absent from the responses of releases before 1.2.0. Later releases add codes, " +
		"so handle an unknown code by its `kind`.\n\n")
	for _, code := range slices.Sorted(maps.Keys(codeMeanings)) {
		fmt.Fprintf(&b, "- `%s`: %s\n", code, codeMeanings[code])
	}
	b.WriteString("\nAny other error has its `kind` as its code. A later release may give such an error a specific code.\n\n")
	for _, kind := range slices.Sorted(maps.Keys(kindMeanings)) {
		fmt.Fprintf(&b, "- `%s`: %s\n", genericCode(kind), kindMeanings[kind])
	}
	return b.String()
}
