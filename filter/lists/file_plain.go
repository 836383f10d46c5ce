package lists

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/internal/textfile"
	"bsmtpd/mail/idn"
)

// readPlain reads plain lists, access maps and SpamAssassin rules.
func readPlain(in io.Reader, defaults Entry) iter.Seq2[Line, error] {
	depth := 0 // nesting of if ... endif blocks; see cidr_table(5)
	hasEntries := false
	return parseLines(logicalLines(in), func(line textfile.Line) ([]Entry, error) {
		switch strings.ToLower(firstWord(line.Text)) {
		case "if", "ifplugin":
			depth++
		case "endif":
			if depth > 0 {
				depth--
				return nil, nil
			}
		}
		if depth > 0 {
			return nil, errors.New("conditions (if ... endif) are not supported; list the entries without them")
		}
		entries, err := parseLine(line.Text, defaults)
		if err != nil && looksLikeHeader(line.Text, hasEntries) {
			return nil, errUnknownHeader
		}
		hasEntries = hasEntries || err == nil
		return entries, err
	})
}

// errUnknownHeader ends a plain file, because the cells below such a header would be read as reasons.
var errUnknownHeader = errors.New("this looks like a header row, so the rest of the file was not read; " +
	`name the sender column "whom" (optional columns: list, account, domain, final, reason, until); if the line is not a header, remove it`)

// looksLikeHeader reports whether a line has several cells of text, of which the first is not a key.
// Tabs also align access maps, so they separate cells only above the first entry.
func looksLikeHeader(line string, belowEntry bool) bool {
	key, rest := cutKey(line)
	if _, _, err := parseAction(rest); err == nil || isSpamAssassinRule(key) || strings.HasPrefix(key, "/") {
		return false
	}
	cells := strings.FieldsFunc(line, func(r rune) bool { return r == ',' || r == ';' || r == '|' || r == '\t' && !belowEntry })
	isText := func(cell string) bool { return strings.ContainsFunc(cell, unicode.IsLetter) }
	return len(cells) > 1 && isBareWord(cells[0]) && isText(cells[0]) && slices.ContainsFunc(cells[1:], isText)
}

// logicalLines joins continuation lines as postmap(1) does. Plain lists may be indented carelessly,
// so an indented line that is a complete entry is never joined.
func logicalLines(in io.Reader) iter.Seq2[textfile.Line, error] {
	return func(yield func(textfile.Line, error) bool) {
		var first textfile.Line
		var text strings.Builder
		flush := func() bool {
			first.Text = text.String()
			text.Reset()
			return first.Text == "" || yield(first, nil)
		}
		var keyOnly, hasAction bool // describe the line accumulated in text
		for line, err := range textfile.Lines(in, MaxLineBytes) {
			if err != nil {
				yield(line, err) // the pending entry is dropped, because its action may be in the unread line
				return
			}
			if strings.HasPrefix(line.Text, ";") || strings.HasPrefix(line.Text, "//") || textfile.IsSepDirective(line.Text) {
				continue
			}
			switch {
			case line.Indented && (keyOnly || hasAction) && !looksLikeEntry(line.Text):
				if text.Len() <= MaxLineBytes { // longer text is rejected anyway as an overlong reason
					text.WriteString(" " + line.Text)
				}
				keyOnly, hasAction = false, true
			case line.Indented && hasAction:
				err := fmt.Errorf("this indented line may be an entry or the continuation of line %d; remove the indentation, or join the lines", first.Number)
				if !yield(line, &textfile.Error{Line: line.Number, Err: err}) {
					return
				}
			default:
				if !flush() {
					return
				}
				first = line
				text.WriteString(line.Text)
				key, rest := cutKey(line.Text)
				keyOnly, hasAction = rest == "", rest != "" && !strings.ContainsAny(rest[:1], "#;,") && !isSpamAssassinRule(key)
			}
		}
		flush()
	}
}

// looksLikeEntry reports whether text has the form of a complete entry.
func looksLikeEntry(text string) bool {
	key, rest := cutKey(text)
	if isSpamAssassinRule(key) {
		return true
	}
	_, err := parseKey(key)
	_, known := parseVerb(firstWord(rest))
	return err == nil && !isBareWord(strings.TrimRight(key, ".")) && (rest == "" || known || strings.ContainsAny(rest[:1], "#;,") || textfile.IsAccessAction(firstWord(rest)))
}

func firstWord(s string) string {
	for word := range strings.FieldsSeq(s) {
		return word
	}
	return ""
}

// cutKey splits a line after its address, domain or network. A separator stays at the start of rest.
func cutKey(line string) (key, rest string) {
	key = firstWord(line)
	if i := strings.IndexAny(key, ",;"); i >= 0 {
		key = key[:i]
	}
	return key, strings.TrimSpace(line[len(key):])
}

// isBareWord reports whether nothing marks a word as an address, domain or network.
func isBareWord(s string) bool { return !strings.ContainsAny(s, ".@:") }

func errBareWord(word string) error {
	return fmt.Errorf("%q is not an address, domain or network; remove it, or add a leading dot if it is a top-level domain", word)
}

var (
	partialIPv4 = regexp.MustCompile(`^((?i:connect:)?)(\d+(?:\.\d+){1,2})$`)
	partialIPv6 = regexp.MustCompile(`^[[:xdigit:]]{1,4}(:[[:xdigit:]]{1,4}){1,6}$`)
)

// expandNetwork rewrites a key of two or three octets in CIDR notation; see access(5). It returns other keys unchanged.
func expandNetwork(key string) string {
	if m := partialIPv4.FindStringSubmatch(key); m != nil {
		octets := strings.Count(m[2], ".") + 1
		if a, err := netip.ParseAddr(m[2] + strings.Repeat(".0", 4-octets)); err == nil {
			return m[1] + netip.PrefixFrom(a, 8*octets).String()
		}
	}
	return key
}

// parseKey reads the left-hand side of an access map, with Sendmail's optional tag.
func parseKey(key string) (Pattern, error) {
	tag, rest, _ := strings.Cut(key, ":")
	switch tag = strings.ToLower(tag); {
	case strings.HasPrefix(key, "!"):
		return "", errors.New("negated patterns (!) are not supported")
	case strings.HasPrefix(key, "/"):
		return "", errors.New("regular expressions are not supported; list addresses, domains or networks")
	case rest != "" && (tag == "to" || tag == "spam"):
		return "", errors.New("the line is about a recipient, and only senders and clients can be listed")
	case len(key) > 1 && strings.HasSuffix(key, "@"):
		return "", fmt.Errorf("%q matches a local part at every domain, which is not supported; list each whole address", key)
	case partialIPv6.MatchString(key):
		return "", fmt.Errorf("%q is not a whole IPv6 address; write a network as 2001:db8:1::/48", key)
	case strings.HasPrefix(key, "[") && strings.Contains(key, "]/"): // see cidr_table(5)
		return ParsePattern(strings.Replace(key[1:], "]/", "/", 1))
	case rest == "" || tag != "from" && tag != "connect":
		return ParsePattern(idn.AddressToASCII(key))
	}
	pattern, err := ParsePattern(idn.AddressToASCII(strings.TrimPrefix(rest, "IPv6:")))
	if _, network := pattern.Network(); err == nil && network != (tag == "connect") {
		return "", errors.New("use Connect: with an IP address or network, and From: with a sender; clients cannot be listed by host name")
	}
	return pattern, err
}

// parseLine reads "KEY", "KEY ACTION [reason]", "KEY # reason", "KEY;[ACTION;]reason" or a SpamAssassin rule.
func parseLine(line string, e Entry) (_ []Entry, err error) {
	key, rest := cutKey(line)
	if isSpamAssassinRule(key) {
		return parseSpamAssassinRule(key, rest, e)
	}
	hasAction := rest != "" && !strings.ContainsAny(rest[:1], "#;,")
	if hasAction { // in a plain list, 192.0.2 may be a truncated address
		key = expandNetwork(key)
	}
	if e.Pattern, err = parseKey(key); err != nil {
		return nil, err
	}
	switch {
	case isBareWord(strings.TrimRight(key, ".")) && !(hasAction && idn.IsTLD(key)):
		err = errBareWord(key)
	case hasAction:
		e.Allow, rest, err = parseAction(rest)
	case rest != "" && rest[0] != '#':
		e.Allow, rest, err = parseCells(rest, e.Allow)
	}
	if err != nil {
		return nil, err
	}
	if rest = strings.Trim(rest, "#;, \t"); rest != "" {
		e.Reason = strings.ReplaceAll(rest, "\t", " ")
	}
	return []Entry{e}, nil
}

// parseAction reads the right-hand side of an access map; see access(5).
func parseAction(text string) (allow bool, reason string, err error) {
	if strings.Trim(text, "0123456789") == "" {
		return false, "", fmt.Errorf("the number %s without text means OK in Postfix; write OK or REJECT", text)
	}
	word := firstWord(text)
	if reply, ok := strings.CutPrefix(word, "ERROR:"); ok && strings.HasPrefix(strings.TrimPrefix(reply, `"`), "5") { // Sendmail
		return false, strings.Trim(text[len(word):], `" `), nil
	}
	allow, known := parseVerb(word)
	switch {
	case known:
		return allow, text[len(word):], nil
	case textfile.IsAccessAction(word):
		return false, "", fmt.Errorf("%s neither blocks nor allows", strings.ToUpper(word))
	}
	return false, "", fmt.Errorf("%q is not an action that blocks or allows; write OK or REJECT, or put # before a comment", word)
}

// parseCells reads what follows the key in a table without a header row.
func parseCells(text string, allow bool) (_ bool, reason string, err error) {
	reason = strings.TrimLeft(text, ";, \t")
	cells := strings.FieldsFunc(reason, func(r rune) bool { return r == ';' || r == ',' })
	for i, cell := range cells {
		cell = strings.Trim(cell, "\" \t")
		word := firstWord(cell)
		verbAllows, known := parseVerb(word)
		switch {
		case i == 0 && known && cell == word:
			allow, reason = verbAllows, reason[len(cells[0]):]
		case known && verbAllows != allow, !known && word == strings.ToUpper(word) && textfile.IsAccessAction(word):
			return false, "", fmt.Errorf("%q may be an action or a reason; add a header row such as whom,list,reason, or put # before a comment", cell)
		case cell == word && word != "" && looksLikeEntry(word):
			return false, "", fmt.Errorf("%q may be a second entry or a reason; write one entry per line, or put # before a comment", cell)
		}
	}
	return allow, reason, nil
}

// isSpamAssassinRule reports whether a word has the form of a SpamAssassin setting such as whitelist_from.
func isSpamAssassinRule(word string) bool {
	word = strings.ToLower(word)
	return isBareWord(word) && (strings.HasSuffix(word, "_from") || strings.HasSuffix(word, "_auth"))
}

// parseSpamAssassinRule reads a SpamAssassin setting, which may name several senders.
func parseSpamAssassinRule(setting, senders string, e Entry) (out []Entry, err error) {
	list := strings.ToLower(setting[:strings.LastIndexByte(setting, '_')])
	e.Allow = slices.Contains([]string{"whitelist", "welcomelist", "def_whitelist", "def_welcomelist"}, list)
	if !e.Allow && list != "blacklist" && list != "blocklist" {
		return nil, fmt.Errorf("%s is not a list of senders", setting)
	}
	senders, _, _ = strings.Cut(senders, "#")
	for w := range strings.FieldsSeq(senders) {
		switch {
		case isBareWord(w):
			return nil, errBareWord(w)
		case strings.ContainsAny(w, "?,"):
			return nil, fmt.Errorf("%q: the wildcard ? and commas are not supported; list whole addresses or domains, separated by spaces", w)
		}
		if e.Pattern, err = ParsePattern(idn.AddressToASCII(w)); err != nil {
			return nil, err
		}
		out = append(out, e)
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s names no sender", setting)
	}
	return out, nil
}
