package fault

// This file serves the queue, route, recipient and problem records that have no Cause: those written before protocol
// version 25 was finalized, and records moved from another cluster. It holds copies of the texts that
// such records contain. Logs of earlier protocol versions are applied with them, so they must not change.
// A 2xx reply needs no Cause, because its code alone decides the result.

import (
	"regexp"
	"strings"
)

// LegacyLocal returns the local fault that the text of a record without a Cause reports, or Other.
func LegacyLocal(text string) Cause {
	const body = "the message cannot be read from the spool"
	switch {
	case text == body+": the object store is unavailable":
		return ObjectStore
	case text == body+": its object in the object store is missing or corrupt":
		return ObjectDamaged
	case strings.HasPrefix(text, body):
		return Body
	case strings.HasPrefix(text, "internal error"):
		return Bug
	case strings.HasPrefix(text, "the push session moved nothing"):
		return Stalled
	case strings.HasPrefix(text, "the queue cannot be read"):
		return Queue
	}
	return Other
}

// LegacyInfo returns the Info for the reason in a record without one. remote and banner are those of the attempt, and
// may be empty.
func LegacyInfo(reason, remote, banner string) Info {
	info := Info{Cause: LegacyLocal(reason), ReplyClass: legacyReplyClass(reason)}
	if reason == "" || info.Cause != Other || info.ReplyClass == 2 {
		return info
	}
	own, fallback, hasFallback := strings.Cut(reason, "; fallback route: ")
	if hasFallback {
		info.Fallback = legacyRepair(fallback)
	}
	info.TimedOut = containsAny(reason, "timed out", "timeout", "deadline")
	info.Cause = legacyRepair(own)
	endedAtBanner := banner != "" && strings.HasSuffix(reason, strings.ReplaceAll(banner, "\n", " "))
	switch {
	case info.Cause != Other:
	case info.ReplyClass == 0:
		info.Cause = legacyNetwork(reason, remote)
	case endedAtBanner:
		info.Cause = Banner
	}
	return info
}

func legacyReplyClass(text string) uint8 {
	if len(text) < 3 || strings.Trim(text[:3], "0123456789") != "" {
		return 0
	}
	if len(text) > 3 && text[3] != ' ' && text[3] != '-' {
		return 0
	}
	return text[0] - '0'
}

func legacyNetwork(text, remote string) Cause {
	switch {
	case strings.HasSuffix(text, "the route uses the address of the customer's current session, and no session with an IP address is online"):
		return NoSession
	case strings.HasSuffix(text, "the customer's former address, which another customer has since received; the dynamic DNS record is stale"):
		return Reassigned
	case containsAny(text, "DNS: ", "DNS lookup timed out"):
		return DNS
	case strings.Contains(text, "refused"):
		return Closed
	case remote != "" && strings.Contains(text, remote):
		return Unreachable
	}
	return Other
}

var legacyPatterns = []struct {
	cause   Cause
	pattern *regexp.Regexp
}{
	{LoginRefused, regexp.MustCompile(`^5[0-9. ]+login refused`)},
	{LoginDeferred, regexp.MustCompile(`^4[0-9. ]+login refused`)},
	{NotLMTP, regexp.MustCompile(`^50[0-9. ]+LHLO refused`)},
	{PinMismatch, regexp.MustCompile(`the server's certificate does not match the route's pin`)},
	{Unverified, regexp.MustCompile(`TLS: failed to verify certificate`)},
	{NoStartTLS, regexp.MustCompile(`STARTTLS.*, and the route's TLS policy is`)},
	{PlainPort, regexp.MustCompile(`the port does not use implicit TLS`)},
	{CertUnknown, regexp.MustCompile(`unknown client certificate`)},
	{CertUsage, regexp.MustCompile(`the client certificate is not valid for client authentication`)},
	{CertRefused, regexp.MustCompile(`^421 .*(No client certificate presented|Client certificate not trusted)`)},
	{CertRefused, regexp.MustCompile(`TLS alert from the server: [a-z ]*certificate`)},
	{NoPassword, regexp.MustCompile(`the route has a user name but no password`)},
	{NoAuth, regexp.MustCompile(`the server offers neither AUTH PLAIN nor AUTH LOGIN`)},
	{TLSPort, regexp.MustCompile(`port 465 usually expects implicit TLS`)},
	{TLSFailed, regexp.MustCompile(`^(530 5.7.0 )?TLS: |^[0-9. ]+STARTTLS refused`)},
}

func legacyRepair(text string) Cause {
	for _, p := range legacyPatterns {
		if p.pattern.MatchString(text) {
			return p.cause
		}
	}
	return Other
}

func containsAny(text string, parts ...string) bool {
	for _, part := range parts {
		if strings.Contains(text, part) {
			return true
		}
	}
	return false
}
