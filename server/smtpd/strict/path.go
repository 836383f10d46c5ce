package strict

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
)

// substitutePath parses the argument of MAIL or RCPT, saves the address for Conn.Path, and returns the argument
// with a dummy address. go-smtp rejects some addresses that occur in real mail, and strips quotes, which makes
// "a@b"@c and a@b@c indistinguishable. It still parses the parameters.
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
			c.path = append(c.path[:0], arg[len(prefix):]...) // keep the unparsable argument for logging
		}
		return nil, newFault(CauseSyntax, 501, status552, "expected "+verb+" "+prefix+"<address>")
	}
	b := append(append(c.argBuf[:0], prefix...), "<a@b>"...)
	if len(path) == 0 {
		b = append(b[:len(prefix)], "<>"...)
	}
	return c.appendParams(b, params)
}

// Path returns the address of the last MAIL or RCPT command as the client sent it, without angle brackets or source
// route. It is valid until the next command.
func (c *Conn) Path() []byte { return c.path }

// cutPath splits s into a path (RFC 5321 section 4.1.2) and the parameters after it. It removes the angle brackets
// and any source route, which must be accepted and ignored (appendix C). It tolerates missing brackets, white space
// inside them, and nested brackets, of which the innermost pair is used.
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

// findBrackets parses the angle brackets that s starts with, ignoring quoted ones. s[start:end] is the content of
// the innermost pair, and after is the index past the outermost. after is -1 if they are malformed.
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

// uniqueParams lists the parameters that must not be repeated (RFC 3461 sections 4.1 to 4.4). go-smtp would use the
// last, and the sender could get unwanted notifications.
var uniqueParams = [...]string{"RET", "ENVID", "NOTIFY", "ORCPT"}

// checkParam rejects parameter errors that go-smtp ignores. seen records which of uniqueParams have occurred.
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

// appendParams appends the MAIL or RCPT parameters to b, rewritten so that go-smtp accepts them. It drops AUTH,
// which is unused, encodes "=" in values, and clamps SIZE to 32 bits. It replaces an ORCPT address type that
// go-smtp does not support with rfc822, because RFC 3461 section 4.2 allows any type.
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
		if bytes.IndexByte(value, '=') >= 0 { // the client should have xtext-encoded it
			value = bytes.ReplaceAll(value, []byte{'='}, []byte("+3D"))
			param = append(append(append([]byte(nil), name...), '='), value...)
		}
		switch {
		case isKeyword(name, "SIZE") && exceedsUint32(value):
			param = []byte("SIZE=4294967295") // still above the backend's limit, so it is rejected as too large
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

// exceedsUint32 reports whether value is a number of at most 20 digits (RFC 1870 section 4) that overflows 32 bits.
func exceedsUint32(value []byte) bool {
	_, err := strconv.ParseUint(string(value), 10, 32)
	return errors.Is(err, strconv.ErrRange) && isNumber(value) && len(value) <= 20
}

func isKeyword(name []byte, keyword string) bool { return strings.EqualFold(string(name), keyword) }

// isUnknownAddrType reports whether s is a well-formed ORCPT address type that go-smtp does not support.
func isUnknownAddrType(s string) bool {
	for _, ch := range []byte(s) {
		if !('a' <= ch && ch <= 'z' || 'A' <= ch && ch <= 'Z' || '0' <= ch && ch <= '9' || ch == '-') {
			return false
		}
	}
	return s != "" && !strings.EqualFold(s, "rfc822") && !strings.EqualFold(s, "utf-8")
}

// ORCPTType returns the lowercase ORCPT address type of the last RCPT command if it was replaced for go-smtp. It
// returns "" if the type that go-smtp reports is correct.
func (c *Conn) ORCPTType() string { return c.orcptType }
