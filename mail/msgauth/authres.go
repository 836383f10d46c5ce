package msgauth

import (
	"bytes"
	"fmt"
	"strings"

	"bsmtpd/mail"
)

// Limits for generated headers, in octets.
const (
	maxLineBytes  = 78  // longer lines are folded (RFC 5322 section 2.1.1)
	maxValueBytes = 255 // longer sender-supplied values are truncated
)

// resultsWriter writes an Authentication-Results field (RFC 8601 section 2.2).
type resultsWriter struct {
	buf       []byte
	lineStart int // where the current line begins
}

// writeWord appends the concatenated parts, which must contain no white space, after a space or on a new folded
// line.
func (w *resultsWriter) writeWord(parts ...string) {
	n := 1
	for _, p := range parts {
		n += len(p)
	}
	if len(w.buf)-w.lineStart+n > maxLineBytes {
		w.fold()
	} else {
		w.buf = append(w.buf, ' ')
	}
	for _, p := range parts {
		w.buf = append(w.buf, p...)
	}
}

func (w *resultsWriter) fold() {
	w.buf = append(w.buf, "\r\n\t"...)
	w.lineStart = len(w.buf) - 1
}

// writeResult starts a new line with "method=result".
func (w *resultsWriter) writeResult(method string, r Result) {
	w.buf = append(w.buf, ';')
	w.fold()
	w.buf = append(w.buf, method...)
	w.buf = append(w.buf, '=')
	w.buf = append(w.buf, r...)
}

// quoteValue returns s unchanged if it is a simple token, and quoted otherwise. Characters that could end the
// quoted string, or mislead a parser that ignores quotes, are replaced with question marks.
func quoteValue(s string) string {
	if s != "" && len(s) <= maxValueBytes && !strings.ContainsFunc(s, func(r rune) bool { return r > '~' || !isTokenByte(byte(r)) }) {
		return s
	}
	quoted := []byte{'"'}
	for _, c := range []byte(s[:min(len(s), maxValueBytes)]) {
		if !isTokenByte(c) && strings.IndexByte("+/@:[]", c) < 0 {
			c = '?'
		}
		quoted = append(quoted, c)
	}
	return string(append(quoted, '"'))
}

func isTokenByte(c byte) bool {
	return 'a' <= lower(c) && lower(c) <= 'z' || '0' <= c && c <= '9' || c == '-' || c == '.' || c == '_'
}

// resultsHeader formats report as an Authentication-Results header.
func (v *Verifier) resultsHeader(report *Report) string {
	w := &resultsWriter{buf: make([]byte, 0, 512)}
	w.buf = append(w.buf, "Authentication-Results:"...)
	w.writeWord(quoteValue(v.settings.AuthservID))
	if report.SPF.Result != "" {
		w.writeResult("spf", report.SPF.Result)
		switch {
		case report.SPF.Domain == "":
		case report.SPF.FromHELO:
			w.writeWord("smtp.helo=", quoteValue(string(report.SPF.Domain)))
		default:
			w.writeWord("smtp.mailfrom=", quoteValue(string(report.SPF.Domain)))
		}
	}
	if len(report.DKIM) == 0 {
		w.writeResult("dkim", None)
	}
	for _, s := range report.DKIM {
		w.writeResult("dkim", s.Result)
		if s.Domain != "" {
			w.writeWord("header.d=", quoteValue(string(s.Domain)))
		}
		if s.Selector != "" {
			w.writeWord("header.s=", quoteValue(s.Selector))
		}
		if s.sigPrefix != "" { // RFC 6008
			w.writeWord("header.b=", quoteValue(s.sigPrefix))
		}
	}
	w.writeResult("dmarc", report.DMARC.Result)
	if r := report.DMARC.Result; r == Pass || r == Fail {
		w.writeWord("policy.dmarc=", report.DMARC.Policy.String())
	}
	for _, author := range report.DMARC.Authors {
		w.writeWord("header.from=", quoteValue(string(author.Domain)))
	}
	if report.ARC.Result != None {
		w.writeResult("arc", report.ARC.Result)
		if n := len(report.ARC.Sealers); n > 0 {
			w.writeWord(fmt.Sprintf("(i=%d)", n))
		}
	}
	return string(append(w.buf, '\r', '\n'))
}

// IsForged reports whether a raw header field of an incoming message is an Authentication-Results header that could
// be mistaken for this server's (RFC 8601 section 5). That is the case if its authserv-id:
//   - is this server's;
//   - cannot be parsed, because another parser might find this server's name in it; or
//   - is in this server's parent domain, because each node has its own name and customers trust all of them.
func (v *Verifier) IsForged(raw []byte) bool {
	f := field{raw, bytes.IndexByte(raw, ':')}
	if !f.hasName("authentication-results") {
		return false
	}
	name, _, _ := strings.Cut(stripCommentsAndQuotes(string(f.value())), ";")
	tokens := strings.Fields(name)
	if len(tokens) == 0 {
		return true
	}
	name, authservID := normalizeName(tokens[0]), normalizeName(v.settings.AuthservID)
	_, domain, _ := strings.Cut(authservID, ".")
	return name == authservID || strings.Contains(domain, ".") && isWithin(mail.Domain(name), mail.Domain(domain))
}

func normalizeName(s string) string { return strings.ToLower(strings.TrimSuffix(s, ".")) }

// PassedDomains returns the domains that passed SPF (as the envelope sender) or DKIM, and the author domains that passed
// DMARC. results is the value of the Authentication-Results field in Report.Header.
func PassedDomains(results string) (spfOrDKIM, dmarc []mail.Domain) {
	return append(passDomains(results, "spf", "smtp.mailfrom"), passDomains(results, "dkim", "header.d")...), dmarcPassDomains(results)
}

// dmarcPassDomains returns the author domains with dmarc=pass in an ARC-Authentication-Results value.
func dmarcPassDomains(results string) []mail.Domain {
	return passDomains(results, "dmarc", "header.from")
}

// passDomains returns the domains in a property of the results in which a method passed.
func passDomains(results, method, property string) []mail.Domain {
	var out []mail.Domain
	for part := range strings.SplitSeq(stripCommentsAndQuotes(results), ";") {
		tokens := strings.Fields(part)
		if len(tokens) == 0 || !strings.EqualFold(tokens[0], method+"=pass") {
			continue
		}
		for _, w := range tokens[1:] {
			name, value, _ := strings.Cut(w, "=")
			if d, err := parseDomain(value); err == nil && strings.EqualFold(name, property) {
				out = append(out, d)
			}
		}
	}
	return out
}

// stripCommentsAndQuotes removes the comments and quotation marks from a structured header value. White space and
// semicolons in a quoted string become question marks, so that it remains one token.
func stripCommentsAndQuotes(s string) string {
	if !strings.ContainsAny(s, `"(`) {
		return s
	}
	out := make([]byte, 0, len(s))
	for len(s) > 0 {
		n := 0
		switch s[0] {
		case '"':
			if n = quotedLen(s); n == 0 {
				return string(out)
			}
			for _, c := range []byte(s[1 : n-1]) {
				if c == ';' || strings.IndexByte(whitespace, c) >= 0 {
					c = '?'
				}
				if c != '\\' {
					out = append(out, c)
				}
			}
		case '(':
			if n = commentLen(s); n == 0 {
				return string(out)
			}
			out = append(out, ' ')
		default:
			n = 1
			out = append(out, s[0])
		}
		s = s[n:]
	}
	return string(out)
}
