package main

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail/idn"
)

// This file reads recipients from the exports of directories: CSV and LDIF.

var (
	addressField = regexp.MustCompile(`mail|addres|adres|smtp|recipient|alias`) // names of columns and attributes
	ignoredField = regexp.MustCompile(`pass|secret|hash|wachtwoord|remark|comment|note|description|opmerking`)
)

// isRecipientHeader reports whether a row names several columns, including one for addresses.
func isRecipientHeader(names []string) bool {
	return len(names) > 1 && !strings.Contains(strings.Join(names, ""), "@") && slices.ContainsFunc(names, addressField.MatchString) &&
		!slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "#") || strings.Contains(name, ":") }) &&
		slices.IndexFunc(names[1:], func(name string) bool { return name != "" }) >= 0
}

// hasRecipientHeader reports whether a header row precedes the first address.
func hasRecipientHeader(text string) bool {
	for line := range textfile.Lines(strings.NewReader(text), maxRecipientLine) {
		if strings.Contains(line.Text, "@") {
			break
		}
		if textfile.Columns(isRecipientHeader).In(line.Text) {
			return true
		}
	}
	return false
}

// readTable reads CSV. Addresses count in every column except passwords and remarks.
func (f *recipientsFound) readTable(text string) {
	t, err := textfile.NewReader(strings.NewReader(text), maxRecipientLine, isRecipientHeader)
	if err != nil {
		f.refuse(1, err)
		return
	}
	t.HideValues()
	const otherColumn, addressColumn, ignoredColumn = 0, 1, 2
	kinds := make([]int, len(t.Names()))
	for i, name := range t.Names() {
		if addressField.MatchString(name) && !strings.Contains(name, "pass") {
			kinds[i] = addressColumn
		} else if ignoredField.MatchString(name) {
			kinds[i] = ignoredColumn
			t.Ignore(i)
		}
	}
	t.WarnIgnored(f.note)
	for i, kind := range kinds {
		if kind == otherColumn {
			t.Ignore(i) // display names need not be UTF-8
		}
	}
	// A line with an @, and the first with other text, in each address column. A column such as
	// RecipientType has only the latter.
	withAt, withoutAt := make([]int, len(kinds)), make([]int, len(kinds))
	for {
		line, cells, err := t.Read()
		if errors.Is(err, io.EOF) {
			break
		}
		f.refuse(line, err)
		if bad := new(textfile.Error); errors.As(err, &bad) && bad.Fatal {
			return
		}
		before := len(f.addresses) + f.elsewhere
		for i, cell := range cells {
			switch hasAt := strings.Contains(cell, "@"); {
			case kinds[i] == addressColumn && hasAt:
				withAt[i] = line
				f.refuse(line, f.addAll(cell))
			case kinds[i] == addressColumn && withoutAt[i] == 0 && cell != "" && !otherProxyAddress.MatchString(cell):
				withoutAt[i] = line
			case kinds[i] == otherColumn && hasAt && f.mentionsDomain(cell):
				f.refuse(line, f.addAll(cell))
			}
		}
		if err == nil && before == len(f.addresses)+f.elsewhere {
			if f.without++; f.first == 0 {
				f.first = line
			}
		}
	}
	for i, line := range withoutAt {
		if line > 0 && withAt[i] > 0 {
			f.refuse(line, fmt.Errorf("column %q has no whole address; correct or empty the cell", t.Names()[i]))
		}
	}
}

// mentionsDomain reports whether text contains an address at the domain.
func (f *recipientsFound) mentionsDomain(text string) bool {
	return slices.ContainsFunc(addressWords(text), func(w string) bool {
		return strings.HasSuffix(strings.ToLower(idn.Address(w)), "@"+string(f.domain))
	})
}

// readLDIF reads the mail attributes of an LDAP export (RFC 2849).
func (f *recipientsFound) readLDIF(text string) {
	for line, attribute := range unfoldLDIF(text) {
		f.refuse(line, f.addAttribute(attribute))
	}
}

// unfoldLDIF returns the logical lines of LDIF with their line numbers, without comments.
func unfoldLDIF(text string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		var logical strings.Builder
		number, start := 0, 0
		for line := range strings.SplitSeq(text+"\n", "\n") {
			number++
			if rest, folded := strings.CutPrefix(line, " "); folded {
				logical.WriteString(rest)
				continue
			}
			if s := textfile.Trim(logical.String()); s != "" && s[0] != '#' && !yield(start, s) {
				return
			}
			logical.Reset()
			logical.WriteString(line)
			start = number
		}
	}
}

func (f *recipientsFound) addAttribute(line string) error {
	name, value, ok := strings.Cut(line, ":")
	name, _, _ = strings.Cut(strings.ToLower(name), ";") // options
	switch {
	case !ok, name == "changetype" && strings.TrimSpace(value) != "add":
		return errors.New("the line is not an attribute of an LDIF entry; export entries, not changes")
	case name == "result" && !strings.HasPrefix(strings.TrimSpace(value), "0"):
		return errors.New("the LDAP search failed or reached a limit, so addresses are missing; export again")
	case !addressField.MatchString(name) || strings.Contains(name, "pass"):
		return nil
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
		return fmt.Errorf("attribute %s has no whole address; correct or remove it", name)
	case required || name == "proxyaddresses" || f.mentionsDomain(value):
		return f.addAll(value)
	}
	return nil
}
