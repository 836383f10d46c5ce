package config

import (
	"fmt"
	"reflect"
	"regexp"
	"strings"
)

// A route takes no password within its URL, because its value is printed and logged. Other settings may have one, as
// released versions accepted it. No problem quotes such a value.

var (
	// loginPattern matches a value that starts with USER:PASSWORD@, after an optional scheme. The user and the password
	// may themselves contain "@", and the password "/" or spaces.
	loginPattern = regexp.MustCompile(`(?s)^\s*(\w[\w+.-]*://[^\s:]*:|[^\s:]*:(?:[^/@]|/[^/])).*@`)
	// urlLoginPattern is like loginPattern, but needs a scheme. portPattern exempts a URL with "@" in its path.
	urlLoginPattern = regexp.MustCompile(`(?s)^\s*\w[\w+.-]*://[^\s:/\[]*:.*@`)
	portPattern     = regexp.MustCompile(`^[^/]*//[^/@]*:\d{1,5}/`)
)

const urlPasswordMessage = "a password in a URL is not allowed, so the value is not shown; remove the password, and use the matching password or secret key if there is one"

func isURLWithPassword(s string) bool {
	return urlLoginPattern.MatchString(s) && !portPattern.MatchString(s)
}

// hidePassword returns a value for use in a message, or a placeholder if it seems to contain a password.
func hidePassword(value string) string {
	if loginPattern.MatchString(value) {
		return redacted
	}
	return value
}

// findURLPasswords reports each smarthost URL with a password in v, which is the value of the setting at path. It adds all
// values that may contain a password to suspects, by their key without list indexes.
func (l *loader) findURLPasswords(path string, k *key, v reflect.Value, suspects map[string]string) {
	switch {
	case k.secret:
	case v.Kind() == reflect.String && loginPattern.MatchString(v.String()):
		suspects[listIndexPattern.ReplaceAllString(path, "")] = v.String()
		if strings.HasPrefix(path, "delivery.smarthost") && isURLWithPassword(v.String()) {
			l.addProblem(l.sourceOf(path), path, urlPasswordMessage)
		}
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			item := fmt.Sprintf("%s[%d]", path, i)
			if k.element == nil {
				l.findURLPasswords(item, k, v.Index(i), suspects)
				continue
			}
			for _, sub := range k.element.keysInOrder() {
				l.findURLPasswords(item+"."+sub.path, sub, v.Index(i).FieldByIndex(sub.index), suspects)
			}
		}
	}
}
