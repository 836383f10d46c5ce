package dnsrecords

import (
	"net/url"
	"regexp"
	"strings"

	"bsmtpd/mail/reportmail"
)

// DMARCFault is the first error in the text of a DMARC record. The zero value means that there is none.
type DMARCFault struct {
	Cause string // version, semicolon, syntax, duplicate, policy, address or value; see i18n.DMARCFault
	Tag   string // the name of the tag in or after which the error occurs
}

var (
	dmarcVersion = regexp.MustCompile(`^[ \t]*[vV][ \t]*=[ \t]*DMARC1\b`)
	dmarcTagName = regexp.MustCompile(`^[a-z][\w-]*$`)
	dmarcPolicy  = regexp.MustCompile(`(?i)^(none|quarantine|reject)$`)

	// swallowedTag matches a tag inside another tag's value, which is the result of a missing semicolon.
	swallowedTag = regexp.MustCompile(`[ \t,]\w+[ \t]*=`)

	// reportURI matches the characters of a URI (RFC 3986 section 2), and the size limit that may follow it.
	reportURI = regexp.MustCompile(`^([\w.~:/?#\[\]@$&'()*+=%-]+)(!\d+[kmgtKMGT]?)?$`)
)

// dmarcValues holds the syntax of the tags that take neither a policy nor URIs (RFC 7489 section 6.4, RFC 9989
// section 4.8). A tag that only one RFC defines is checked too, because some receivers read it.
var dmarcValues = map[string]*regexp.Regexp{
	"v":     regexp.MustCompile(`^DMARC1$`),
	"adkim": regexp.MustCompile(`^[rsRS]$`),
	"aspf":  regexp.MustCompile(`^[rsRS]$`),
	"fo":    regexp.MustCompile(`^[01dsDS]([ \t]*:[ \t]*[01dsDS])*$`),
	"pct":   regexp.MustCompile(`^(100|0?\d?\d)$`),
	"psd":   regexp.MustCompile(`^[ynuYNU]$`),
	"rf":    regexp.MustCompile(`^[[:alnum:]-]+([ \t]*:[ \t]*[[:alnum:]-]+)*$`),
	"ri":    regexp.MustCompile(`^\d+$`),
	"t":     regexp.MustCompile(`^[ynYN]$`),
}

// checkDMARCSyntax returns the first error in a record. It is stricter than the parser in msgauth, because receivers
// differ in the errors that they tolerate.
func checkDMARCSyntax(record string) DMARCFault {
	if !dmarcVersion.MatchString(record) {
		return DMARCFault{"version", "v"}
	}
	seen := map[string]bool{}
	previous := "v"
	for part := range strings.SplitSeq(strings.TrimSuffix(strings.Trim(record, " \t"), ";"), ";") {
		name, value, hasValue := strings.Cut(part, "=")
		name = strings.ToLower(strings.Trim(name, " \t"))
		if !hasValue || !dmarcTagName.MatchString(name) {
			return DMARCFault{"syntax", previous}
		}
		if seen[name] { // RFC 6376 section 3.2
			return DMARCFault{"duplicate", name}
		}
		if cause := checkDMARCValue(name, strings.Trim(value, " \t")); cause != "" {
			return DMARCFault{cause, name}
		}
		seen[name] = true
		previous = name
	}
	if !seen["p"] { // required by RFC 7489 section 6.3
		return DMARCFault{"policy", "p"}
	}
	return DMARCFault{}
}

// checkDMARCValue returns the cause of an error in a tag's value, or "". Unknown tags may have any value.
func checkDMARCValue(name, value string) string {
	var cause string
	var valid bool
	switch name {
	case "p", "sp", "np":
		cause, valid = "policy", dmarcPolicy.MatchString(value)
	case "rua", "ruf":
		cause, valid = "address", areReportURIs(value)
	default:
		syntax, known := dmarcValues[name]
		cause, valid = "value", !known || syntax.MatchString(value)
	}
	switch {
	case valid:
		return ""
	case swallowedTag.MatchString(value):
		return "semicolon"
	}
	return cause
}

// areReportURIs reports whether each item of a comma-separated list is a mailto URI or names a host, as an https URI
// does. Any other URI is taken for a mistyped "mailto:".
func areReportURIs(list string) bool {
	for item := range strings.SplitSeq(list, ",") {
		match := reportURI.FindStringSubmatch(strings.Trim(item, " \t"))
		if match == nil {
			return false
		}
		uri, err := url.Parse(match[1])
		if err != nil || uri.Scheme == "" {
			return false
		}
		_, err = reportmail.ParseMailto(match[1])
		isAddress := err == nil && uri.Host == "" // not mailto://
		isURL := uri.Scheme != "mailto" && uri.Host != ""
		if !isAddress && !isURL {
			return false
		}
	}
	return true
}
