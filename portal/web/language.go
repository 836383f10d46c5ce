package web

import "strings"

// HasText reports whether there is a sentence of that name.
func (req *Request) HasText(key string) bool {
	_, ok := req.Site.Formatter(req.Lang).catalog[key]
	return ok
}

// Text is a sentence in the visitor's language, for what is no template. A name that there is not is
// shown as it is, and a test finds it.
func (req *Request) Text(key string, args ...any) string {
	s, err := req.Site.Formatter(req.Lang).translate(key, args...)
	if err != nil {
		req.Site.Log.Error("missing catalog entry", "error", err)
		return key
	}
	return s
}

// language is the one that the visitor has chosen, or else his browser's.
func (req *Request) language() string {
	if l := req.Cookie(LangCookie); l == English || l == Dutch {
		return l
	}
	for part := range strings.SplitSeq(req.HTTP.Header.Get("Accept-Language"), ",") {
		switch l, _, _ := strings.Cut(strings.ToLower(strings.TrimSpace(part)), ";"); {
		case l == Dutch || strings.HasPrefix(l, Dutch+"-"):
			return Dutch
		case l == English || strings.HasPrefix(l, English+"-"):
			return English
		}
	}
	return English
}
