package directory

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits on Account.RADIUSNames.
const (
	MaxRADIUSNames     = 64
	MaxRADIUSNameBytes = 253 // RFC 2865 section 5.1
)

// FoldRADIUSName returns the form in which a RADIUS name is stored and compared: in lower case, without surrounding
// white space.
func FoldRADIUSName(name string) string {
	return strings.Map(func(r rune) rune {
		if lower := unicode.ToLower(r); r < utf8.RuneSelf || lower >= utf8.RuneSelf { // the Kelvin sign must not become k
			return lower
		}
		return r
	}, strings.TrimSpace(name))
}

// StripRealm returns a user name without its "DOMAIN\" prefix and "@realm" suffix.
func StripRealm(name string) string {
	name, _, _ = strings.Cut(name[strings.LastIndexByte(name, '\\')+1:], "@")
	return name
}

func radiusNameKey(name string) []byte { return joinKey(radiusNamePrefix, name) }

// LoginForRADIUSName returns the account that has name among its RADIUSNames, ignoring case. It does not strip a
// realm, and does not match logins.
func (r Reader) LoginForRADIUSName(name string) (mail.Login, bool, error) {
	if !utf8.ValidString(name) {
		return "", false, nil
	}
	login, err := readOwner(r.R, radiusNameKey(FoldRADIUSName(name)))
	return login, login != "", err
}

// checkRADIUSNames validates names and returns them folded and without duplicates.
func checkRADIUSNames(names []string) (out []string, err error) {
	for _, name := range names {
		folded := FoldRADIUSName(name)
		switch {
		case folded == "":
			return nil, errors.New("a RADIUS name is empty")
		case len(folded) > MaxRADIUSNameBytes:
			return nil, fmt.Errorf("RADIUS name %.40q... is longer than %d bytes", name, MaxRADIUSNameBytes)
		case !utf8.ValidString(name) || strings.ContainsFunc(folded, func(r rune) bool { return r == '"' || unicode.In(r, unicode.Cc, unicode.Cf) }):
			return nil, fmt.Errorf("RADIUS name %q must be one line of UTF-8 text without double quotes or invisible characters", name)
		case slices.Contains(out, folded):
		case len(out) == MaxRADIUSNames:
			return nil, fmt.Errorf("too many RADIUS names: %d (limit %d)", len(names), MaxRADIUSNames)
		default:
			out = append(out, folded)
		}
	}
	return out, nil
}

// userNameOwner returns the account, present or moving here, that has name as its login or as a RADIUS name.
func userNameOwner(r kv.Reader, name string) (mail.Login, error) {
	for _, key := range [][]byte{radiusNameKey(name), reservedKey(radiusNameKey(name))} {
		if owner, err := readOwner(r, key); err != nil || owner != "" {
			return owner, err
		}
	}
	for _, key := range [][]byte{localPartKey(name), reservedKey(localPartKey(name))} {
		if owner, err := readOwner(r, key); err != nil || string(owner) == name { // otherwise it is an alias
			return owner, err
		}
	}
	return "", nil
}

// takenUserNames describes each name in n that would take over the login events of another account.
func (r Reader) takenUserNames(n *Names) (taken []error, err error) {
	for i, name := range append([]string{string(n.Login)}, n.RADIUSNames...) {
		owner, err := userNameOwner(r.R, name)
		text := ""
		switch {
		case err != nil || owner == n.Login:
		case owner == "":
			text, err = r.checkRealm(n.Login, name)
		case i == 0:
			text = fmt.Sprintf("login %s is a RADIUS name of account %s", name, owner)
		default:
			text = fmt.Sprintf("RADIUS name %s belongs to account %s", name, owner)
		}
		if err != nil {
			return nil, err
		}
		field := "radius_names"
		if i == 0 {
			field = "login"
		}
		if text != "" {
			taken = append(taken, mail.InField(field, errors.New(text)))
		}
	}
	return taken, nil
}

// checkRealm describes the conflict if a new RADIUS name of login matches another account once its realm is stripped.
// There is none if that account lists its own name with a realm, which shows that the two realms differ.
func (r Reader) checkRealm(login mail.Login, name string) (conflict string, err error) {
	user := StripRealm(name)
	if user == name {
		return "", nil
	}
	owner, err := userNameOwner(r.R, user)
	if err != nil || owner == "" || owner == login {
		return "", err
	}
	other, err := r.Account(owner)
	if err != nil && !mail.IsUndecodable(err) {
		return "", err
	}
	if other != nil && slices.ContainsFunc(other.RADIUSNames, func(s string) bool { return s != user && StripRealm(s) == user }) {
		return "", nil
	}
	return fmt.Sprintf("RADIUS name %s matches account %s when its realm is stripped; if that customer logs in with another realm, "+
		"add their full name first: bsmtpd account set %[2]s --add-radius-name %s@REALM", name, owner, user), nil
}

// formatRADIUSNames formats names for ParseRADIUSNames.
func formatRADIUSNames(names []string) string {
	var items []string
	for _, name := range names {
		if strings.ContainsFunc(name, isListSeparator) {
			name = `"` + name + `"`
		}
		items = append(items, name)
	}
	return strings.Join(items, ", ")
}

// scientificNumber matches a cell with a long number, such as a phone number, as a spreadsheet saves it.
var scientificNumber = regexp.MustCompile(`^\d[.,]\d+E\+\d+$`)

// ParseRADIUSNames splits a list at commas, semicolons and line breaks outside double quotes. An unquoted space is
// an error, because it could separate two names or be part of one.
func ParseRADIUSNames(list string) (names []string, err error) {
	if number := scientificNumber.FindString(list); number != "" {
		return nil, fmt.Errorf("%s is a number that a spreadsheet has rounded; format the column as text, and enter the name again", number)
	}
	parts := strings.Split(list, `"`)
	if len(parts)%2 == 0 {
		return nil, errors.New("a double quote is not closed")
	}
	for i, part := range parts {
		if i%2 == 1 {
			names = append(names, part)
			continue
		}
		for name := range strings.FieldsFuncSeq(part, func(r rune) bool { return strings.ContainsRune(",;\r\n", r) }) {
			if name = strings.TrimSpace(name); strings.ContainsFunc(name, unicode.IsSpace) {
				return nil, fmt.Errorf("%q is ambiguous; separate names with commas, and put a name that contains a space in double quotes", name)
			} else if name != "" {
				names = append(names, name)
			}
		}
	}
	return names, nil
}
