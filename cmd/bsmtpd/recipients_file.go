package main

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"unicode"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// recipientsFound is what a file says about a domain's recipients.
type recipientsFound struct {
	addresses []string
	elsewhere int // addresses at other domains
	without   int // lines that name none
	first     int // of these lines
}

// findRecipients reads addresses from whatever people have: a list, an export of Exchange or of
// a spreadsheet, a table of Postfix. Each address at the domain counts, wherever it stands in its
// line; a line of one word without an @ is a local part.
func findRecipients(in io.Reader, domain mail.Domain) (found recipientsFound, err error) {
	lines := bufio.NewScanner(textfile.Text(in))
	lines.Buffer(nil, 1<<20)
	named := false // an address: above the first one there may be headings
	for n := 1; lines.Scan(); n++ {
		line := textfile.Trim(lines.Text())
		if line == "" || line[0] == '#' || n == 1 && textfile.IsSeparator(line) {
			continue
		}
		if strings.Trim(line, "- ") == "" { // under the line with the headings of PowerShell, which are no recipients
			if !named && len(found.addresses)+found.without <= 1 {
				found = recipientsFound{}
			}
			continue
		}
		if isCutOff(line) {
			return found, fmt.Errorf("line %d is cut off, and addresses are missing; let PowerShell write all of it, with Export-Csv", n)
		}
		named = named || strings.Contains(line, "@")
		words := addressWords(line)
		if len(words) == 1 && !strings.Contains(line, "@") && !(n == 1 && isHeading(words[0])) {
			words[0] += "@" + string(domain)
		}
		any := false
		for _, w := range words {
			local, at, is := strings.Cut(w, "@")
			if !is {
				continue
			}
			any = true
			w = idn.Address(w)
			if d, err := mail.ParseDomain(idn.ToASCII(at)); err != nil || d != domain {
				found.elsewhere++
				continue
			}
			if local == "" || local == "*" {
				return found, fmt.Errorf("line %d: %q stands for every address of the domain, and a list names each; without a list, the customer's server is asked", n, w)
			}
			a, err := mail.ParseAddress(w)
			if err != nil {
				return found, fmt.Errorf("line %d: %w", n, err)
			}
			found.addresses = append(found.addresses, string(a))
		}
		if !any && n > 1 {
			if found.without++; found.first == 0 {
				found.first = n
			}
		}
	}
	return found, lines.Err()
}

// addressWords parts a line where no address goes on. An apostrophe can be in one: o'brien@jansen.example.
func addressWords(line string) (words []string) {
	for _, w := range strings.FieldsFunc(line, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",;|<>()[]{}\":", r) }) {
		if w = strings.Trim(textfile.Trim(w), "'"); w != "" {
			words = append(words, w)
		}
	}
	return words
}

// isCutOff reports a line of a table that was made for a screen: {SMTP:anna@jansen.example, smtp:a...}
func isCutOff(line string) bool {
	line = strings.TrimRight(line, "} ")
	return strings.Contains(line, "@") && (strings.HasSuffix(line, "...") || strings.HasSuffix(line, "…"))
}

// isHeading reports whether a first line names a column.
func isHeading(word string) bool {
	switch strings.ToLower(word) {
	case "address", "addresses", "email", "e-mail", "emailaddress", "mail", "recipient", "recipients", "primarysmtpaddress", "adres", "e-mailadres":
		return true
	}
	return false
}
