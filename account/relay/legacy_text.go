package relay

// This file serves the rejections that have no cause: those recorded before protocol version 25 was finalized, and
// records moved from another cluster. It holds copies of their texts, which must not change.

import "strings"

func legacyRejectionCause(text string) RejectionCause {
	switch {
	case strings.HasSuffix(text, ", from an address that is not known as the customer's"):
		return RejectedUnknownAddress
	case strings.Contains(text, " while case "):
		return RejectedOpenCase
	}
	return RejectedOther
}
