package historyview

import (
	"strings"

	"bsmtpd/api/wire"
)

// OtherFrom returns the addresses of a From header as a list to show beside the envelope sender. It returns "" if they
// would only repeat it.
func OtherFrom(sender string, from []string) string {
	if len(from) == 1 && strings.EqualFold(from[0], sender) {
		return ""
	}
	return strings.Join(from, ", ")
}

// SenderHint explains to a caller with the given access why a search for a sender may have found nothing. It depends on
// nothing else, so that it reveals no From address.
func SenderHint(access wire.FromAccess) string {
	const mailingService = "Invoices and newsletters are often sent through a mailing service and are listed under its address. " +
		"Search for the recipient instead."
	const withoutFrom = "Mail that was rejected before DATA, or that arrived before From was recorded, has only an envelope sender. " +
		"Also search for the recipient."
	switch access {
	case wire.FromOff:
		return "The From header is not recorded, because the setting history.subjects is off. " + mailingService
	case wire.FromAddress:
		return "For your role, only a complete address matches the From header. " + withoutFrom
	case wire.FromFull:
		return withoutFrom
	}
	return "Only envelope senders were searched. " + mailingService
}
