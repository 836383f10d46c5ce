package strict

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
)

// substitutePath reads the argument of MAIL or RCPT. The path in it is for the backend alone
// (Conn.Path); go-smtp gets another in its place, for it refuses paths that real mail has,
// and takes the quotes off others, after which "a@b"@c and a@b@c are the same. It still
// reads the parameters.
func (c *Conn) substitutePath(verb string, arg []byte) ([]byte, error) {
	prefix := "FROM:"
	if verb == "RCPT" {
		prefix = "TO:"
	}
	if len(arg) < len(prefix) || !strings.EqualFold(string(arg[:len(prefix)]), prefix) {
		return nil, newFault(CauseSyntax, 501, status552, "expected "+verb+" "+prefix+"<address>")
	}
	path, params, ok := cutPath(arg[len(prefix):])
	c.path = append(c.path, path...)
	if !ok || verb == "RCPT" && len(path) == 0 {
		if !ok {
			c.path = append(c.path[:0], arg[len(prefix):]...) // as far as it can be told
		}
		return nil, newFault(CauseSyntax, 501, status552, "expected "+verb+" "+prefix+"<address>")
	}
	b := append(append([]byte(nil), prefix...), "<somebody@somewhere>"...)
	if len(path) == 0 {
		b = append(b[:len(prefix)], "<>"...)
	}
	return c.appendParams(b, params)
}

// Path is the address of the MAIL or RCPT that came last, as the client sent it, without
// brackets and source route; it is good until the next command.
func (c *Conn) Path() []byte { return c.path }

// cutPath reads a path (RFC 5321 section 4.1.2) and gives it without its brackets and
// without a source route (which MUST be accepted and ignored, appendix C), and the
// parameters behind it. Clients also send it without brackets, with blanks in them, or with
// brackets in brackets, of which the innermost count.
func cutPath(s []byte) (path, params []byte, ok bool) {
	s = bytes.Trim(s, " \t")
	if len(s) == 0 || s[0] != '<' {
		end := bytes.IndexAny(s, " \t")
		if end < 0 {
			end = len(s)
		}
		path = bytes.TrimRight(s[:end], ">")
		return path, s[end:], len(path) > 0 && bytes.IndexByte(path, '<') < 0
	}
	start, end, after := findBrackets(s)
	if after < 0 || after < len(s) && s[after] != ' ' && s[after] != '\t' {
		return nil, nil, false
	}
	path = bytes.Trim(s[start:end], " \t")
	if len(path) > 0 && path[0] == '@' {
		if _, path, ok = bytes.Cut(path, []byte{':'}); !ok || len(path) == 0 {
			return nil, nil, false
		}
	}
	return path, s[after:], true
}

// findBrackets finds the innermost of the brackets that s begins with, quoted ones aside, and
// the place behind the outermost; -1: they are not closed.
func findBrackets(s []byte) (start, end, after int) {
	quoted, depth := false, 0
	for i := 0; i < len(s); i++ {
		switch ch := s[i]; {
		case ch == '\\' && quoted:
			i++
		case ch == '"':
			quoted = !quoted
		case quoted:
		case ch == '<':
			if end > 0 {
				return 0, 0, -1
			}
			start, depth = i+1, depth+1
		case ch == '>':
			if end == 0 {
				end = i
			}
			if depth--; depth == 0 {
				return start, end, i + 1
			}
		}
	}
	return 0, 0, -1
}

// uniqueParams are the parameters that may not come twice (RFC 3461 sections 4.1 to 4.4): go-smtp would
// take the last, and the sender be told of what he did not ask for.
var uniqueParams = [...]string{"RET", "ENVID", "NOTIFY", "ORCPT"}

// checkParam is what go-smtp does not mind in a parameter. seen are those of once that came before.
func checkParam(name []byte, hasValue bool, seen *[len(uniqueParams)]bool) error {
	if hasValue && (isKeyword(name, "SMTPUTF8") || isKeyword(name, "REQUIRETLS")) {
		return newFault(CauseSyntax, 501, status554, strings.ToUpper(string(name))+" takes no value")
	}
	for i, keyword := range uniqueParams {
		if !isKeyword(name, keyword) {
			continue
		}
		if seen[i] {
			return newFault(CauseSyntax, 501, status554, keyword+" specified more than once")
		}
		seen[i] = true
	}
	return nil
}

// appendParams adds the parameters of MAIL or RCPT to b, as go-smtp can read them: without
// AUTH, which has no meaning here, with only one equals sign in each, with a SIZE of 32 bits,
// and with an address in ORCPT called one of the type rfc822 where go-smtp does not know its
// type; RFC 3461 section 4.2 has any, and none is a reason to refuse mail.
func (c *Conn) appendParams(b, params []byte) ([]byte, error) {
	c.orcptType = ""
	var seen [len(uniqueParams)]bool
	for param := range bytes.FieldsSeq(params) {
		name, value, hasValue := bytes.Cut(param, []byte{'='})
		if isKeyword(name, "AUTH") {
			continue
		}
		if err := checkParam(name, hasValue, &seen); err != nil {
			return nil, err
		}
		b = append(b, ' ')
		if bytes.IndexByte(value, '=') >= 0 { // it should be xtext
			value = bytes.ReplaceAll(value, []byte{'='}, []byte("+3D"))
			param = append(append(append([]byte(nil), name...), '='), value...)
		}
		switch {
		case isKeyword(name, "SIZE") && exceedsUint32(value):
			param = []byte("SIZE=4294967295") // the backend takes less, and says so
		case isKeyword(name, "ORCPT"):
			kind, addr, ok := bytes.Cut(value, []byte{';'})
			if ok && isUnknownAddrType(string(kind)) {
				c.orcptType = strings.ToLower(string(kind))
				param = append([]byte("ORCPT=rfc822;"), addr...)
			}
		}
		b = append(b, param...)
	}
	return b, nil
}

// exceedsUint32 reports a number of at most 20 digits (RFC 1870 section 4) and more than 32 bits.
func exceedsUint32(value []byte) bool {
	_, err := strconv.ParseUint(string(value), 10, 32)
	return errors.Is(err, strconv.ErrRange) && isNumber(value) && len(value) <= 20
}

func isKeyword(name []byte, keyword string) bool { return strings.EqualFold(string(name), keyword) }

// isUnknownAddrType reports an atom of letters, digits and hyphens that is no type of
// go-smtp's.
func isUnknownAddrType(s string) bool {
	for _, ch := range []byte(s) {
		if !('a' <= ch && ch <= 'z' || 'A' <= ch && ch <= 'Z' || '0' <= ch && ch <= '9' || ch == '-') {
			return false
		}
	}
	return s != "" && !strings.EqualFold(s, "rfc822") && !strings.EqualFold(s, "utf-8")
}

// ORCPTType is the type of the address in ORCPT, of the RCPT that go-smtp was
// last given, in small letters; empty: as go-smtp says.
func (c *Conn) ORCPTType() string { return c.orcptType }
