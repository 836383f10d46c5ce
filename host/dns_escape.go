package host

import (
	"strconv"
	"strings"
)

// The DNS library holds names and character strings in the presentation format of zone files, with the escapes \X
// and \DDD (RFC 1035 section 5.1). The functions in this file convert at the boundary, so that users of DNS see the
// published bytes.

// escapedInNames are the printable characters that the library escapes in a label, apart from the dot and the
// backslash.
const escapedInNames = ` '@;()"`

// unescape converts a character string from presentation format to its bytes.
func unescape(s string) string {
	if !strings.Contains(s, `\`) {
		return s
	}
	out := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		if s[i] == '\\' && i+1 < len(s) {
			i++
			if n, err := strconv.ParseUint(s[i:min(i+3, len(s))], 10, 8); err == nil && i+3 <= len(s) {
				out = append(out, byte(n))
				i += 2
				continue
			}
		}
		out = append(out, s[i])
	}
	return string(out)
}

// unescapeName converts a domain name from presentation format. A name keeps its escapes if a label contains a dot, a
// backslash or anything but printable ASCII. It could otherwise pass for another name, or break a line of a log.
func unescapeName(name string) string {
	plain := unescape(name)
	if strings.Contains(name, `\.`) || !isPlainName(plain) {
		return name
	}
	return plain
}

// isPlainName reports whether name consists of printable ASCII characters other than the backslash.
func isPlainName(name string) bool {
	return !strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' || r == '\\' })
}

// escapeName converts a name that satisfies isPlainName to presentation format, exactly as the library writes the
// names in a response.
func escapeName(name string) string {
	if !strings.ContainsAny(name, escapedInNames) {
		return name
	}
	var out strings.Builder
	for i := range len(name) {
		if strings.IndexByte(escapedInNames, name[i]) >= 0 {
			out.WriteByte('\\')
		}
		out.WriteByte(name[i])
	}
	return out.String()
}
