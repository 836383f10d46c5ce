package pwhash

import (
	"errors"
	"strings"
)

// Errors for password file entries that have nothing to import.
var (
	ErrLocked  = errors.New("the login is locked or has no password in the source file")
	errNotHash = errors.New("not a recognized hash; prefix a cleartext password with {PLAIN}")
)

// wrapperSchemes lists the {SCHEME} names that can precede a hash that has its own prefix.
var wrapperSchemes = []string{"CRYPT", "BLF-CRYPT", "MD5-CRYPT", "SHA256-CRYPT", "SHA512-CRYPT", "ARGON2I", "ARGON2ID", "MD5"}

// Import parses the hash field of another system's password file. If the field is marked as cleartext with {PLAIN},
// {CLEARTEXT} or {CLEAR}, Import returns the password instead, for the caller to hash with New.
func Import(text string) (h Hash, password string, err error) {
	name, value, _ := strings.Cut(text, "}")
	if name, hasScheme := strings.CutPrefix(name, "{"); hasScheme {
		if name, value, err = decodeScheme(strings.ToUpper(name), value); err != nil {
			return "", "", err
		}
		switch {
		case (name == "PLAIN" || name == "CLEARTEXT" || name == "CLEAR") && value == "":
			return "", "", ErrLocked
		case name == "PLAIN" || name == "CLEARTEXT" || name == "CLEAR":
			if err := checkCleartext(value); err != nil {
				return "", "", err
			}
			return "", value, nil
		case name == "SCRAM-SHA-256":
			text = convertDovecotScram(value)
		default:
			text = "{" + name + "}" + value
		}
		for _, w := range wrapperSchemes {
			if name == w && (strings.HasPrefix(value, "$") || name == "CRYPT") {
				text = value
			}
		}
	}
	if text == "" || strings.ContainsAny(text[:1], "!*") || text == "x" || text == "NP" || text == "LK" {
		return "", "", ErrLocked
	}
	h = Hash(text)
	_, _, err = parse(h)
	if errors.Is(err, errUnknownFormat) {
		err = unsupportedHashError(text)
	}
	if err == nil && strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		err = errors.New("the hash contains a space or a character that is not printable ASCII")
	}
	return h, "", err
}

// convertDovecotScram converts Dovecot's "ROUNDS,SALT,STOREDKEY,SERVERKEY" to the format described at scramPrefix.
func convertDovecotScram(value string) string {
	if p := strings.Split(value, ","); len(p) == 4 {
		return scramPrefix + p[0] + ":" + p[1] + "$" + p[2] + ":" + p[3]
	}
	return scramPrefix + value
}

// unsupportedHashError returns the error for an unrecognized hash, with specific advice for common formats.
func unsupportedHashError(text string) error {
	switch {
	case strings.HasPrefix(text, "$7$"), strings.HasPrefix(text, "$gy$"):
		return errors.New("scrypt and gost-yescrypt are not supported; set a new password for the customer")
	case strings.HasPrefix(text, "$"):
		return errors.New("unsupported crypt(3) format; set a new password for the customer")
	case len(text) == 13 && strings.Trim(text, cryptAlphabet) == "":
		return errors.New("DES hashes cover only eight characters and are not accepted; set a new password for the customer")
	}
	return errNotHash
}
