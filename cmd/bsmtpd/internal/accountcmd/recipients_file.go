package accountcmd

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/spill"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Limits of a file of recipients.
const (
	maxRecipientFile   = 256 << 20 // bytes
	maxRecipientLine   = 1 << 20   // bytes
	maxRecipientErrors = 100       // lines that are reported
	maxTableDomains    = 500_000   // domains in the keys of a Postfix table that are remembered; see scanList
	maxDomainBytes     = 255       // RFC 5321 section 4.5.3.1.2
)

// recipientParser collects one domain's recipients from a file, along with any problems.
type recipientParser struct {
	domain         mail.Domain
	addresses      []string        // the first spelling of each
	listed         map[string]bool // their local parts, as the list stores them
	found          int             // addresses at any domain, including repeated ones
	row            []string        // the addresses in the current row of a table
	isTable        bool
	otherDomains   int // addresses at other domains
	noAddress      int // lines without an address
	firstNoAddress int // number of the first line without an address

	notes    []string // messages about ignored text and rejected lines
	rejected int      // number of rejected lines
	err      error    // error of the first rejected line
}

// parseRecipients reads a domain's addresses from a list, a Postfix table, a Dovecot passwd-file, LDIF or CSV.
// It returns an error if any line is not understood: the result replaces the recipient list, so mail for
// an overlooked address would bounce.
// The input is read several times, from buffer, which must be empty.
func parseRecipients(in io.Reader, buffer *spill.Buffer, domain mail.Domain) (recipientParser, error) {
	p := recipientParser{domain: domain, listed: map[string]bool{}}
	size, err := io.Copy(buffer, io.LimitReader(textfile.NewDecoder(in), maxRecipientFile+1))
	if diskErr := new(spill.Error); errors.As(err, &diskErr) {
		return p, fmt.Errorf("%w; set TMPDIR to a writable directory", err)
	}
	if err != nil {
		return p, err
	}
	start, err := io.ReadAll(io.LimitReader(buffer.Open(), spill.MemoryBytes))
	switch {
	case err != nil:
		return p, err
	case size > maxRecipientFile:
		return p, fmt.Errorf("the file is larger than %s; export only the addresses", mail.Size(maxRecipientFile))
	case textfile.IsLDIF(string(start)):
		p.readLDIF(buffer.Open())
	case hasRecipientHeader(buffer.Open()):
		p.readTable(buffer)
	default:
		p.readList(buffer)
	}
	if p.isFull() {
		return p, fmt.Errorf("the file has more than %d addresses in %s, which is the limit; without a list, recipients are verified by callout", learned.MaxListSize, domain)
	}
	return p, p.err
}

// reject records that a line is not understood. It does nothing if cause is nil.
func (p *recipientParser) reject(line int, cause error) {
	if cause == nil {
		return
	}
	lineErr := &textfile.Error{Line: line, Err: cause}
	errors.As(cause, &lineErr)
	if p.rejected++; p.err == nil {
		p.err = lineErr
	}
	if p.rejected <= maxRecipientErrors {
		p.notes = append(p.notes, lineErr.Error())
	}
}

func (p *recipientParser) addNote(line int, text string) {
	p.notes = append(p.notes, fmt.Sprintf("line %d: %s", line, text))
}

// add records an address, or counts it if it belongs to another domain.
func (p *recipientParser) add(word string) error {
	at := strings.LastIndexByte(word, '@')
	local := word[:at]
	d, err := mail.ParseDomain(idn.ToASCII(word[at+1:]))
	switch {
	case err != nil, !strings.Contains(string(d), ".") && strings.HasPrefix(string(p.domain), string(d)+"."):
		return errors.New("an address has an invalid or incomplete domain; correct it") // not quoted: it may be a password
	case strings.Contains(local, "@") && local[0] != '"':
		return errors.New("two addresses are joined; separate them with a semicolon")
	case d != p.domain:
		p.otherDomains++
		p.found++
		return nil
	case local == "" || local == "*":
		return fmt.Errorf("%q is a catch-all, which a recipient list does not support; list each address, or use no list", word)
	}
	a, err := mail.ParseAddress(idn.AddressToASCII(word))
	if err != nil {
		return err
	}
	if p.found++; p.isTable {
		p.row = append(p.row, string(a))
	}
	if local := learned.LocalPart(a); !p.listed[local] && !p.isFull() {
		p.listed[strings.Clone(local)] = true // a substring would keep its whole line in memory
		p.addresses = append(p.addresses, strings.Clone(string(a)))
	}
	return nil
}

// isFull reports whether the file has more addresses than a list can hold, so that reading should stop.
func (p *recipientParser) isFull() bool { return len(p.addresses) > learned.MaxListSize }

var (
	// joiningPlus matches a + that cannot be in a local part, because it follows a domain or precedes an address type.
	// Microsoft 365 joins the values of a cell with it.
	joiningPlus = regexp.MustCompile(`(@[\pL\pN._-]+)\+|\+(\w+:)`)

	// otherProxyAddress matches an entry of Exchange's proxyAddresses that is not for SMTP. It ends at the next type at
	// the latest, so that an unknown separator hides no address.
	otherProxyAddress = regexp.MustCompile(`(?i)(^|[\s,;|{"])(sip|x500|x400|spo|eum):[^\s,;|}":]*`)
)

// smtpTokens splits text into words, and omits the proxy addresses that are not for SMTP.
func smtpTokens(text string) []string {
	text = joiningPlus.ReplaceAllString(text, "$1 $2")
	text = otherProxyAddress.ReplaceAllStringFunc(text, func(entry string) string {
		if strings.Count(entry, "@") > 1 { // add reports it
			return entry
		}
		return " "
	})
	return splitAddressTokens(text)
}

// addAll records every address in text.
func (p *recipientParser) addAll(text string) error {
	if isTruncated(text) {
		return errors.New("the line is truncated or wrapped, so addresses are missing; in PowerShell, export with Export-Csv")
	}
	if _, err := mail.ParseAddress(text); err == nil && text[0] == '"' { // a quoted local part
		return p.add(text)
	}
	for _, w := range smtpTokens(text) {
		if strings.Contains(w, "@") {
			if err := p.add(w); err != nil {
				return err
			}
		}
	}
	return nil
}

var errIncompleteAddress = errors.New("found an incomplete address; complete or remove it, or write a display name as Name <address>")

// addressDecoration matches the text that may accompany the addresses in a cell.
var addressDecoration = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`\b(x400|x500|eum|ccmail|ms|fax):.*?(smtp:|$)`, // proxy addresses that may contain spaces and semicolons
	`\b(smtp|mailto):`,
	`("[^"]*"\s*|[^@,;<>"]*)<`, // a display name
	`\([^()]*\)`,               // a comment
	`"[^"]*"@`,                 // a quoted local part
}, "|"))

// hasIncompleteAddress reports whether a cell has a word that addAll would skip, although it may be a local part or a piece of one.
func hasIncompleteAddress(cell string) bool {
	cell = addressDecoration.ReplaceAllStringFunc(cell, func(s string) string {
		if strings.HasSuffix(s, "@") {
			return "@"
		}
		return " "
	})
	return slices.ContainsFunc(smtpTokens(cell), func(w string) bool { return !strings.Contains(w, "@") })
}

// addCell records the addresses in a value that must contain nothing else.
func (p *recipientParser) addCell(cell string) error {
	err := p.addAll(cell)
	if err == nil && hasIncompleteAddress(cell) {
		return errIncompleteAddress
	}
	return err
}

// listEntries iterates over the lines of a list that have content, without their comments.
func (p *recipientParser) listEntries(text io.Reader) iter.Seq2[textfile.Line, error] {
	return func(yield func(textfile.Line, error) bool) {
		for line, err := range textfile.Lines(text, maxRecipientLine) {
			entry := stripComment(line.Text)
			if comment := line.Text[len(entry):]; strings.ContainsAny(entry, ",;|") && strings.ContainsAny(comment, ",;|") && p.mentionsDomain(comment) {
				err = errors.New("the text after # may be a comment or further cells; remove the comment, or add a header row")
			}
			line.Text = entry
			if (err != nil || strings.Trim(entry, ",;|\" \t") != "" && !textfile.IsSepDirective(entry)) && !yield(line, err) {
				return
			}
		}
	}
}

// scanList makes the first pass over a list. It returns the first two entries, whether any entry has an @, and the
// domains that occur in the keys of a table. Beyond maxTableDomains, the line that declares a domain is rejected.
func (p *recipientParser) scanList(text io.Reader) (first []textfile.Line, hasAddresses bool, domains map[string]bool, err error) {
	domains = map[string]bool{string(p.domain): true}
	for line, err := range p.listEntries(text) {
		if lineErr := new(textfile.Error); errors.As(err, &lineErr) {
			return nil, false, nil, err
		}
		if err != nil { // the second pass reports it
			continue
		}
		if len(first) < 2 {
			first = append(first, line)
		}
		if !strings.Contains(line.Text, "@") {
			continue
		}
		hasAddresses = true
		if _, domain, ok := strings.Cut(tableKey(line.Text), "@"); ok && !domains[domain] && len(domain) <= maxDomainBytes && len(domains) < maxTableDomains {
			domains[strings.Clone(domain)] = true
		}
	}
	return first, hasAddresses, domains, nil
}

// readList reads lines of addresses, lines of local parts, a Postfix table or PowerShell's screen output.
func (p *recipientParser) readList(text *spill.Buffer) {
	lines, hasAddresses, domains, err := p.scanList(text.Open())
	if p.reject(0, err); err != nil {
		return
	}
	heading := ""
	if len(lines) > 1 && isListHeading(lines[0].Text, hasAddresses && isUnderline(lines[1].Text)) {
		heading = lines[0].Text
		if !hasAddresses && strings.EqualFold(heading, "mail") {
			p.reject(lines[0].Number, errors.New(`"mail" may be a heading or a local part; remove the line, or move it down`))
		} else {
			p.addNote(lines[0].Number, fmt.Sprintf("%q is read as a heading, not as a recipient", heading))
		}
	}
	oneColumn := isListHeading(heading, false)
	inEntry := false // an indented line continues a Postfix table entry
	for line, err := range p.listEntries(text.Open()) {
		switch words := splitAddressTokens(line.Text); {
		case p.isFull():
			return
		case err != nil:
			p.reject(line.Number, err)
		case strings.EqualFold(line.Text, heading) || isUnderline(line.Text):
		case !line.Indented && domains[tableKey(line.Text)] && !strings.Contains(line.Text, "@"): // declares a virtual alias domain; see virtual(5)
		case !hasAddresses && len(words) == 1 && words[0] == strings.Trim(line.Text, "\"',; \t"):
			p.reject(line.Number, p.add(words[0]+"@"+string(p.domain)))
		case oneColumn && !isTruncated(line.Text) && strings.Contains(line.Text, "@") && hasIncompleteAddress(line.Text):
			p.reject(line.Number, errIncompleteAddress)
		case line.Indented && inEntry && !passwdEntry.MatchString(line.Text):
			p.reject(line.Number, p.addResult(line.Text))
		default:
			p.reject(line.Number, p.addEntry(line.Text, heading != ""))
			inEntry = strings.Contains(tableKey(line.Text), "@")
		}
	}
}

var (
	passwdEntry  = regexp.MustCompile(`^([^\s:,;<"]+@[^\s:,;]+):`)
	aliasesEntry = regexp.MustCompile(`^([^\s:,;@{"<|]+):`)
)

// addEntry reads a line that is not a continuation. hasHeading is true below column names, where words are not keys.
func (p *recipientParser) addEntry(line string, hasHeading bool) error {
	if m := passwdEntry.FindStringSubmatch(line); m != nil {
		return p.add(m[1])
	}
	if m := aliasesEntry.FindStringSubmatch(line); m != nil && !slices.Contains([]string{"smtp", "mailto", "sip", "x500"}, strings.ToLower(m[1])) {
		return errors.New("aliases and passwd files do not specify a domain; import only the names (cut -d: -f1)")
	}
	key := strings.Fields(line)[0]
	result := strings.TrimSpace(line[len(key):])
	switch {
	case !strings.Contains(line, "@"):
		return errors.New("the line has no address; write a complete address, or start a comment with #")
	case key[0] == '!' || key[0] == '/':
		return errors.New("negations and regular expressions are not supported; list each address")
	case strings.Contains(key, "@") && key[0] != '"' && !strings.Contains(line, "{"):
		if err := p.addAll(key); err != nil {
			return err
		}
		return p.addResult(result)
	case !hasHeading && key == strings.ToLower(key) && !strings.ContainsAny(key, "@,;|\"") && !strings.Contains(result, "<") && !strings.HasPrefix(result, key+"@"):
		return errors.New("the first word may be a name or a local part; write it as a complete address, or remove it")
	}
	return p.addAll(line)
}

// addResult reads the right-hand side of a Postfix table. The targets of a virtual alias are recipients too.
func (p *recipientParser) addResult(text string) error {
	for w := range strings.FieldsSeq(text) {
		// A lower-case "info" or "hold" is more likely the local target of an alias than an action.
		if textfile.IsAccessAction(w) && w == strings.ToUpper(w) || slices.Contains([]string{"reject", "discard", "defer"}, strings.ToLower(w)) ||
			strings.HasPrefix(w, "reject_") || strings.HasPrefix(strings.ToLower(w), "error:") {
			return errors.New("the action does not indicate a valid recipient; use OK, or remove the entry")
		}
		if !strings.Contains(w, "@") {
			break
		}
	}
	return p.addAll(text)
}

// stripComment removes a trailing comment. A # inside a word or a quoted string is part of an address or name.
func stripComment(line string) string {
	quoted := false
	start := strings.IndexByte(line, '@') + 1 // a display name before the address may contain a #
	for i := range len(line) {
		if line[i] == '"' {
			quoted = !quoted
		}
		if line[i] == '#' && !quoted && i > start && (line[i-1] == ' ' || line[i-1] == '\t') {
			return strings.TrimSpace(line[:i])
		}
	}
	return line
}

// tableKey returns the first word of a non-empty line in lower case.
func tableKey(line string) string { return strings.ToLower(strings.Fields(line)[0]) }

func isUnderline(line string) bool { return strings.Trim(line, "-= ") == "" }

// isListHeading reports whether the first line of a list names its columns.
func isListHeading(line string, underlined bool) bool {
	return !strings.Contains(line, "@") && (underlined || isHeading(strings.Trim(line, `",;`)))
}

// splitAddressTokens splits a line at white space and address delimiters. It keeps apostrophes inside a word, as in
// o'brien@jansen.example.
func splitAddressTokens(line string) (words []string) {
	for _, w := range strings.FieldsFunc(line, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",;|<>()[]{}\":", r) }) {
		if w = strings.Trim(textfile.Trim(w), "'"); w != "" {
			words = append(words, w)
		}
	}
	return words
}

// isTruncated reports whether a line of PowerShell's screen output was truncated or wrapped, as in
// {SMTP:anna@jansen.example, smtp:a...}.
func isTruncated(line string) bool {
	if strings.Count(line, "{") > strings.Count(line, "}") {
		return true
	}
	line = strings.TrimRight(line, "} ")
	return strings.Contains(line, "@") && (strings.HasSuffix(line, "...") || strings.HasSuffix(line, "…"))
}

// isHeading reports whether word is a common heading for a column of addresses.
func isHeading(word string) bool {
	switch strings.NewReplacer(" ", "", "-", "", "_", "").Replace(strings.ToLower(word)) {
	case "address", "addresses", "email", "emailaddress", "emailaddresses", "mail", "recipient", "recipients", "primarysmtpaddress", "proxyaddresses",
		"adres", "emailadres", "alias", "name", "username", "localpart":
		return true
	}
	return false
}
