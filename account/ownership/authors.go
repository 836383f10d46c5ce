package ownership

import (
	"bufio"
	"bytes"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/mimeparse"
)

// Limits of ReadAuthors. Exceeding one makes the result Incomplete.
const (
	maxHeaderBytes = 512 << 10
	maxFromBytes   = 8 << 10 // all From headers together
	maxAddresses   = 256     // each @ and each interpretation of an address counts
	maxDomainBytes = 512
)

// Authors are the addresses that a receiver might take for the author of a message. Parsers disagree
// about malformed headers, so the set includes every address in every From header, even in display
// names and comments.
type Authors struct {
	// Primary is the most likely author; empty if no author's domain can be read.
	Primary mail.Address
	// Addresses have lower-case domains in A-labels, without a trailing dot. They need not be valid.
	Addresses []mail.Address
	// Incomplete is set if the header exceeds a limit or cannot be read. The author could then be any address.
	Incomplete bool

	wellFormed bool // every parser reads Primary as the only author; other addresses are in its display name
}

// Aligned reports whether DKIM or SPF for a domain could authenticate one of the authors.
func (a Authors) Aligned(d mail.Domain) bool {
	return a.Incomplete || slices.ContainsFunc(a.Addresses, func(addr mail.Address) bool { return Aligned(addr.Domain(), d) })
}

// Except returns the authors that are not at one of the authenticated domains. If the only author of a well-formed
// header is authenticated, its display name does not count: lists and services put their users' addresses there.
func (a Authors) Except(domains []mail.Domain) Authors {
	if a.wellFormed && !a.Incomplete && slices.Contains(domains, a.Primary.Domain()) {
		return Authors{}
	}
	rest := slices.DeleteFunc(slices.Clone(a.Addresses), func(addr mail.Address) bool { return slices.Contains(domains, addr.Domain()) })
	return Authors{Addresses: rest, Incomplete: a.Incomplete}
}

// ReadAuthors reads the header of a message and returns its authors.
func ReadAuthors(message io.Reader) Authors { return readAddresses(message, "From") }

// ReadSenders is like ReadAuthors for the Sender header, which some mail clients show next to the author.
func ReadSenders(message io.Reader) Authors { return readAddresses(message, "Sender") }

func readAddresses(message io.Reader, field string) Authors {
	header, complete := readHeaders(message, field)
	c := collector{Incomplete: !complete}
	if len(header) == 1 && c.scanWellFormed(header[0].Value) {
		return c.Authors
	}
	for _, a := range header.AddressElements(field) {
		if valid, err := mail.ParseAddress(a.Addr); err == nil {
			if added := c.add(valid.Local(), string(valid.Domain())); c.Primary == "" {
				c.Primary = added
			}
		}
	}
	for _, f := range header {
		value := norm.NFKC.String(f.Value)
		if last := c.scan(value); c.Primary == "" {
			c.Primary = last
		}
		if decoded := norm.NFKC.String(mimeparse.DecodeWords(f.Value)); decoded != value {
			c.scan(decoded)
		}
	}
	return c.Authors
}

// readHeaders returns the unfolded headers with one name. Unlike mimeparse, it reports
// exactly when it may have missed one.
func readHeaders(message io.Reader, field string) (header mimeparse.Header, complete bool) {
	limited := &io.LimitedReader{R: message, N: maxHeaderBytes}
	lines := bufio.NewScanner(limited)
	lines.Buffer(nil, maxHeaderBytes)
	size, inField := 0, false
	for lines.Scan() && len(lines.Bytes()) > 0 {
		line := lines.Bytes()
		if line[0] != ' ' && line[0] != '\t' {
			name, value, _ := bytes.Cut(line, []byte(":"))
			if inField = bytes.EqualFold(bytes.TrimRight(name, " \t"), []byte(field)); inField {
				header, line = append(header, mimeparse.Field{Name: field}), value
				size += len(name)
			}
		}
		if !inField {
			continue
		}
		if size += len(line); size > maxFromBytes {
			return header, false
		}
		header[len(header)-1].Value += string(line)
	}
	return header, lines.Err() == nil && limited.N > 0
}

// collector builds Authors within the limits.
type collector struct {
	Authors
	count int
}

// add normalizes and records an address. It returns the address if its domain is valid.
func (c *collector) add(local, domain string) mail.Address {
	if c.count++; c.count > maxAddresses || len(domain) > maxDomainBytes {
		c.Incomplete = true
		return ""
	}
	labels := strings.FieldsFunc(strings.TrimRight(domain, "-_."), isDot)
	for i := range labels {
		labels[i] = strings.ToLower(idn.ToASCII(labels[i]))
	}
	a := mail.Address(local + "@" + strings.Join(labels, "."))
	if len(labels) > 1 && !slices.Contains(c.Addresses, a) { // no organization has a single label
		c.Addresses = append(c.Addresses, a)
	}
	if _, err := mail.ParseDomain(string(a.Domain())); err != nil {
		return ""
	}
	return a
}

func isDot(r rune) bool { return r == '.' || r == '。' }

// nameAddr matches one name-addr (RFC 5322 section 3.4) without comments or further angle brackets. Its groups are
// the display name, which consists of quoted strings, encoded words and atoms, and the address.
var nameAddr = regexp.MustCompile(`^((?:"[^"\\<>]*"|=\?[^\s"\\<>(),;:]*\?=|[^"\\<>(),;:@])*)<([\w.+=-]+@[\w.-]+)>\s*$`)

// scanWellFormed records the addresses of a From header that matches nameAddr, and reports whether it does. No parser
// joins the words of such a display name, so each word is scanned alone.
func (c *collector) scanWellFormed(value string) bool {
	m := nameAddr.FindStringSubmatch(value)
	if m == nil {
		return false
	}
	name := norm.NFKC.String(mimeparse.DecodeWords(m[1]))
	if strings.ContainsAny(name, "<>") || strings.Count(name, `"`) != strings.Count(m[1], `"`) {
		return false
	}
	c.Primary, c.wellFormed = c.scan(m[2]), name == m[1] // some receivers decode a header before they parse it
	for word := range strings.FieldsSeq(name) {
		c.scan(word)
	}
	return true
}

// scan records the addresses around every @, whatever the syntax. It returns the last valid one.
func (c *collector) scan(value string) (last mail.Address) {
	for i := 0; i < len(value) && c.count <= maxAddresses; i++ {
		if value[i] != '@' {
			continue
		}
		c.count++
		if a := c.scanDomain(localPart(value[:i]), value[i+1:]); a != "" {
			last = a
		}
	}
	c.Incomplete = c.Incomplete || c.count > maxAddresses
	return last
}

// scanDomain records the domain at the start of s. Parsers either stop at white space, comments,
// quotes and invalid characters, or skip them (RFC 5322 section 4.4), so it records both readings at
// each. It returns the shortest valid reading.
func (c *collector) scanDomain(local, s string) (first mail.Address) {
	var domain []byte
	recorded, depth, escaped := 0, 0, false
	record := func() {
		if len(domain) > recorded {
			recorded = len(domain)
			if a := c.add(local, string(domain)); first == "" {
				first = a
			}
		}
	}
	for _, r := range s {
		switch {
		case escaped:
			escaped = false
		case r == '(':
			record()
			depth++
		case depth > 0:
			if escaped = r == '\\'; r == ')' {
				depth--
			}
		case strings.ContainsRune("<>,;:@", r):
			record()
			return first
		case isDot(r) || r == '-' || r == '_' || unicode.In(r, unicode.Letter, unicode.Digit, unicode.Mark):
			domain = utf8.AppendRune(domain, r)
		default:
			record()
		}
	}
	record()
	return first
}

// localPart returns the local part at the end of s. It returns "", which matches no mailbox, if a
// parser could join the local part with the text before it.
func localPart(s string) string {
	start := strings.LastIndexAny(s, " \t<>()[]\\\",;:@") + 1
	if quoted, ok := strings.CutSuffix(s, `"`); ok {
		start = max(strings.LastIndexByte(quoted, '"'), 0)
	}
	if before := strings.TrimRight(s[:start], " \t\""); strings.HasSuffix(before, ".") || strings.HasSuffix(before, ")") ||
		strings.HasSuffix(before, `\`) || strings.HasSuffix(before, "@") {
		return ""
	}
	return strings.TrimLeft(s[start:], "'") // some programs put single quotes around a display name
}
