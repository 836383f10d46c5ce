package policy

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"mime"
	"strconv"
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// SummaryHeader is the name of the header that records the filter's decision. Its signature proves that the message
// passed through this system (guarantee F12). Mail sent directly to the customer's server has no such header, or
// one copied from another message.
const SummaryHeader = "X-Bsmtpd-Filter"

// SpamFlag is the conventional header by which mail clients and servers sort a message into the spam folder.
const SpamFlag = "X-Spam-Flag: YES\r\n"

// StripSpamFlag returns headers without SpamFlag.
func StripSpamFlag(headers string) string {
	return strings.TrimPrefix(strings.ReplaceAll("\n"+headers, "\n"+SpamFlag, "\n"), "\n")
}

// Summary is the content of a summary header.
type Summary struct {
	Verdict  Verdict
	Score    float64
	Node     string
	At       mail.Time
	Reason   string      // Header stores it with its marks; CutSummary hides the marked content
	Cause    Cause       // empty with the verdict Accept, and in headers of release 1.1 and earlier
	Files    string      // as in Decision
	Domain   mail.Domain // recipient domain of this copy; empty if there are several
	Category Category
	Junk     bool // with the verdict Tag: a mailbox files the message in Junk; see spool.Message.IsJunk
	Forged   bool // with the verdict Tag: the envelope sender is forged; see spool.DSNPolicyVersion

	MarkedReason string // set by CutSummary: the stored reason, for mail.ShowContent

	Base ScoreBase // with the verdict Accept

	Unfiltered bool // the header was made by a Signer, and sets no other field
}

// MessageIdentity binds a summary to a message. It holds the raw values of headers that mail clients leave unchanged when
// they rewrite a message.
type MessageIdentity struct{ MessageID, Date, From string }

// IdentityOf returns a message's Identity. getHeader must return the value of the first header with the given name.
func IdentityOf(getHeader func(name string) string) MessageIdentity {
	return MessageIdentity{MessageID: getHeader("Message-ID"), Date: getHeader("Date"), From: getHeader("From")}
}

// IdentityFields returns the names of the header fields that IdentityOf reads.
func IdentityFields() []string { return []string{"Message-ID", "Date", "From"} }

// Header returns the complete signed header, folded and with its final CRLF.
func (s Summary) Header(key Key, id MessageIdentity) string {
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
	if s.Cause != "" && s.Verdict != Accept {
		pairs = append(pairs, "cause="+sanitizeToken(string(s.Cause)))
	}
	if s.Files != "" && s.Verdict != Accept {
		pairs = append(pairs, "files="+sanitizeToken(s.Files))
	}
	if s.Verdict == Accept {
		pairs = s.Base.appendParams(pairs)
	}
	if s.Forged && s.Verdict == Tag {
		pairs = append(pairs, spool.ForgedParam)
	}
	if s.Junk && s.Verdict == Tag {
		pairs = append(pairs, spool.JunkParam)
	}
	params := strings.Join(pairs, "; ")
	out := SummaryHeader + ": " + params + ";\r\n\t"
	if reason := formatComment(s.Reason); reason != "" {
		out += "(" + reason + ")\r\n\t"
	}
	return out + "key=" + strconv.FormatUint(uint64(key.Number), 10) + "; sig=" + sign(key.Secret, params, id) + "\r\n"
}

// sign returns the HMAC of the parameters and the message identity. The human-readable comment is not signed.
func sign(secret []byte, params string, id MessageIdentity) string {
	text := make([]byte, 0, 320)
	for _, part := range []string{params, id.MessageID, id.Date, id.From} {
		normalized := strings.Join(strings.Fields(part), " ")
		text = append(strconv.AppendInt(text, int64(len(normalized)), 10), ':')
		text = append(append(text, normalized...), ',')
	}
	h := hmac.New(sha256.New, secret)
	h.Write(text)
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil)[:signatureBytes])
}

// The length of a signature, before and after base64 encoding.
const (
	signatureBytes = 18
	signatureLen   = signatureBytes / 3 * 4
)

// sanitizeToken replaces the characters that could end a parameter value with underscores.
func sanitizeToken(s string) string {
	return strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' || r == ';' || r == '(' || r == ')' || r == '=' || r == '\\' || r == '"' {
			return '_'
		}
		return r
	}, s)
}

// Limits on the header's comment.
const (
	maxComment = 500 // bytes before encoding
	maxLineLen = 76  // lines are folded at this length if a word boundary allows it
)

// commentReplacer replaces the characters that are special in a comment, and the separator in file paths.
var commentReplacer = strings.NewReplacer("›", ">", "(", "[", ")", "]", "\\", "/")

// formatComment converts untrusted text to the content of a header comment, folded if necessary. Non-ASCII text
// becomes encoded words (RFC 2047 section 5), so that mail clients can display it.
func formatComment(s string) string {
	s = commentReplacer.Replace(mail.ShortenMiddle(strings.ToValidUTF8(s, "?"), maxComment, maxComment/4))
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
	words := strings.Fields(mail.ReplaceUnprintable(s, '?'))
	for i := 0; i < len(words); i++ {
		if isPlain(words[i]) {
			write(words[i])
			continue
		}
		from := i // encode adjacent words together, because spaces between encoded words are dropped
		for i+1 < len(words) && !isPlain(words[i+1]) {
			i++
		}
		for word := range strings.FieldsSeq(encodeWords(strings.Join(words[from:i+1], " "))) {
			write(word)
		}
	}
	return b.String()
}

// isPlain reports whether a word is ASCII and does not resemble an encoded word.
func isPlain(word string) bool {
	return !strings.Contains(word, "=?") && !strings.ContainsFunc(word, func(r rune) bool { return r > '~' })
}

// encodeWords returns the shorter of the Q and B encodings of s. ASCII text that already resembles an encoded word
// is not encoded again.
func encodeWords(s string) string {
	q := strings.ReplaceAll(mime.QEncoding.Encode("utf-8", s), `"`, "=22")
	if b := mime.BEncoding.Encode("utf-8", s); len(b) < len(q) {
		return b
	}
	return q
}

// decodeWords decodes the encoded words that formatComment produced.
func decodeWords(s string) string {
	if !strings.Contains(s, "=?") {
		return s
	}
	text, err := new(mime.WordDecoder).DecodeHeader(s)
	if err != nil {
		return s
	}
	return mail.ReplaceUnprintable(text, '?')
}

// SummaryStatus is the result of verifying a summary header.
type SummaryStatus string

// The results of VerifySummary.
const (
	Genuine SummaryStatus = "genuine" // this system accepted this message
	Altered SummaryStatus = "altered" // the header was modified or copied from another message
	Absent  SummaryStatus = "absent"  // no header: the message did not pass through this system
	Expired SummaryStatus = "expired" // the signing key is no longer stored
)

// VerifySummary parses a summary header value and checks that this system signed it for the message with the given
// identity.
func VerifySummary(value string, keys []Key, id MessageIdentity) (Summary, SummaryStatus) {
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

// splitSummary splits a header value into the signed parameters, the comment, the key number and the signature.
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

// CutSummary finds and parses the summary header in a block of CRLF-terminated headers, and returns the headers
// before and after it. It does not verify the signature, so use it only on headers that this system generated.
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
	if s.MarkedReason = decodeWords(reason); s.Category == CategoryFile {
		s.MarkedReason = strings.ReplaceAll(s.MarkedReason, " > ", PathSeparator)
	}
	s.Reason = mail.HideContent(s.MarkedReason)
	return s, before, after, true
}

func parseSummary(params string) Summary {
	var s Summary
	for part := range strings.SplitSeq(params, "; ") {
		key, value, _ := strings.Cut(part, "=")
		s.Junk = s.Junk || part == spool.JunkParam
		s.Forged = s.Forged || part == spool.ForgedParam
		s.Base.AuthorVerified = s.Base.AuthorVerified || part == verifiedAuthorParam
		switch key {
		case baseKey:
			s.Base.parsePoints(value)
		case "verdict":
			s.Verdict, s.Unfiltered = parseVerdict(value), value == Unfiltered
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
		case "cause":
			s.Cause = Cause(value)
		case "files":
			s.Files = value
		}
	}
	return s
}
