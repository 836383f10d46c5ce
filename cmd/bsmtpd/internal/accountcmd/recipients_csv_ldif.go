package accountcmd

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/internal/spill"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail/idn"
)

// This file reads recipients from CSV and LDIF exports of user directories.

var (
	addressField = regexp.MustCompile(`mail|addres|adres|smtp|recipient|alias`) // names of columns and attributes
	ignoredField = regexp.MustCompile(`pass|secret|hash|wachtwoord|remark|comment|note|description|opmerking`)

	// addressOnlyField matches the columns that hold recipients even if no cell has an @, unlike Address or RecipientType.
	addressOnlyField = regexp.MustCompile(`(^(e-?)?mails?|alias(es|sen)?|(mail|smtp|proxy)[ _-]?add?res(s|ses|sen)?)[ _-]?\d*$`)
)

// isRecipientHeader reports whether a row names several columns, including one for addresses.
func isRecipientHeader(names []string) bool {
	return len(names) > 1 && !strings.Contains(strings.Join(names, ""), "@") && slices.ContainsFunc(names, addressField.MatchString) &&
		!slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "#") || strings.Contains(name, ":") }) &&
		slices.IndexFunc(names[1:], func(name string) bool { return name != "" }) >= 0
}

// hasRecipientHeader reports whether a header row precedes the first address.
func hasRecipientHeader(text io.Reader) bool {
	for line := range textfile.Lines(text, maxRecipientLine) {
		if strings.Contains(line.Text, "@") {
			break
		}
		if textfile.HeaderMatcher(isRecipientHeader).HasHeader(line.Text) {
			return true
		}
	}
	return false
}

// columnKind says how a column of a recipient table is read.
type columnKind int

const (
	otherColumn   columnKind = iota // addresses at the domain count, and other text is skipped
	addressColumn                   // every word must be an address
	ignoredColumn                   // passwords and remarks
)

// readTable reads CSV. Addresses count in every column except passwords and remarks.
func (p *recipientParser) readTable(text *spill.Buffer) {
	t, err := textfile.NewReader(text.Open(), maxRecipientLine, isRecipientHeader)
	if err != nil {
		p.reject(1, err)
		return
	}
	t.HideValues()
	p.isTable = true
	kinds, withAt := make([]columnKind, len(t.Names())), p.columnsWithAt(text.Open())
	exchange := slices.Contains(t.Names(), "primarysmtpaddress") || slices.Contains(t.Names(), "emailaddresses")
	for i, name := range t.Names() {
		nickname := exchange && name == "alias" // Exchange's Alias is not an address
		if addressField.MatchString(name) && !strings.Contains(name, "pass") && (withAt[i] || addressOnlyField.MatchString(name) && !nickname) {
			kinds[i] = addressColumn
		} else if ignoredField.MatchString(name) {
			kinds[i] = ignoredColumn
			t.Ignore(i)
		}
	}
	t.WarnIgnored(p.addNote)
	for i, name := range t.Names() {
		if !addressField.MatchString(name) {
			t.Ignore(i) // display names need not be UTF-8
		}
	}
	p.eachTableRow(t, func(line int, cells []string, err error) {
		before := p.found
		if err == nil {
			err = p.addRow(t.Names(), kinds, cells)
		}
		p.reject(line, err)
		if err == nil && before == p.found {
			if p.noAddress++; p.firstNoAddress == 0 {
				p.firstNoAddress = line
			}
		}
	})
}

// eachTableRow calls fn with each row or error, up to the end of the table, a fatal error or a full list.
func (p *recipientParser) eachTableRow(t *textfile.Reader, fn func(line int, cells []string, err error)) {
	for !p.isFull() {
		line, cells, err := t.Read()
		if errors.Is(err, io.EOF) {
			return
		}
		fn(line, cells, err)
		if lineErr := new(textfile.Error); errors.As(err, &lineErr) && lineErr.Fatal {
			return
		}
	}
}

// columnsWithAt returns the indexes of the columns in which any cell has an @. It leaves errors to readTable.
func (p *recipientParser) columnsWithAt(text io.Reader) map[int]bool {
	t, err := textfile.NewReader(text, maxRecipientLine, isRecipientHeader)
	if err != nil {
		return nil
	}
	for i := range t.Names() {
		t.Ignore(i)
	}
	found := map[int]bool{}
	p.eachTableRow(t, func(_ int, cells []string, _ error) {
		for i, cell := range cells {
			if strings.Contains(cell, "@") {
				found[i] = true
			}
		}
	})
	return found
}

// addRow records the addresses in a table row. It stops at the first cell that is not understood.
func (p *recipientParser) addRow(names []string, kinds []columnKind, cells []string) error {
	p.row = nil
	for i, cell := range cells {
		var err error
		switch {
		case !strings.Contains(cell, "@"):
		case kinds[i] == addressColumn:
			err = p.addCell(cell)
		case kinds[i] == otherColumn && p.mentionsDomain(cell):
			err = p.addAll(cell)
		}
		if err != nil {
			return fmt.Errorf("column %q: %w", names[i], err)
		}
	}
	for i, cell := range cells {
		// A cell may repeat the local part of one of the row's addresses.
		repeats := func(address string) bool { return strings.EqualFold(address, cell+"@"+string(p.domain)) }
		if kinds[i] == addressColumn && !strings.Contains(cell, "@") && hasIncompleteAddress(cell) && !slices.ContainsFunc(p.row, repeats) {
			return fmt.Errorf("column %q has no complete address; add the domain to each address, or clear the cell", names[i])
		}
	}
	return nil
}

// mentionsDomain reports whether text contains an address at the domain.
func (p *recipientParser) mentionsDomain(text string) bool {
	return slices.ContainsFunc(smtpTokens(text), func(w string) bool {
		return strings.HasSuffix(strings.ToLower(idn.AddressToASCII(w)), "@"+string(p.domain))
	})
}

// readLDIF reads the mail attributes of an LDAP export (RFC 2849).
// It keeps only the start of a long attribute, such as a photo.
func (p *recipientParser) readLDIF(text io.Reader) {
	in := bufio.NewReader(text)
	var logical []byte // the unfolded line
	for number, start, midLine := 0, 0, false; !p.isFull(); {
		part, err := in.ReadSlice('\n')
		if err != nil && err != io.EOF && err != bufio.ErrBufferFull {
			p.reject(number+1, err)
			return
		}
		if !midLine || len(part) == 0 {
			number++
			var folded bool
			if part, folded = bytes.CutPrefix(part, []byte(" ")); !folded {
				if s := textfile.Trim(string(logical)); s != "" && s[0] != '#' {
					p.reject(start, p.addAttribute(s, len(logical) > maxRecipientLine))
				}
				if logical, start = logical[:0], number; len(part) == 0 {
					return
				}
			}
		}
		if midLine = err == bufio.ErrBufferFull; len(logical) <= maxRecipientLine {
			logical = append(logical, bytes.TrimSuffix(part, []byte("\n"))...)
		}
	}
}

func (p *recipientParser) addAttribute(line string, truncated bool) error {
	name, value, ok := strings.Cut(line, ":")
	name, _, _ = strings.Cut(strings.ToLower(name), ";") // strip the attribute options
	switch {
	case !ok, name == "changetype" && strings.TrimSpace(value) != "add":
		return errors.New("the line is not an attribute of an LDIF entry; export entries, not changes")
	case name == "result" && !strings.HasPrefix(strings.TrimSpace(value), "0"):
		return errors.New("the LDAP search failed or reached a limit, so addresses are missing; export again")
	case name != "uid" && !addressField.MatchString(name) || strings.Contains(name, "pass"):
		return nil
	case truncated:
		return &textfile.TooLongError{What: "attribute", Limit: maxRecipientLine}
	case strings.HasPrefix(value, "<"):
		return errors.New("values in other files are not supported; export the value itself")
	case strings.HasPrefix(value, ":"):
		decoded, err := base64.StdEncoding.DecodeString(strings.TrimSpace(value[1:]))
		if err != nil {
			return errors.New("the value is not valid base64")
		}
		if value = string(decoded); !utf8.ValidString(value) || strings.ContainsFunc(textfile.Trim(value), unicode.IsControl) {
			value = "" // binary, such as msExchMailboxGuid
		}
	}
	required := slices.Contains([]string{"mail", "mailalias", "mailalternateaddress", "maillocaladdress", "mailacceptinggeneralid"}, name)
	switch value = textfile.Trim(value); {
	case required && !strings.Contains(value, "@"):
		return fmt.Errorf("attribute %s has no complete address; correct or remove it", name)
	case required:
		return p.addCell(value)
	case name == "proxyaddresses" || p.mentionsDomain(value):
		return p.addAll(value)
	}
	return nil
}
