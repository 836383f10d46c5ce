package web

import "strings"

// HasText reports whether there is a sentence of that name.
func (v *Request) HasText(name string) bool { _, ok := v.Site.Formatter(v.Lang).book[name]; return ok }

// Text is a sentence in the visitor's language, for what is no template. A name that there is not is
// shown as it is, and a test finds it.
func (v *Request) Text(name string, with ...any) string {
	s, err := v.Site.Formatter(v.Lang).say(name, with...)
	if err != nil {
		v.Site.Log.Error("missing catalog entry", "error", err)
		return name
	}
	return s
}

// language is the one that the visitor has chosen, or else his browser's.
func (v *Request) language() string {
	if l := v.Cookie(LangCookie); l == English || l == Dutch {
		return l
	}
	for part := range strings.SplitSeq(v.HTTP.Header.Get("Accept-Language"), ",") {
		switch l, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(part)), ";"); {
		case l == Dutch || strings.HasPrefix(l, Dutch+"-"):
			return Dutch
		case l == English || strings.HasPrefix(l, English+"-"):
			return English
		}
	}
	return English
}
