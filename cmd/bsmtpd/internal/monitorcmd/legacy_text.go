package monitorcmd

import (
	"strings"

	"bsmtpd/api/wire"
)

// This file serves servers before release 1.2.0, which report no cause for a failed test of a webhook. The sentences are
// those of release 1.1.0, and must not change.

// legacyWebhookCause returns the Cause of a failed delivery that has none.
func legacyWebhookCause(d wire.WebhookDelivery) string {
	switch {
	case strings.Contains(d.Words, "is not public"):
		return wire.WebhookAddressBlocked
	case strings.Contains(d.Words, "unknown authority"):
		return wire.WebhookUnknownCA
	}
	return wire.WebhookOtherFailure
}
