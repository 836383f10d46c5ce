package filter

// This file parses the reasons of records that have no code.

import "strings"

func legacyCode(reason string) code {
	if strings.HasPrefix(reason, "over quota") {
		return "no-space"
	}
	return ""
}
