package diagnose

import (
	"fmt"

	"bsmtpd/quota"
)

// largestMessage returns the size in bytes of the largest message that the account accepts while it is empty.
func (a *adviceBuilder) largestMessage() int64 {
	return min(a.maxSize, max(a.quotaBytes-quota.AddedHeaderBytes, 0))
}

// sizeParagraphs returns the paragraph that states the largest message, and its reason if that is the quota.
func (a *adviceBuilder) sizeParagraphs(paragraph string) []string {
	switch {
	case a.maxSize == 0:
		return nil
	case a.largestMessage() < a.maxSize:
		return []string{paragraph, "size-quota"}
	}
	return []string{paragraph}
}

// formatSizeLimit formats a limit in decimal units, rounded down.
func formatSizeLimit(bytes int64) string {
	if bytes < 1e6 {
		return fmt.Sprintf("%d kB", bytes/1e3)
	}
	return fmt.Sprintf("%d MB", bytes/1e6)
}
