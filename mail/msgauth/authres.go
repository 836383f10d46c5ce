package msgauth

import (
	"bytes"
	"fmt"
	"strings"

	"bsmtpd/mail"
)

// Limits of the text, in octets.
const (
	lineBytes  = 78  // lines are folded behind it (RFC 5322 section 2.1.1)
	valueBytes = 255 // of what strangers have named; the rest is cut off
)

// writer writes an Authentication-Results field (RFC 8601 section 2.2).
type writer struct {
	text []byte
	line int // where the current line begins
}

// word adds a word, which has no white space, behind a space or on the next line.
func (w *writer) word(parts ...string) {
	n := 1
	for _, p := range parts {
		n += len(p)
	}
	if len(w.text)-w.line+n > lineBytes {
		w.fold()
	} else {
		w.text = append(w.text, ' ')
	}
	for _, p := range parts {
		w.text = append(w.text, p...)
	}
}

func (w *writer) fold() {
	w.text = append(w.text, "\r\n\t"...)
	w.line = len(w.text) - 1
}

// result begins the result of a method on a line of its own.
func (w *writer) result(method string, r Result) {
	w.text = append(w.text, ';')
	w.fold()
	w.text = append(w.text, method...)
	w.text = append(w.text, '=')
	w.text = append(w.text, r...)
}

// safe makes a value of anything: as it is if it is a word, else in quotes. What could end
// those, or have a meaning for a reader who does not know quotes, becomes a question mark.
func safe(s string) string {
	word, quoted := s != "", []byte{'"'}
	for i := range len(s) {
		c := s[i]
		if i == valueBytes {
			word = false
			break
		}
		if ('0' > c || c > '9') && ('a' > lower(c) || lower(c) > 'z') && strings.IndexByte("-._", c) < 0 {
			word = false
			if strings.IndexByte("+/@:[]", c) < 0 {
				c = '?'
			}
		}
		quoted = append(quoted, c)
	}
	if word {
		return s
	}
	return string(append(quoted, '"'))
}

// field writes what was found.
func (a *Asker) field(p *Proof) string {
	w := &writer{text: make([]byte, 0, 512)}
	w.text = append(w.text, "Authentication-Results:"...)
	w.word(safe(a.set.Name))
	if p.SPF.Result != "" {
		w.result("spf", p.SPF.Result)
		switch {
		case p.SPF.Domain == "":
		case p.SPF.Greets:
			w.word("smtp.helo=", safe(string(p.SPF.Domain)))
		default:
			w.word("smtp.mailfrom=", safe(string(p.SPF.Domain)))
		}
	}
	if len(p.DKIM) == 0 {
		w.result("dkim", None)
	}
	for _, s := range p.DKIM {
		w.result("dkim", s.Result)
		if s.Domain != "" {
			w.word("header.d=", safe(string(s.Domain)))
		}
		if s.Selector != "" {
			w.word("header.s=", safe(s.Selector))
		}
		if s.start != "" { // RFC 6008
			w.word("header.b=", safe(s.start))
		}
	}
	w.result("dmarc", p.DMARC.Result)
	if r := p.DMARC.Result; r == Pass || r == Fail {
		w.word("policy.dmarc=", p.DMARC.Wish.String())
	}
	for _, o := range p.DMARC.Authors {
		w.word("header.from=", safe(string(o.Domain)))
	}
	if p.ARC.Result != None {
		w.result("arc", p.ARC.Result)
		if n := len(p.ARC.Sealers); n > 0 {
			w.word(fmt.Sprintf("(i=%d)", n))
		}
	}
	return string(append(w.text, '\r', '\n'))
}

// Forged says whether a raw header field is an Authentication-Results with our name, which a
// stranger has put there: nobody may take it for ours (RFC 8601 section 5). So is one whose
// name cannot be read, for a reader might find ours in it, and one with the name of a neighbour: of
// several nodes each has its own, and customers believe all of them.
func (a *Asker) Forged(raw []byte) bool {
	f := field{raw, bytes.IndexByte(raw, ':')}
	if !f.is("authentication-results") {
		return false
	}
	name, _, _ := strings.Cut(bare(string(f.value())), ";")
	words := strings.Fields(name)
	if len(words) == 0 {
		return true
	}
	name, own := plainName(words[0]), plainName(a.set.Name)
	_, domain, _ := strings.Cut(own, ".")
	return name == own || strings.Contains(domain, ".") && below(mail.Domain(name), mail.Domain(domain))
}

func plainName(s string) string { return strings.ToLower(strings.TrimSuffix(s, ".")) }

// vouched finds the authors for whom an ARC-Authentication-Results says that DMARC passed.
func vouched(results string) []mail.Domain {
	var out []mail.Domain
	for part := range strings.SplitSeq(bare(results), ";") {
		words := strings.Fields(part)
		if len(words) == 0 || !strings.EqualFold(words[0], "dmarc=pass") {
			continue
		}
		for _, w := range words[1:] {
			name, value, _ := strings.Cut(w, "=")
			if d, err := domain(value); err == nil && strings.EqualFold(name, "header.from") {
				out = append(out, d)
			}
		}
	}
	return out
}

// bare is a structured value without its comments, and without quotes. What is in quotes has
// no white space or semicolon then, for it is one word.
func bare(s string) string {
	if !strings.ContainsAny(s, `"(`) {
		return s
	}
	out := make([]byte, 0, len(s))
	for len(s) > 0 {
		n := 0
		switch s[0] {
		case '"':
			if n = quoted(s); n == 0 {
				return string(out)
			}
			for _, c := range []byte(s[1 : n-1]) {
				if c == ';' || strings.IndexByte(blanks, c) >= 0 {
					c = '?'
				}
				if c != '\\' {
					out = append(out, c)
				}
			}
		case '(':
			if n = comment(s); n == 0 {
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
