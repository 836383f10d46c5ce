package accounts

// This file limits the support role to raising quotas.

import (
	"fmt"
	"reflect"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
)

// quotaNote describes an endpoint that lets the support role update an account or user mailbox. The handler must call
// checkOnlyQuota and checkQuotaNotLowered.
const quotaNote = "That role can only raise the quota."

// checkOnlyQuota refuses a support user's patch unless it equals quotaOnly, a copy with only the fields of the quota.
// A field that is added to a patch later is therefore closed to support.
func checkOnlyQuota[P any](c endpoint.Caller, patch, quotaOnly P) error {
	if c.IsSupport() && !reflect.DeepEqual(patch, quotaOnly) {
		return mail.Fail(mail.Denied, "support can only raise the quota; ask an operator to change other settings")
	}
	return nil
}

// checkQuotaNotLowered refuses a support user's change that lowers the effective quota of an account or user mailbox.
func checkQuotaNotLowered(c endpoint.Caller, node Node, old, changed *directory.Account) error {
	_, limits := node.Settings()
	before, after := limits.QuotaOf(old), limits.QuotaOf(changed)
	if c.IsSupport() && after < before {
		reason := fmt.Sprintf("support can only raise a quota; ask an operator to lower it from %s to %s",
			mail.Size(before).Exact(), mail.Size(after).Exact())
		return mail.InField("quota", mail.Fail(mail.Denied, reason))
	}
	return nil
}
