package policy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"mime"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail"
)

// SummaryHeader is the name of the header field that says what the filter thinks of a message.
// Its signature shows whether the message has really passed this system (F12): one that came
// straight to the customer's server has none, or one of another message.
const SummaryHeader = "X-Bsmtpd-Filter"

// SpamFlag is the field by which other mail programs and servers know unwanted mail: they are told to
// put it aside.
const SpamFlag = "X-Spam-Flag: YES\r\n"

// StripSpamFlag are fields without that one.
func StripSpamFlag(headers string) string {
	return strings.TrimPrefix(strings.ReplaceAll("\n"+headers, "\n"+SpamFlag, "\n"), "\n")
}

// Summary is what the field tells.
type Summary struct {
	Verdict  Verdict
	Score    float64
	Node     string
	At       mail.Time
	Reason   string
	Domain   mail.Domain // whose copy it is; empty: of several
	Category Category
}

// Identity is by what a message is known again after mail programs have rewritten it: those
// fields of its header that they leave alone, as they stand in it.
type Identity struct{ MessageID, Date, From string }

// IdentityOf is that of a message, of whose header field gives the first field of a name.
func IdentityOf(getHeader func(name string) string) Identity {
	return Identity{MessageID: getHeader("Message-ID"), Date: getHeader("Date"), From: getHeader("From")}
}

// Header is the whole field, folded, with its CRLF.
func (s Summary) Header(key Key, id Identity) string {
	pairs := []string{
		"verdict=" + s.Verdict.String(), "score=" + strconv.FormatFloat(s.Score, 'f', 1, 64), "node=" + sanitizeToken(s.Node),
		"time=" + strconv.FormatInt(s.At.Std().Unix(), 10),
	}
	if s.Domain != "" {
		pairs = append(pairs, "for="+sanitizeToken(string(s.Domain)))
	}
	if s.Category != CategorySpam {
		pairs = append(pairs, "apart="+sanitizeToken(string(s.Category)))
	}
	params := strings.Join(pairs, "; ")
	out := SummaryHeader + ": " + params + ";\r\n\t"
	if reason := formatComment(s.Reason); reason != "" {
		out += "(" + reason + ")\r\n\t"
	}
	return out + "key=" + strconv.FormatUint(uint64(key.Number), 10) + "; sig=" + sign(key.Secret, params, id) + "\r\n"
}

// sign covers what is said and of which message. What stands in brackets is for people.
func sign(secret []byte, params string, id Identity) string {
	h := hmac.New(sha256.New, secret)
	for _, part := range []string{params, id.MessageID, id.Date, id.From} {
		normalized := strings.Join(strings.Fields(part), " ")
		fmt.Fprintf(h, "%d:%s,", len(normalized), normalized)
	}
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil)[:18])
}

// sanitizeToken keeps a word from ending its part of the field.
func sanitizeToken(s string) string {
	return strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' || strings.ContainsRune(";()=\\\"", r) {
			return '_'
		}
		return r
	}, s)
}

// Bounds of the words for people.
const (
	maxComment = 500 // bytes, before letters are encoded
	maxLineLen = 76  // characters, where a word ends so early
)

// formatComment is a text of strangers as it can stand in brackets, on several lines if it is long. What
// is not ASCII is encoded as it may be in comments (RFC 2047 section 5), so that programs show it.
func formatComment(s string) string {
	s = strings.NewReplacer("›", ">", "(", "[", ")", "]", "\\", "/").Replace(truncateMiddle(strings.ToValidUTF8(s, "?"), maxComment))
	var b strings.Builder
	line := len("\t(")
	write := func(word string) {
		switch {
		case b.Len() == 0:
		case line+1+len(word) > maxLineLen:
			b.WriteString("\r\n\t")
			line = 1
		default:
			b.WriteByte(' ')
			line++
		}
		b.WriteString(word)
		line += len(word)
	}
	words := strings.Fields(printable(s))
	for i := 0; i < len(words); i++ {
		if isPlain(words[i]) {
			write(words[i])
			continue
		}
		from := i // the spaces between two encoded words would be lost, so these are encoded as one
		for i+1 < len(words) && !isPlain(words[i+1]) {
			i++
		}
		for _, word := range strings.Fields(encodeWords(strings.Join(words[from:i+1], " "))) {
			write(word)
		}
	}
	return b.String()
}

// isPlain reports whether a word needs no encoding, and does not look encoded.
func isPlain(word string) bool {
	return !strings.Contains(word, "=?") && !strings.ContainsFunc(word, func(r rune) bool { return r > '~' })
}

// encodeWords takes the shorter way of two. What looks encoded already is left as it is.
func encodeWords(s string) string {
	q := strings.ReplaceAll(mime.QEncoding.Encode("utf-8", s), `"`, "=22")
	if b := mime.BEncoding.Encode("utf-8", s); len(b) < len(q) {
		return b
	}
	return q
}

// decodeWords is what comment has encoded.
func decodeWords(s string) string {
	if !strings.Contains(s, "=?") {
		return s
	}
	text, err := new(mime.WordDecoder).DecodeHeader(s)
	if err != nil {
		return s
	}
	return printable(text)
}

// SummaryStatus is what a summary field turns out to be.
type SummaryStatus string

// The results of Check.
const (
	Genuine SummaryStatus = "genuine" // this system has let that message in
	Altered SummaryStatus = "altered" // the field is of another message, or was changed
	Absent  SummaryStatus = "absent"  // the message has none: it did not come through this system
	Expired SummaryStatus = "expired" // the key is not kept any more
)

// VerifySummary says whether the value of a summary field is of this system and this message.
func VerifySummary(value string, keys []Key, id Identity) (Summary, SummaryStatus) {
	params, _, number, sig := splitSummary(value)
	if params == "" {
		return Summary{}, Absent
	}
	s := parseSummary(params)
	n, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return s, Altered
	}
	for _, k := range keys {
		if uint64(k.Number) != n || len(k.Secret) < MinSecretBytes {
			continue
		}
		if hmac.Equal([]byte(sign(k.Secret, params, id)), []byte(strings.TrimSpace(sig))) {
			return s, Genuine
		}
		return s, Altered
	}
	if len(keys) > 0 && n < uint64(keys[len(keys)-1].Number) {
		return s, Expired
	}
	return s, Altered
}

// splitSummary gives what the value of a field says, the words for people, and who has signed what
// is said.
func splitSummary(value string) (params, reason, number, sig string) {
	value = strings.Join(strings.Fields(value), " ")
	params, rest, commented := strings.Cut(value, "; (")
	if commented {
		reason, rest, _ = strings.Cut(rest, ") key=")
	} else {
		params, rest, _ = strings.Cut(value, "; key=")
	}
	number, sig, _ = strings.Cut(rest, "; sig=")
	return params, reason, number, sig
}

// CutSummary finds the summary among header fields that each have their CRLF, and gives those
// before it and behind it. Only for fields of ours: no signature is looked at.
func CutSummary(headers string) (s Summary, before, after string, found bool) {
	start := 0
	for line := range strings.Lines(headers) {
		startsField := line[0] != ' ' && line[0] != '\t'
		if found && startsField {
			break
		}
		if start += len(line); found {
			after = headers[start:]
			continue
		}
		if name, _, ok := strings.Cut(line, ":"); ok && startsField && strings.EqualFold(name, SummaryHeader) {
			found, before, after = true, headers[:start-len(line)], headers[start:]
		}
	}
	if !found {
		return Summary{}, headers, "", false
	}
	value := headers[len(before)+len(SummaryHeader)+1 : len(headers)-len(after)]
	params, reason, _, _ := splitSummary(value)
	s = parseSummary(params)
	if s.Reason = decodeWords(reason); s.Category == CategoryFile {
		s.Reason = strings.ReplaceAll(s.Reason, " > ", PathSeparator)
	}
	return s, before, after, true
}

func parseSummary(params string) Summary {
	var s Summary
	for _, part := range strings.Split(params, "; ") {
		key, value, _ := strings.Cut(part, "=")
		switch key {
		case "verdict":
			s.Verdict = parseVerdict(value)
		case "score":
			s.Score, _ = strconv.ParseFloat(value, 64)
		case "node":
			s.Node = value
		case "time":
			if n, err := strconv.ParseInt(value, 10, 64); err == nil {
				s.At = mail.At(time.Unix(n, 0))
			}
		case "for":
			s.Domain = mail.Domain(value)
		case "apart":
			s.Category = Category(value)
		}
	}
	return s
}
