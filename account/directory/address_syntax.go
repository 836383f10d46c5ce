package directory

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail"
)

// Length limits for an account's email addresses, in octets (RFC 5321 section 4.5.3.1).
const (
	maxLocalBytes   = 64
	maxMailboxBytes = 254
)

// parseMailbox parses an account's contact address or an address formed from an alias. It does not use the local
// part rules of package mail, which accept whatever real senders use. All replicas, including older builds, must
// reach the same result, so these rules can change only with a new protocol version.
func parseMailbox(s string) (mail.Address, error) {
	if len(s) > maxMailboxBytes {
		return "", fmt.Errorf("address of %d bytes is longer than %d", len(s), maxMailboxBytes)
	}
	i := strings.LastIndexByte(s, '@')
	if i < 0 {
		return "", fmt.Errorf("address %q has no @", s)
	}
	if err := checkLocalPart(s[:i]); err != nil {
		return "", fmt.Errorf("address %q: %w", s, err)
	}
	a, err := mail.ParseAddress("x" + s[i:])
	if err != nil {
		return "", err
	}
	a = mail.Address(s[:i]) + a[1:]
	if len(a) > maxMailboxBytes {
		return "", fmt.Errorf("address of %d bytes is longer than %d", len(a), maxMailboxBytes)
	}
	return a, nil
}

func checkLocalPart(s string) error {
	switch {
	case s == "":
		return errors.New("the local part is empty")
	case len(s) > maxLocalBytes:
		return fmt.Errorf("the local part is longer than %d bytes", maxLocalBytes)
	case !utf8.ValidString(s):
		return errors.New("the local part is not valid UTF-8")
	case s[0] == '"':
		return checkQuotedPart(s)
	case s[0] == '.' || s[len(s)-1] == '.' || strings.Contains(s, ".."):
		return errors.New("the local part has a misplaced dot")
	}
	for _, r := range s {
		if r < 0x80 && r != '.' && !isAtext(byte(r)) {
			return fmt.Errorf("the local part contains the invalid character %q", r)
		}
	}
	return nil
}

func isAtext(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || strings.IndexByte("!#$%&'*+-/=?^_`{|}~", c) >= 0
}

// checkQuotedPart validates a quoted local part. It does not use the stricter check in package mail, because all
// replicas must accept the same records.
func checkQuotedPart(s string) error {
	if len(s) < 2 || s[len(s)-1] != '"' {
		return errors.New("the local part has no closing quote")
	}
	escaped := false
	for _, r := range s[1 : len(s)-1] {
		switch {
		case r < 0x20 || r == 0x7f:
			return fmt.Errorf("the local part contains the control character %q", r)
		case escaped:
			escaped = false
		case r == '\\':
			escaped = true
		case r == '"':
			return errors.New("the local part contains an unescaped quote")
		}
	}
	if escaped {
		return errors.New("the local part has no closing quote")
	}
	return nil
}
